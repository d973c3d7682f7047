/** Encodes and decodes the records of `__queue_state`. Pure. */
import { asBuffer } from '../../../protocol/bytes/buffers.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import {
  type QueueBlockExtras,
  type QueueBlockLatest,
  QueueBlockValue,
  type QueuePendingAcks,
  QueueProgressValue,
  QueueRecordKey,
  QueueRecordState,
} from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import { emptyMessage } from '../../../protocol/grpc/empty-message.ts'
import { addBlockErrors, encodeBlockErrors } from './job-errors.ts'
import { stacksOf } from './job-stacks.ts'
import { addBlockOptions, decodeOptionRecord, encodeBlockOptions, encodeOptionRecord } from './option-records.ts'
import { isOptionRecord } from './option-state.ts'
import {
  BLOCK_OFFSETS,
  type Block,
  FINISHED_JOB,
  isUnfinished,
  type Job,
  NO_TOTALS,
  type QueueId,
  type QueueProgress,
  type QueueRecord,
  transactionKey,
} from './queue-state.ts'
import { decodeResultRecord, encodeResultRecord } from '../results/result-records.ts'

type StoredState = Exclude<Job['state'], 'finished'>

const STATES: Readonly<Record<StoredState, QueueRecordState>> = {
  ready: QueueRecordState.READY,
  leased: QueueRecordState.LEASED,
  dead: QueueRecordState.DEAD,
}

const NAMES = Object.keys(STATES) as StoredState[]

/** The bits of a job's `flags` in the stored block format. */
const SUSPECT = 1
const CANCELLED = 8
const ISOLATION_BITS: Readonly<Record<Job['isolation'], number>> = { shared: 0, pending: 2, alone: 4 }

/** The key of a queue in maps and shards. */
export function queueKey({ group, topicId, partition }: QueueId): string {
  return `${topicId} ${partition} ${group}`
}

export function parseQueueKey(key: string): QueueId {
  const [topicId = '', partition = ''] = key.split(' ', 2)
  return { topicId, partition: Number(partition), group: key.slice(topicId.length + partition.length + 2) }
}

/** Encodes a queue state record as a key and a value. A null value is a tombstone. */
export function encodeRecord(record: QueueRecord): { readonly key: Buffer; readonly value: Buffer | null } {
  const { group, topicId, partition } = record
  const { subject, value } = subjectAndValueOf(record)
  return { key: asBuffer(QueueRecordKey.encode({ group, topicId, partition, subject }).finish()), value }
}

/** Decodes a record of `__queue_state`. Throws `CORRUPT_LOG` if the record is malformed or of an unknown kind. */
export function decodeRecord(key: Buffer | null, value: Buffer | null): QueueRecord {
  try {
    const { subject, ...queueId } = QueueRecordKey.decode(key ?? Buffer.alloc(0))
    if (subject?.$case === 'whole')
      return { kind: 'progress', ...queueId, value: value && progressOfValue(QueueProgressValue.decode(value)) }
    if (subject?.$case === 'block')
      return { kind: 'block', ...queueId, block: subject.value, value: value && blockOfValue(QueueBlockValue.decode(value)) }
    const result = decodeResultRecord(subject, value) ?? decodeOptionRecord(subject, value)
    if (result !== undefined) return { ...queueId, ...result }
  } catch (error) {
    throw new TidemarkError('CORRUPT_LOG', `cannot decode a queue state record: ${String(error)}`, { cause: error })
  }
  throw new TidemarkError('CORRUPT_LOG', 'cannot decode a queue state record: its kind is unknown to this version')
}

function subjectAndValueOf(record: QueueRecord): { readonly subject: QueueRecordKey['subject']; readonly value: Buffer | null } {
  if (record.kind === 'progress') {
    const value = record.value && asBuffer(QueueProgressValue.encode(valueOfProgress(record.value)).finish())
    return { subject: { $case: 'whole', value: true }, value }
  }
  if (isOptionRecord(record)) return encodeOptionRecord(record)
  if (record.kind !== 'block') return encodeResultRecord(record)
  const value = record.value && asBuffer(QueueBlockValue.encode(valueOfBlock(record.value)).finish())
  return { subject: { $case: 'block', value: record.block }, value }
}

