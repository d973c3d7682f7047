/**
 * Lets the changes of one request share batches, because a batch costs far more to write, replicate and read than a small record.
 *
 * The first change is appended at once, so a log that refuses writes does so before any state has changed. The others follow in a microtask.
 * If that fails, they count as rolled back.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { EncodedRecord, ShardLog } from '../coordinator/shard-log.ts'
import type { Reached } from '../partitions/offset-waiters.ts'

/** Reading one record decodes its whole batch. */
const BATCH_BYTES = 4096

export class CombiningLog implements ShardLog {
  readonly #log: ShardLog
  readonly #appendedOffset: () => number
  readonly #hasRoom: () => boolean
  readonly #records: EncodedRecord[] = []
  /** The offset of the first of `#records`. Their keys depend on it. */
  #baseOffset = 0
  #bytes = 0
  readonly #waiting: Reached[] = []
  #isCombining = false
  #failure: TidemarkError | undefined

  /** `appendedOffset` is the end of `log`, and `hasRoom` tells whether it accepts another batch. */
  constructor(log: ShardLog, appendedOffset: () => number, hasRoom: () => boolean) {
    this.#log = log
    this.#appendedOffset = appendedOffset
    this.#hasRoom = hasRoom
  }

  /** The offset that the next record will have. */
  get endOffset(): number {
    return this.#records.length === 0 ? this.#appendedOffset() : this.#baseOffset + this.#records.length
  }

  append(records: readonly EncodedRecord[]): number {
    const bytes = records.reduce((sum, { key, value }) => sum + key.length + (value?.length ?? 0), 0)
    if (this.#bytes + bytes > BATCH_BYTES) this.#flush()
    if (this.#failure !== undefined) throw this.#failure
    if (!this.#isCombining || bytes > BATCH_BYTES || (this.#records.length === 0 && !this.#hasRoom())) return this.#appendNow(records)
    if (this.#records.length === 0) this.#baseOffset = this.#appendedOffset()
    this.#records.push(...records)
    this.#bytes += bytes
    return this.endOffset
  }

  whenCommitted(offset: number, reached: Reached): void {
    if (this.#failure !== undefined) reached(this.#failure)
    else if (this.#records.length > 0 && offset > this.#baseOffset) this.#waiting.push(reached)
    else this.#log.whenCommitted(offset, reached)
  }

  replay(...parameters: Parameters<ShardLog['replay']>): Promise<number> {
    return this.#log.replay(...parameters)
  }

  #appendNow(records: readonly EncodedRecord[]): number {
    const endOffset = this.#log.append(records)
    if (!this.#isCombining)
      queueMicrotask(() => {
        this.#isCombining = false
        this.#flush()
      })
    this.#isCombining = true
    return endOffset
  }

  #flush(): void {
    if (this.#records.length === 0) return
    const [records, waiting] = [this.#records.splice(0), this.#waiting.splice(0)]
    const tellAll: Reached = (error) => {
      for (const reached of waiting) reached(error)
    }
    this.#bytes = 0
    try {
      if (this.#appendedOffset() !== this.#baseOffset) throw new TidemarkError('STORAGE_FAILED', 'earlier records were rolled back')
      this.#log.whenCommitted(this.#log.append(records), tellAll)
    } catch (error) {
      tellAll((this.#failure = TidemarkError.from(error)))
    }
  }
}
