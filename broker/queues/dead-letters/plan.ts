/**
 * Plans one page of a dead-letter request: which dead letters to process, which to skip, and which batches a redrive writes. Planning
 * changes nothing.
 */
import { allNodesSupport } from '../../../controller/metadata/feature-levels.ts'
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import type { SkippedDeadLetter } from '../../../protocol/gen/tidemark/v1/dead_letters.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { BATCH_HEADER_BYTES } from '../../../protocol/records/batch-header.ts'
import { compressToFit } from '../../../protocol/records/batch-rewrite.ts'
import { NO_HISTORY, type RedriveHistory, redrivenHeaders, type SkipReason } from '../../../protocol/jobs/dead-letters.ts'
import { isCompacted } from '../../../protocol/settings/topic-config.ts'
import type { NodeServices } from '../../membership/services.ts'
import type { LogPositionsDeps } from '../../records/log-positions.ts'
import type { Router } from '../../records/router.ts'
import { THIS_NODE } from '../../records/router.ts'
import { findInvalid } from '../../records/schema-check.ts'
import { WINDOWS_MAX } from './key-index.ts'
import type { OriginalsDeps } from './originals.ts'
import { digestOf, type Original, type Originals } from './originals.ts'
import type { Letter } from './page.ts'

export type PlanDeps = { readonly router: Router } & OriginalsDeps & Pick<NodeServices, 'time'> & LogPositionsDeps

/** A record that was redriven this many times is skipped, because it needs manual attention. */
const REDRIVES_MAX = 3

/** Maximum number of batches per page, which also limits the partitions that a page writes to. */
const BATCHES_MAX = 16
const BATCH_BYTES = 1024 * 1024

const INSPECT_TIMEOUT_MS = 10_000

export interface PlanParts {
  readonly broker: PlanDeps
  readonly originals: Originals
}

export interface AcceptedLetter extends Letter {
  /** The record's redrive history after verification. `origin.history` has the unverified values from the headers. */
  readonly history: RedriveHistory
}

export interface PlannedBatch {
  readonly partition: number
  /** The partition's high watermark before the batch is sent. Recovery after a crash searches for the batch from this offset. */
  readonly searchFrom: number
  readonly letters: readonly Letter[]
  /** See `PlanRequest.group`. */
  readonly group: string | undefined
  /** The encoded record batch. Its producer id and sequence number are not set yet. */
  readonly batch: Buffer
}

export interface Plan {
  readonly accepted: AcceptedLetter[]
  readonly skipped: SkippedDeadLetter[]
  readonly batches: PlannedBatch[]
  /** The offset of the first dead letter that is left for the next page. Undefined if the plan covers all given dead letters. */
  cutOffset: number | undefined
}

export interface PlanRequest {
  readonly letters: readonly Letter[]
  /** Maximum number of letters to accept. */
  readonly limit: number
  readonly isLeased: (letter: Letter) => boolean
  /** Also accepts letters that were already redriven `REDRIVES_MAX` times. */
  readonly ignoresRedriveLimit?: boolean
  /** The letters that this group got from the destination topic are redriven for it alone. Any other letter reaches all groups. */
  readonly group?: string | undefined
}

/**
 * Plans a page of a list or drop request. `source` is the queue's topic. It is undefined if the topic was deleted, or if the caller does
 * not need the redrive history of the dead letters.
 */
export async function planSelection(parts: PlanParts, source: TopicMetadata | undefined, request: PlanRequest): Promise<Plan> {
  const plan: Plan = { accepted: [], skipped: [], batches: [], cutOffset: undefined }
  const needsOriginal = ({ record, origin }: Letter): boolean =>
    record.isFromNode !== true && origin.history.redriven > 0 && source?.partitions[origin.partition] !== undefined
  const claimed = request.letters.filter(needsOriginal)
  const inspected = source && (await inspect(parts, source, claimed, { needsOriginal, checkKeys: false }))
  for (const letter of request.letters) {
    const original = inspected?.originals.get(letter)
    if (request.isLeased(letter)) plan.skipped.push(skip(letter, 'leased'))
    else if (plan.accepted.length >= request.limit || (needsOriginal(letter) && original === undefined)) return endPageAt(plan, letter)
    else plan.accepted.push({ ...letter, history: historyOf(letter, original, source) })
  }
  return plan
}