/**
 * Converts a queue's progress to its stored form. The stored `nextOffset` is lowered to the start of the oldest key backlog, and the real
 * value goes into `scannedOffset`. An older version that ignores backlogs then redelivers some jobs, but loses none.
 */
function valueOfProgress({ round, backlogs, nextOffset, keying, recheck, shared, ...progress }: QueueProgress): QueueProgressValue {
  const answers =
    round?.answers.map(({ lost, blocked = [], leased }) => ({ lost: [...lost], blocked: [...blocked], leased: [...leased] })) ?? []
  return {
    ...progress,
    nextOffset: Math.min(nextOffset, ...backlogs.map(({ offset }) => offset)),
    scannedOffset: backlogs.length === 0 ? undefined : nextOffset,
    backlogs: [...backlogs],
    keying,
    recheck,
    shared: shared && { ...shared, filter: [...shared.filter], holdings: [...shared.holdings], pause: shared.pause },
    round: round && { id: round.id, answers },
  }
}

function progressOfValue({ nextOffset, scannedOffset = nextOffset, totals = NO_TOTALS, ...value }: QueueProgressValue): QueueProgress {
  // Copy `intent`, because the decoded bytes are a view of the batch that was read.
  return { ...value, nextOffset: scannedOffset, totals, intent: value.intent && Buffer.from(value.intent) }
}

function valueOfBlock(block: Block): QueueBlockValue {
  const value = emptyMessage(QueueBlockValue)
  for (const [offset, job] of block.entries()) {
    if (!isUnfinished(job)) continue
    if (job.worker !== '' && !value.workers.includes(job.worker)) value.workers.push(job.worker)
    if (job.reason !== '') value.reasons[value.offsets.length] = job.reason
    if (job.stack !== undefined && value.stacks.length === 0) value.stacks = stacksOf(block)
    if (job.errors !== undefined) value.errors ??= encodeBlockErrors(block)
    value.offsets.push(offset)
    value.states.push(STATES[job.state])
    value.attempts.push(job.attempts)
    value.timesMs.push(job.timeMs)
    value.keys.push(job.key)
    value.workerPlaces.push(value.workers.indexOf(job.worker) + 1)
    value.attemptsMax.push(job.attemptsMax)
    value.leasesMs.push(job.leaseMs)
  }
  if (block.some(needsExtras)) value.extras = extrasOf(block)
  if (block.some((job) => job?.latest !== undefined)) value.latest = latestOf(block)
  if (block.some((job) => job?.options !== undefined)) value.options = encodeBlockOptions(block)
  if (value.keys.every((key) => key === 0)) value.keys = []
  if (value.leasesMs.every((leaseMs) => leaseMs === 0)) value.leasesMs = []
  return value
}

function latestOf(block: Block): QueueBlockLatest {
  const value: QueueBlockLatest = { offsets: [], digests: [], firstOffsets: [], ranks: [], redriveDistances: [] }
  for (const [offset, job] of block.entries()) {
    if (job?.latest === undefined) continue
    value.offsets.push(offset)
    value.digests.push(job.latest.digest)
    value.firstOffsets.push(job.latest.firstOffset)
    value.ranks.push(job.latest.rank)
    value.redriveDistances.push(job.latest.redriveDistance)
  }
  if (!value.redriveDistances.some(Boolean)) value.redriveDistances = []
  return value
}

function addLatest(block: (Job | undefined)[], { offsets, digests, firstOffsets, ranks, redriveDistances }: QueueBlockLatest): void {
  for (const [index, offset] of offsets.entries()) {
    const [job, digest, firstOffset, rank] = [block[offset], digests[index], firstOffsets[index], ranks[index]]
    if (job === undefined || digest === undefined || firstOffset === undefined || rank === undefined)
      throw new TidemarkError('CORRUPT_LOG', `entry ${offset} has an incomplete key digest`)
    block[offset] = { ...job, latest: { digest, firstOffset, rank, redriveDistance: redriveDistances[index] ?? 0 } }
  }
}

