/**
 * The keys that a filtered route may have copied to its compacted target. When such a key is deleted or stops matching, the route writes a
 * tombstone. Writing one for every record that does not match would need no state, but would reveal all keys of the source in the target.
 *
 * The target is the only durable store. The set may include keys that are no longer there, which only causes redundant tombstones.
 */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { readLastOffset } from '../../protocol/records/batch-header.ts'
import type { RecordView } from '../../protocol/records/batch-reader.ts'
import { nextTurn } from '../../runtime/turns.ts'
import { decodablePortions, logRangeOf, readBatches } from '../records/read-batches.ts'
import { KeySet } from './key-set.ts'
import { isCopyFrom } from './origin.ts'
import type { RouteServices } from './services.ts'

/** This many keys take 64 MiB. */
const KEYS_MAX = 6_000_000

export class CopiedKeys {
  readonly targetId: string
  readonly #broker: RouteServices
  readonly #source: string
  readonly #keys: KeySet
  /** The next offset to read in each partition of the target. */
  readonly #offsets: number[] = []
  /** The number of keys after the target was first read. */
  #initialSize: number | undefined

  constructor(broker: RouteServices, source: string, targetId: string) {
    this.targetId = targetId
    this.#broker = broker
    this.#source = source
    this.#keys = new KeySet(KEYS_MAX, broker.runtime.random)
  }

  /**
   * Whether to replace the set by a new one, which omits the keys that compaction has removed from the target. That is due when half of the
   * free space is used, unless there was so little that the target would be read too often.
   */
  get isRebuildDue(): boolean {
    return this.#initialSize !== undefined && this.#keys.size > (this.#initialSize + KEYS_MAX) / 2 + KEYS_MAX / 100
  }

  has(key: Buffer): boolean {
    return this.#keys.has(key)
  }

  /** Returns the error that blocks the route if the key does not fit, because its deletion would not reach the target. */
  add(key: Buffer): TidemarkError | undefined {
    if (this.#keys.add(key)) return undefined
    const message = `a filtered route cannot track more than ${KEYS_MAX} keys in a compacted target; split them between several routes and targets`
    return new TidemarkError('LIMIT_EXCEEDED', message)
  }

  /** Adds the keys that the target has received since the last call. Call it after loading positions that another node may have moved. */
  async catchUp({ name: topic, topicId, partitions }: TopicMetadata, signal: AbortSignal): Promise<void> {
    for (const partition of partitions.keys()) {
      const target = { topic, topicId, partition }
      const { logStartOffset, highWatermark } = await logRangeOf(this.#broker, target)
      for (let from = Math.max(this.#offsets[partition] ?? 0, logStartOffset); from < highWatermark;) {
        signal.throwIfAborted()
        // Committed copies can lie behind another producer's open transaction.
        const batches = await readBatches(this.#broker, target, from, 'uncommitted')
        for (const batch of batches)
          for await (const records of decodablePortions(this.#broker.readMemory, batch, { from })) this.#addCopies(records)
        const last = batches.at(-1)
        from = this.#offsets[partition] = last === undefined ? highWatermark : readLastOffset(last) + 1
        await nextTurn(this.#broker.runtime.timers)
      }
    }
    this.#initialSize ??= this.#keys.size
  }

  #addCopies(records: readonly RecordView[]): void {
    for (const { key, value, headers } of records) {
      const error = key !== null && value !== null && isCopyFrom(this.#source, headers) ? this.add(key) : undefined
      if (error !== undefined) throw error
    }
  }
}
