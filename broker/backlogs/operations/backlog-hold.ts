/**
 * Holds a produce request while one of its partitions is at `backlog.max.records`, for clients that cannot safely retry a refusal.
 *
 * kafkajs repeats a whole `send` after a retriable error. It partitions the records again, skips the nodes that have responded, and reuses
 * the sequence numbers even of partitions that succeeded, so it loses or repeats records. Its requests are therefore held, and finally
 * refused as a whole with an error that it does not retry. Requests with acks=0 are held too, because they have no response.
 *
 * For the same reason, `schema.required` refuses its requests as a whole, and holds them while the schema registry is unavailable.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import { hasClientProducerId } from '../../../protocol/records/batch-header.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { backlogRefusal } from '../../records/backlog-check.ts'
import type { ProduceDeps, ProducePartition } from '../../records/operations/produce.ts'
import { requiresSchema } from '../../records/schema-check.ts'
import { HeldValidation } from '../held-validation.ts'

/** The hold must end before the client times out and retries. kafkajs does so after 30 s, even if the request has a longer timeout. */
const HOLD_SHARE = 0.75
const HOLD_MAX_MS = 20_000

/** How often the caller must repeat `check` while the request is held. */
export const HOLD_POLL_MS = 20

/** A request that starts this soon after a hold may have been queued behind it. */
const QUEUED_MS = 1000

/** The last hold of each connection, if requests were queued behind it. Their timeouts were running, so they inherit its start. */
const blockingHolds = new WeakMap<RequestContext, { readonly sinceMs: number; readonly checkedMs: number }>()

export interface HoldOptions {
  readonly timeoutMs: number
  /** Whether `schema.required` must refuse the request as a whole. */
  readonly validatesFirst: boolean
}

export class BacklogHold {
  readonly #context: RequestContext
  readonly #broker: ProduceDeps
  readonly #holdMs: number
  readonly #validation: HeldValidation | undefined
  #sinceMs: number | undefined

  private constructor(context: RequestContext, broker: ProduceDeps, timeoutMs: number, validates: boolean) {
    this.#context = context
    this.#broker = broker
    this.#validation = validates ? new HeldValidation(broker) : undefined
    this.#holdMs = Math.min(HOLD_MAX_MS, HOLD_SHARE * timeoutMs)
  }

  /** Returns undefined if the request never needs to be held. All requests of a connection must have the same `context`. */
  static of(
    context: RequestContext,
    broker: ProduceDeps,
    entries: readonly ProducePartition[],
    { timeoutMs, validatesFirst }: HoldOptions,
  ): BacklogHold | undefined {
    const { topics } = broker.view.image
    const validates = validatesFirst && entries.some(({ topic }) => requiresSchema(topics.get(topic)))
    const mayBeFull = ({ topic }: ProducePartition): boolean =>
      Number.isFinite(topics.get(topic)?.config.backlogMaxRecords) || broker.retention.refusesWrites(topic)
    return validates || entries.some(mayBeFull) ? new BacklogHold(context, broker, timeoutMs, validates) : undefined
  }

  /** Decides whether to append the batches now, to keep holding them, or to refuse them all. `queued` is the next request, if any. */
  check(entries: readonly ProducePartition[], queued: { readonly isProduce: boolean } | undefined): 'append' | 'hold' | TidemarkError {
    // An idempotent kafkajs producer sends another request only if it has abandoned this one, and is reusing its sequence numbers.
    if (this.#sinceMs !== undefined && queued?.isProduce && entries.some(({ batch }) => hasClientProducerId(batch)))
      return new TidemarkError('BACKLOG_FULL')
    let refusal: TidemarkError | undefined
    try {
      refusal = this.#refusalOf(entries)
    } catch (error) {
      // A new request gets the usual error from `produce`. A hold must not turn a leader change into a partial write.
      return this.#sinceMs === undefined ? 'append' : TidemarkError.from(error)
    }
    if (refusal?.code === 'INVALID_RECORD') return refusal
    if (refusal === undefined && this.#sinceMs === undefined) return 'append'
    const nowMs = this.#broker.runtime.clock.monotonic()
    const earlier = blockingHolds.get(this.#context)
    this.#sinceMs ??= earlier !== undefined && nowMs - earlier.checkedMs < QUEUED_MS ? earlier.sinceMs : nowMs
    const isExpired = nowMs - this.#sinceMs >= this.#holdMs
    if (queued !== undefined) blockingHolds.set(this.#context, { sinceMs: this.#sinceMs, checkedMs: nowMs })
    if (refusal === undefined) return 'append'
    return isExpired ? refusal : 'hold'
  }

  #refusalOf(entries: readonly ProducePartition[]): TidemarkError | undefined {
    const [context, broker] = [this.#context, this.#broker]
    broker.checkServing()
    let refusal: TidemarkError | undefined
    for (const entry of entries) {
      context.access.check('write', 'topic', entry.topic)
      const partition = broker.partitions.find(entry.topic, entry.partition, undefined)
      partition.checkLeadership(undefined)
      refusal ??= backlogRefusal(broker, partition, entry.batch, context.access)
    }
    return this.#validation?.poll(entries) ?? refusal
  }
}
