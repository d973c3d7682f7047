/** Builds a preview from the effects of a change, and checks a confirmation against the current effects. Pure. */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { ChangePreview } from '../../protocol/gen/tidemark/v1/previews.ts'
import { invalidRequest } from '../limits/request-checks.ts'

export interface Effect {
  readonly text: string
  /** Identifies a loss regardless of its size. A confirmation fails if its preview did not have it. Undefined for a remark. */
  readonly loss?: string
}

/** The content of a preview's version. A caller can forge it, but gains nothing: its permissions allow the change without a preview. */
export interface Version {
  readonly topicId: string
  readonly metadataVersion: number
  readonly losses: readonly string[]
  /** For a purge, the end of each partition. */
  readonly endOffsets: readonly number[]
  /** For a complete purge, the bounds of the delayed records to cancel. */
  readonly delayedBounds: string
}

const LISTED_MAX = 30

export function previewOf(effects: readonly Effect[], basis: Partial<Omit<Version, 'losses'>> = {}): ChangePreview {
  const losses = effects.flatMap(({ loss }) => loss ?? [])
  const texts = effects.slice(0, LISTED_MAX).map(({ text }) => text)
  if (effects.length > LISTED_MAX) texts.push(`This list leaves out ${counted(effects.length - LISTED_MAX, 'more effect')}.`)
  const version = Buffer.from(JSON.stringify({ ...basis, losses })).toString('base64url')
  return { effects: texts, destructive: losses.length > 0, version }
}

/** Throws `INVALID_UPDATE_VERSION` if the topic has changed since the preview, or the change now causes a loss that the preview lacks. */
export function confirmedVersion(confirm: string, topic: TopicMetadata, effects: readonly Effect[]): Version {
  const version = decodeVersion(confirm)
  if (version.topicId !== topic.topicId) throw outdated(`Topic ${topic.name} was deleted and created again.`)
  if (topic.changedVersion > version.metadataVersion) throw outdated(`The settings or partitions of ${topic.name} have changed.`)
  checkShown(confirm, effects)
  return version
}

/** Throws `INVALID_UPDATE_VERSION` if the change now causes a loss that the preview lacks. */
export function checkShown(confirm: string, effects: readonly Effect[]): void {
  const shown = new Set(decodeVersion(confirm).losses)
  const added = effects.find(({ loss }) => loss !== undefined && !shown.has(loss))
  if (added !== undefined) throw outdated(added.text)
}

export function outdated(reason: string): TidemarkError {
  return new TidemarkError('INVALID_UPDATE_VERSION', `the preview is outdated, so nothing was changed. ${reason}`, { outcome: 'failed' })
}

function decodeVersion(text: string): Version {
  try {
    const fields = JSON.parse(Buffer.from(text, 'base64url').toString())
    const { topicId, metadataVersion = 0, losses, endOffsets = [], delayedBounds = '' } = fields
    const isOffset = (value: number): boolean => Number.isSafeInteger(value) && value >= 0
    if (isOffset(metadataVersion) && Array.isArray(losses) && endOffsets.every(isOffset))
      return { topicId, metadataVersion, losses, endOffsets, delayedBounds: String(delayedBounds) }
  } catch {
    // Reported below, like any other malformed version.
  }
  throw invalidRequest('confirm is not the version of a preview; send the request without it first')
}

/** Formats a count such as `1,000 records`. NaN is an unknown count. */
export function counted(count: number, noun: string): string {
  if (Number.isNaN(count)) return `an unknown number of ${noun}s`
  return `${String(count).replace(/\B(?=(\d{3})+$)/g, ',')} ${noun}${count === 1 ? '' : 's'}`
}

export function sum(counts: readonly number[]): number {
  return counts.reduce((total, count) => total + count, 0)
}

/** The effect that stands for a part of the preview whose lookup has failed. */
export function undetermined(subject: string, reason: string): Effect {
  return { text: `Could not determine ${subject}: ${reason}.`, loss: `unknown ${subject}` }
}
