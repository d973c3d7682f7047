/**
 * The part of a redrive that runs on the leader of the destination partition, which has the dead letters' original records.
 *
 * In a compacted topic, a dead letter may be redriven only if its original is still in the log and no later record has the same key. The
 * first condition detects a deleted key even after its tombstone is gone, because compaction removes the original before the tombstone. For
 * this to hold, the original is always read after the key index has reached the end of the log.
 */
import { createHash } from 'node:crypto'
import type {
  AppendRedrivenRequest,
  InspectedOriginal,
  InspectOriginalsRequest,
  InspectOriginalsResponse,
} from '../../../protocol/gen/tidemark/v1/redrive.ts'
import type { TopicPartition } from '../../../protocol/naming/ids.ts'
import { readLastOffset } from '../../../protocol/records/batch-header.ts'
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import { applicationHeaders, verifiedHistory } from '../../../protocol/jobs/dead-letters.ts'
import { TidemarkError, withOutcome } from '../../../protocol/errors.ts'
import { sleep } from '../../../protocol/retry.ts'
import { isCompacted } from '../../../protocol/settings/topic-config.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { NodeServices } from '../../membership/services.ts'
import { READ_STEP_BYTES } from '../../partitions/log-reads.ts'
import type { Partition } from '../../partitions/partition.ts'
import type { AppendDeps } from '../../records/append.ts'
import { produceLocally } from '../../records/append.ts'
import { currentTopic } from '../../records/current-topic.ts'
import { decodablePortions, readLocalBatches, requireLeaderPartition } from '../../records/read-batches.ts'
import { type KeyIndex, KeyIndexes } from './key-index.ts'

export type OriginalsDeps = Pick<NodeServices, 'onStop' | 'readMemory'> & AppendDeps

/** The time limit for updating the key index in one call. Reading the original records has a separate limit of the same length. */
const STEP_MS = 1000

/** How long the replicas may take to acknowledge a batch. */
export const APPEND_TIMEOUT_MS = 10_000

export interface Original extends Readonly<InspectedOriginal> {
  /**
   * The status of a dead letter's original record. `current`: it is still valid. `superseded`: a later record has the same key, or
   * compaction has removed it. `unverifiable`: the offset is outside the log, for example because of retention, or holds a different
   * record.
   */
  readonly state: 'current' | 'superseded' | 'unverifiable'
}

/** A hash of a record's key, value and application headers. A dead letter has the same hash as its original. */
export function digestOf({ key, value, headers }: RecordView): Buffer {
  const parts = [key, value, ...applicationHeaders(headers).flatMap(([name, bytes]) => [Buffer.from(name), bytes])]
  const hash = createHash('sha256').update(`${parts.map((part) => part?.length ?? -1).join()};`)
  for (const part of parts) if (part !== null) hash.update(part)
  return hash.digest()
}

export class Originals {
  readonly #broker: OriginalsDeps
  readonly #indexes: KeyIndexes