function needsExtras(job: Job | undefined): boolean {
  if (job === undefined) return false
  if (job.state === 'finished' || job.isCancelled === true) return true
  return job.excusedCount > 0 || job.isSuspect || job.isolation !== 'shared' || job.transaction !== undefined
}

function extrasOf(block: Block): QueueBlockExtras {
  const jobs = block.filter(isUnfinished)
  return {
    excusedCounts: jobs.map(({ excusedCount }) => excusedCount),
    flags: jobs.map(
      ({ isSuspect, isolation, isCancelled }) => (isSuspect ? SUSPECT : 0) | (isCancelled ? CANCELLED : 0) | ISOLATION_BITS[isolation],
    ),
    finished: [...block.keys()].filter((offset) => block[offset]?.state === 'finished'),
    pendingAcks: pendingAcksOf(block),
  }
}

function pendingAcksOf(block: Block): QueuePendingAcks[] {
  const byTransaction = new Map<string, QueuePendingAcks>()
  for (const [offset, job] of block.entries()) {
    if (job?.transaction === undefined) continue
    const key = transactionKey(job.transaction)
    const acks = byTransaction.get(key) ?? { ...job.transaction, offsets: [] }
    acks.offsets.push(offset)
    byTransaction.set(key, acks)
  }
  return [...byTransaction.values()]
}

function blockOfValue(value: QueueBlockValue): Block {
  const block: (Job | undefined)[] = Array.from({ length: BLOCK_OFFSETS })
  for (const [index, offset] of value.offsets.entries()) {
    const state = NAMES.find((name) => STATES[name] === value.states[index])
    if (state === undefined || offset >= BLOCK_OFFSETS)
      throw new TidemarkError('CORRUPT_LOG', `cannot decode a queue state block: the state of entry ${offset} is unknown to this version`)
    if (Number.isNaN(value.timesMs[index])) throw new TidemarkError('CORRUPT_LOG', `the deadline of entry ${offset} is not a number`)
    const flags = value.extras?.flags[index] ?? 0
    block[offset] = {
      state,
      attempts: value.attempts[index] ?? 0,
      timeMs: value.timesMs[index] ?? 0,
      key: value.keys[index] ?? 0,
      worker: value.workers[(value.workerPlaces[index] ?? 0) - 1] ?? '',
      attemptsMax: value.attemptsMax[index] ?? 0,
      leaseMs: value.leasesMs[index] ?? 0,
      reason: value.reasons[index] ?? '',
      excusedCount: value.extras?.excusedCounts[index] ?? 0,
      isSuspect: (flags & SUSPECT) !== 0,
      isolation: flags & ISOLATION_BITS.alone ? 'alone' : flags & ISOLATION_BITS.pending ? 'pending' : 'shared',
      ...((flags & CANCELLED) !== 0 && { isCancelled: true }),
    }
  }
  for (const { text, offsets } of value.stacks)
    for (const offset of offsets) if (block[offset]?.state === 'dead') block[offset] = { ...block[offset], stack: text }
  if (value.latest !== undefined) addLatest(block, value.latest)
  if (value.options !== undefined) addBlockOptions(block, value.options)
  if (value.errors !== undefined) addBlockErrors(block, value.errors)
  for (const offset of value.extras?.finished ?? []) if (offset < BLOCK_OFFSETS) block[offset] = FINISHED_JOB
  for (const { offsets, ...transaction } of value.extras?.pendingAcks ?? [])
    for (const offset of offsets) {
      const job = block[offset]
      if (job?.state !== 'leased') throw new TidemarkError('CORRUPT_LOG', `entry ${offset} has a pending acknowledgement but no lease`)
      block[offset] = { ...job, transaction }
    }
  return block
}