export async function planRedrive(parts: PlanParts, source: TopicMetadata, request: PlanRequest): Promise<Plan> {
  const plan: Plan = { accepted: [], skipped: [], batches: [], cutOffset: undefined }
  const checkKeys = isCompacted(source.config)
  const needsOriginal = ({ record }: Letter): boolean => checkKeys || record.isFromNode !== true
  const placed = request.letters.filter(({ origin }) => source.partitions[origin.partition] !== undefined)
  const { originals, highWatermarks } = await inspect(parts, source, placed, { needsOriginal, checkKeys })
  const records = placed.map(({ record }) => record)
  const invalid = new Set((await findInvalid(parts.broker, source, records)).map(({ index }) => placed[index]))
  // An earlier node drops `all_groups` from a request that it forwards, and its compaction would remove the original.
  const group = allNodesSupport(parts.broker.view.image, 'group-redrives') ? request.group : undefined
  const packer = new Packer(source, group, parts.broker.time.atMost())
  const decide = async (letter: Letter): Promise<SkipReason | 'accepted' | 'cut'> => {
    const { record, origin } = letter
    if (request.isLeased(letter)) return 'leased'
    if (source.partitions[origin.partition] === undefined) return 'no-partition'
    if (checkKeys && record.key === null) return 'no-key'
    if (invalid.has(letter)) return 'no-schema'
    const [original, searchFrom] = [originals.get(letter), highWatermarks.get(origin.partition)]
    if (searchFrom === undefined || (needsOriginal(letter) && original === undefined)) return 'cut'
    if (checkKeys && original !== undefined && original.state !== 'current') return original.state
    const accepted = { ...letter, history: historyOf(letter, original, source) }
    if (accepted.history.redriven >= REDRIVES_MAX && request.ignoresRedriveLimit !== true) return 'exhausted'
    if (plan.accepted.length >= request.limit) return 'cut'
    const packed = await packer.add(accepted, searchFrom)
    if (packed === 'accepted') plan.accepted.push(accepted)
    return packed
  }
  for (const letter of request.letters) {
    const decision = await decide(letter)
    if (decision === 'cut') {
      endPageAt(plan, letter)
      break
    }
    if (decision !== 'accepted') plan.skipped.push(skip(letter, decision))
  }
  plan.batches.push(...packer.finish())
  return plan
}

interface OpenBatch {
  readonly partition: number
  readonly searchFrom: number
  readonly letters: Letter[]
  readonly builder: BatchBuilder
  /** The compressed batch. Set only if the batch has a single record that exceeds the size limit when uncompressed. */
  readonly compressed: Buffer | undefined
}

/** Packs letters into batches for their original partitions, in order. */
class Packer {
  readonly #topic: string
  readonly #group: string | undefined
  readonly #maxMessageBytes: number
  readonly #maxDecompressedBytes: number
  readonly #nowMs: number
  readonly #batches: OpenBatch[] = []

  constructor({ name, config }: TopicMetadata, group: string | undefined, nowMs: number) {
    this.#topic = name
    this.#group = group
    this.#maxMessageBytes = config.maxMessageBytes
    this.#maxDecompressedBytes = config.maxDecompressedBytes
    this.#nowMs = nowMs
  }

