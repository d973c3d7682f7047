/** Polls the archive status until partitions are archived or readable, and shows the progress. */
import { setTimeout as delay } from 'node:timers/promises'
import type { ArchiveStatus, PartitionArchiveStatus } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { plural } from '../terminal/arguments.ts'
import { startStatusLine } from '../terminal/progress.ts'
import { durationText, sizeText, sumOf } from './archive-text.ts'

const POLL_MIN_MS = 100
const POLL_MAX_MS = 1000

interface NamedPartition extends PartitionArchiveStatus {
  readonly name: string
  /** Whether the topic is archived. */
  readonly enabled: boolean
}

/** What is left to wait for. The wait ends when `texts` is empty. */
interface Remaining {
  readonly texts: readonly string[]
  readonly partitions: readonly NamedPartition[]
  /** Whether a permanent error of a node, as opposed to one of these partitions, ends the wait. */
  readonly needsAllNodes: boolean
  readonly needsPoint?: boolean
}

type ReadStatus = () => Promise<ArchiveStatus>

/**
 * Waits until the records that existed in `first` are archived, and none of its partitions is loading or has borrowed bytes. For the whole
 * cluster, also waits for the metadata and for a restore point.
 */
export function untilArchived(first: ArchiveStatus, read: ReadStatus, includesMetadata: boolean): Promise<ArchiveStatus> {
  /** A partition's target is undefined until its leader has reported. */
  const targets = new Map<string, bigint | undefined>(partitionsOf(first).map(({ name }) => [name, undefined]))
  const snapshots = new Set<number | undefined>()
  let hasMetadata = !includesMetadata
  /** The point must be from after this time of the cluster's clock, or else be up to date. */
  let pointAfterMs: number | undefined
  let wasBorrowing = false
  const isArchived = ({ name, enabled, endOffset, progress }: NamedPartition): boolean => {
    if (!enabled) return true
    const target = targets.get(name) ?? (progress?.loading === false ? progress.highWatermark : undefined)
    targets.set(name, target)
    // An unclean election may have lowered the high watermark.
    return target !== undefined && (endOffset >= target || (progress?.loading === false && endOffset >= progress.highWatermark))
  }
  return poll(first, read, (status) => {
    const partitions = partitionsOf(status).filter(({ name }) => targets.has(name))
    const loading = partitions.filter(({ progress }) => progress?.loading)
    const borrowing = partitions.filter(({ borrowedBytes }) => borrowedBytes > 0)
    const pending = partitions.filter((one) => !isArchived(one) && !one.progress?.loading)
    if (status.metadata !== undefined) snapshots.add(status.metadata.archivedAt?.getTime())
    // The metadata may never stop changing. The second new snapshot was certainly started after the wait.
    hasMetadata ||= status.metadata?.pending === false || snapshots.size > 2
    const { point } = status
    // A point from before the end of the copying depends on the source.
    if (point !== undefined && (pointAfterMs === undefined || wasBorrowing)) pointAfterMs = point.currentAt.getTime() + point.ageMs
    wasBorrowing = borrowing.length > 0
    const isAfter = point?.takenAt !== undefined && point.currentAt.getTime() > (pointAfterMs ?? 0)
    const hasPoint = !includesMetadata || (point === undefined ? pointAfterMs === undefined : !point.pending || isAfter)
    const texts = [
      pending.length > 0 && pendingText(pending, status.everyMs),
      loading.length > 0 && `${plural(loading.length, 'partition')} to load`,
      borrowing.length > 0 && `${sizeText(sumOf(borrowing, (one) => one.borrowedBytes))} to copy from the source of a restore`,
      !hasMetadata && 'the metadata backup',
      !hasPoint && 'a restore point',
    ]
    return {
      texts: texts.filter((text) => text !== false),
      partitions: [...loading, ...pending, ...borrowing],
      needsAllNodes: true,
      needsPoint: !hasPoint,
    }
  })
}

/** Waits until the leaders of all partitions that `read` returns serve them. */
export async function untilReadable(read: ReadStatus): Promise<ArchiveStatus> {
  return poll(await read(), read, (status) => {
    const all = partitionsOf(status)
    // A leader reports nothing about a partition that is left out of the archive and has no archived records.
    const partitions = all.filter(({ progress, enabled, sizeBytes }) => progress?.loading ?? (enabled || sizeBytes > 0))
    const text = `${partitions.length} of ${plural(all.length, 'partition')} to load`
    return { texts: partitions.length === 0 ? [] : [text], partitions, needsAllNodes: false }
  })
}

/** Whether everything is archived except an open transaction and the records after it. */
export function isBlocked({ progress, endOffset }: PartitionArchiveStatus): boolean {
  return progress !== undefined && endOffset >= progress.stableOffset && endOffset < progress.highWatermark
}

function pendingText(pending: readonly NamedPartition[], everyMs: number): string {
  const bytes = sumOf(pending, ({ progress }) => progress?.pendingBytes ?? 0)
  const dueMs = everyMs - pending.reduce((min, { progress }) => Math.min(min, progress?.lagMs ?? 0), everyMs)
  const silent = pending.find(({ progress }) => progress === undefined)
  const blocked = pending.find(isBlocked)
  const text = `${sizeText(bytes)} in ${plural(pending.length, 'partition')}`
  if (silent !== undefined) return `${text} (no report from the leader of ${silent.name})`
  if (blocked !== undefined) return `${text} (${blocked.name} has an open transaction)`
  return dueMs >= 1000 ? `${text} (upload due within ${durationText(dueMs)})` : text
}

/** Throws an error that the nodes cannot overcome by retrying. Shows any other error, and keeps waiting. */
async function poll(first: ArchiveStatus, read: ReadStatus, remainingOf: (status: ArchiveStatus) => Remaining): Promise<ArchiveStatus> {
  const line = startStatusLine()
  try {
    for (let [status, pollMs] = [first, POLL_MIN_MS]; ; pollMs = Math.min(POLL_MAX_MS, 1.5 * pollMs)) {
      const { texts, partitions, needsAllNodes, needsPoint } = remainingOf(status)
      if (texts.length === 0) return status
      const ofPartitions = partitions.flatMap(({ name, progress }) => (progress?.error ? [{ subject: name, error: progress.error }] : []))
      const errors = [...ofPartitions, ...status.nodeErrors.map(({ nodeId, error }) => ({ subject: `node ${nodeId}`, error }))]
      if (needsPoint && status.point?.error !== undefined) errors.push({ subject: 'restore point', error: status.point.error })
      const fatal = (needsAllNodes ? errors : ofPartitions).find(({ error }) => !error.retriable)
      if (fatal !== undefined) throw new TidemarkError(fatal.error.code, `${fatal.subject}: ${fatal.error.message}`)
      for (const { subject, error } of errors) line.noteOnce(error.code, `warning: ${subject}: ${error.message} [${error.code}]`)
      line.update(`waiting for ${texts.join(', ')}`)
      await delay(pollMs)
      status = await read()
    }
  } finally {
    line.stop()
  }
}

function partitionsOf({ topics }: ArchiveStatus): NamedPartition[] {
  return topics.flatMap(({ name, enabled, partitions }) => partitions.map((one) => ({ ...one, enabled, name: `${name}-${one.partition}` })))
}