  constructor(broker: OriginalsDeps) {
    this.#broker = broker
    this.#indexes = new KeyIndexes({ ...broker.runtime, readMemory: broker.readMemory })
    broker.onStop(() => this.#indexes.clear())
  }

  async inspect(request: InspectOriginalsRequest): Promise<InspectOriginalsResponse> {
    this.#broker.checkServing()
    const partition = requireLeaderPartition(this.#broker, request)
    const { highWatermark, stableOffset, records: log } = partition
    const { claims, checkKeys } = request
    const isInLog = (offset: number): boolean => offset >= log.logStartOffset && offset < stableOffset
    const offsets = claims.map(({ offset }) => offset).filter(isInLog)
    const needsIndex = checkKeys && offsets.length > 0
    const index = needsIndex ? await this.#currentIndex(partition, offsets) : undefined
    if (needsIndex && index === undefined) return { highWatermark, originals: [] }
    const found = await this.#read(partition, offsets, this.#deadline(), (record) => ({
      digest: digestOf(record),
      history: verifiedHistory(record),
      isNewest: index === undefined || record.key === null || index.newestOf(record.key) <= record.offset,
    }))
    const originals: Original[] = []
    for (const { offset, digest } of claims) {
      if (isInLog(offset) && (!found.has(offset) || index?.covers(offset) === false)) break
      const original = found.get(offset)
      if (original?.digest.equals(digest) === true) {
        const { first = `${request.partition}-${offset}`, redriven } = original.history
        originals.push({ state: original.isNewest ? 'current' : 'superseded', first, redriven })
      } else originals.push({ state: original === undefined && isInLog(offset) ? 'superseded' : 'unverifiable', redriven: 0 })
    }
    return { highWatermark, originals }
  }

  /**
   * Appends a batch of redriven records, and resolves with its offset. In a compacted topic, rejects with `BUSY` and writes nothing if
   * one of the keys has been written since `inspect`, or at or above the last stable offset.
   */
  async append(context: RequestContext, request: AppendRedrivenRequest): Promise<number> {
    const { topic, topicId, batch, originOffsets } = request
    let isImmediate = false
    try {
      this.#broker.checkServing()
      const partition = requireLeaderPartition(this.#broker, request)
      if (isCompacted(currentTopic(this.#broker.view.image, { name: topic, topicId }).config)) {
        isImmediate = true
        const index = await this.#currentIndex(partition, originOffsets)
        if (index === undefined) throw keysChanged(request)
        const keys = await this.#read(partition, originOffsets, Number.POSITIVE_INFINITY, ({ key }) => key && Buffer.from(key))
        const deadlineMs = this.#deadline()
        while (!index.isCurrent) if (!(await index.catchUp(deadlineMs))) throw keysChanged(request)
        for (let next = index.nextOffset; next < partition.log.logEndOffset;) {
          if (this.#broker.runtime.clock.monotonic() > deadlineMs) throw keysChanged(request)
          next = await this.#checkUnindexed(partition, next, keys)
        }
        // Nothing is awaited between this check and the append, so no producer can write one of the keys in between.
        for (const [offset, key] of keys) if (!key || !index.covers(offset) || index.newestOf(key) > offset) throw keysChanged(request)
      }
    } catch (error) {
      throw withOutcome(TidemarkError.from(error), 'failed')
    }
    const partitions = [{ topic, topicId, partition: request.partition, leaderEpoch: undefined, batch }]
    return produceLocally(context, this.#broker, { acks: 'all', timeoutMs: APPEND_TIMEOUT_MS, isFromNode: true, isImmediate, partitions })
  }

  /**
   * Reads the next records at or above the last stable offset, which no index includes, and throws `BUSY` if one of them has one of the
   * keys. Returns the offset at which to continue.
   */
  async #checkUnindexed(partition: Partition, from: number, keys: ReadonlyMap<number, Buffer | null | undefined>): Promise<number> {
    const { logStartOffset, logEndOffset } = partition.records
    const wanted = new Set(keys.values().map((key) => key?.toString('latin1')))
    const batches = await readLocalBatches(partition, Math.max(from, logStartOffset), READ_STEP_BYTES, logEndOffset, 'uncommitted')
    for (const batch of batches)
      for await (const records of decodablePortions(this.#broker.readMemory, batch, { from }))
        if (records.some(({ key }) => key !== null && wanted.has(key.toString('latin1')))) {
          const message = `cannot redrive to ${partition.name} yet: a key has a newer record in or behind an open transaction`
          throw new TidemarkError('BUSY', message, { retryAfterMs: 200 })
        }
    const last = batches.at(-1)
    if (last === undefined) throw keysChanged(partition)
    return readLastOffset(last) + 1
  }

  /**
   * Returns a key index that covers the first offset and has reached the end of the log. Returns undefined if no index is available, or if
   * catching up takes longer than `STEP_MS`.
   */
  async #currentIndex(partition: Partition, [first = 0]: readonly number[]): Promise<KeyIndex | undefined> {
    const index = this.#indexes.covering(partition, first)
    if (index === undefined) await sleep(STEP_MS, this.#broker.runtime.timers)
    return (await index?.catchUp(this.#deadline())) === true ? index : undefined
  }

  /**
   * Reads the records at `offsets` in the given order. Stops at the deadline, but reads at least one. An offset maps to undefined if the
   * log has no such record.
   */
  async #read<Result>(
    partition: Partition,
    offsets: readonly number[],
    deadlineMs: number,
    extract: (record: RecordView) => Result,
  ): Promise<ReadonlyMap<number, Result | undefined>> {
    const found = new Map<number, Result | undefined>()
    const wanted = { from: 0, upTo: offsets.reduce((max, offset) => Math.max(max, offset), 0) + 1, offsets: new Set(offsets) }
    for (const offset of offsets) {
      if (found.has(offset)) continue
      if (found.size > 0 && this.#broker.runtime.clock.monotonic() > deadlineMs) break
      const [batch] = await readLocalBatches(partition, offset, 1, partition.stableOffset)
      const lastOffset = batch === undefined ? offset : readLastOffset(batch)
      for (const other of offsets) if (other >= offset && other <= lastOffset && !found.has(other)) found.set(other, undefined)
      if (batch === undefined) continue
      for await (const records of decodablePortions(this.#broker.readMemory, batch, wanted))
        for (const record of records) found.set(record.offset, extract(record))
    }
    return found
  }

  #deadline(): number {
    return this.#broker.runtime.clock.monotonic() + STEP_MS
  }
}

function keysChanged({ topic, partition }: TopicPartition): TidemarkError {
  return new TidemarkError('BUSY', `keys of ${topic}-${partition} changed while dead letters were being redriven`, { retryAfterMs: 10 })
}