  async add(letter: AcceptedLetter, searchFrom: number): Promise<'accepted' | 'too-large' | 'cut'> {
    const { key, value } = letter.record
    const { topic, partition, group } = letter.origin
    const isForGroup = topic === this.#topic && group === this.#group
    const headers = redrivenHeaders(letter.record.headers, letter.history, isForGroup ? group : undefined)
    const bytes = BatchBuilder.sizeBoundBytes(key, value, headers)
    const open = this.#batches.findLast((batch) => batch.partition === partition)
    if (open !== undefined && open.builder.sizeBytes + bytes <= Math.min(BATCH_BYTES, this.#maxMessageBytes)) {
      open.builder.append(key, value, this.#nowMs, headers)
      open.letters.push(letter)
      return 'accepted'
    }
    if (this.#batches.length >= BATCHES_MAX) return 'cut'
    const builder = new BatchBuilder()
    builder.append(key, value, this.#nowMs, headers)
    const isOversized = builder.sizeBytes > this.#maxMessageBytes
    if (isOversized && builder.sizeBytes - BATCH_HEADER_BYTES > this.#maxDecompressedBytes) return 'too-large'
    const compressed = isOversized ? await compressToFit(builder.buildSync(), this.#maxMessageBytes) : undefined
    if (isOversized && compressed === undefined) return 'too-large'
    this.#batches.push({ partition, searchFrom, letters: [letter], builder, compressed })
    return 'accepted'
  }

  finish(): PlannedBatch[] {
    return this.#batches.map(({ builder, compressed, ...planned }) => ({
      ...planned,
      group: this.#group,
      batch: compressed ?? builder.buildSync(),
    }))
  }
}

interface Inspected {
  /**
   * The status of each dead letter's original record. Omits letters whose original is not needed, and those that the partition leader did
   * not check within its time limit.
   */
  readonly originals: ReadonlyMap<Letter, Original>
  readonly highWatermarks: ReadonlyMap<number, number>
}

/**
 * Requests the status of the dead letters' original records from the leaders of their source partitions. Only the first few partitions are
 * queried; the others are left for a later page.
 */
async function inspect(
  { broker }: PlanParts,
  source: TopicMetadata,
  letters: readonly Letter[],
  { needsOriginal, checkKeys }: { readonly needsOriginal: (letter: Letter) => boolean; readonly checkKeys: boolean },
): Promise<Inspected> {
  const inspected = { originals: new Map<Letter, Original>(), highWatermarks: new Map<number, number>() }
  const partitions = [...Map.groupBy(letters, ({ origin }) => origin.partition)].slice(0, checkKeys ? WINDOWS_MAX : BATCHES_MAX)
  const calls = partitions.map(async ([partition, all]) => {
    const claimed = all.filter(needsOriginal)
    const claims = claimed.map(({ record, origin }) => ({ offset: origin.offset, digest: digestOf(record) }))
    const request = { topic: source.name, topicId: source.topicId, partition, claims, checkKeys }
    const response = await broker.router.callLeader(THIS_NODE, request, 'Redrive/InspectOriginals', request, {
      timeoutMs: INSPECT_TIMEOUT_MS,
    })
    inspected.highWatermarks.set(partition, response.highWatermark)
    for (const [at, original] of response.originals.entries()) inspected.originals.set(claimed[at] as Letter, original as Original)
  })
  await Promise.all(calls)
  return inspected
}

/**
 * Returns a dead letter's redrive history. Its headers are trusted only if a node wrote the letter. Otherwise the history comes from the
 * original record, provided that the content matches.
 */
function historyOf({ record, origin }: Letter, original: Original | undefined, source: TopicMetadata | undefined): RedriveHistory {
  if (record.isFromNode !== true) return original === undefined ? NO_HISTORY : { first: original.first, redriven: original.redriven }
  // If the topic was recreated, omit the record's first position, because that offset now belongs to another record.
  return origin.topicId === source?.topicId ? origin.history : { ...origin.history, first: undefined }
}

function skip({ origin }: Letter, reason: SkipReason): SkippedDeadLetter {
  return { originPartition: origin.partition, originOffset: origin.offset, reason }
}

function endPageAt(plan: Plan, { record }: Letter): Plan {
  plan.cutOffset = record.offset
  return plan
}
