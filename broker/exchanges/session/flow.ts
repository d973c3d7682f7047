/** The flow control of one session: its quotas, its unwritten messages and its send buffer. */
import type { Timer } from '../../../runtime/runtime.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { QueueHost } from '../queue/live-queue.ts'

const UNWRITTEN_BYTES_MAX = 16 * 1024 * 1024
/** A throttled session checks its quota at least this often, because the quota can change. */
export const THROTTLE_MAX_MS = 1000

type Rate = 'producer_byte_rate' | 'consumer_byte_rate'

export interface FlowEvents {
  blocked(reason: string | undefined): void
  /** Deliveries may continue. */
  resumed(): void
}

export class Flow {
  isWritable = true
  /** Since when unwritten messages have blocked the connection (monotonic). */
  blockedSinceMs: number | undefined
  readonly #host: QueueHost
  readonly #context: RequestContext
  readonly #throttles = new Map<Rate, Timer>()
  #events: FlowEvents | undefined
  #unwrittenBytes = 0
  #reason: string | undefined
  #unblocked: PromiseWithResolvers<void> | undefined

  constructor(host: QueueHost, context: RequestContext, events: FlowEvents) {
    this.#host = host
    this.#context = context
    this.#events = events
  }

  get mayDeliver(): boolean {
    return this.isWritable && !this.#isThrottled('consumer_byte_rate')
  }

  count(rate: Rate, bytes: number): void {
    this.#host.broker.quotas.count(rate, this.#context, bytes)
  }

  /** `bytes` is negative when messages have been written. */
  addUnwritten(bytes: number): void {
    const { usage, broker } = this.#host
    this.#unwrittenBytes += bytes
    usage.unwrittenBytes += bytes
    const bytesMax = this.#isNodeFull ? 0 : UNWRITTEN_BYTES_MAX / (this.#reason === undefined ? 1 : 2)
    let reason = this.#unwrittenBytes > bytesMax ? 'messages arrive faster than they are stored' : undefined
    this.blockedSinceMs = reason === undefined ? undefined : (this.blockedSinceMs ?? broker.runtime.clock.monotonic())
    if (reason === undefined) {
      this.#unblocked?.resolve()
      this.#unblocked = undefined
    }
    if (this.#isThrottled('producer_byte_rate')) reason = 'the produce quota is exceeded'
    if ((reason === undefined) === (this.#reason === undefined)) return
    this.#reason = reason
    this.#events?.blocked(reason)
  }

  /** See `Session.whenWithinLimit`. */
  whenWithinLimit(): Promise<void> | undefined {
    if (this.blockedSinceMs === undefined || !this.#isNodeFull) return undefined
    this.#unblocked ??= Promise.withResolvers()
    return this.#unblocked.promise
  }

  close(): void {
    this.#events = undefined
    for (const timer of this.#throttles.values()) timer.cancel()
  }

  get #isNodeFull(): boolean {
    return this.#host.usage.unwrittenBytes > this.#host.broker.config.limits.produceInflightBytesMax
  }

  #isThrottled(rate: Rate): boolean {
    const { quotas, runtime } = this.#host.broker
    if (this.#throttles.has(rate)) return true
    const waitMs = quotas.waitMs(rate, this.#context)
    if (waitMs === 0 || this.#events === undefined) return false
    quotas.recordThrottled()
    const end = (): void => {
      this.#throttles.delete(rate)
      if (rate === 'producer_byte_rate') this.addUnwritten(0)
      else this.#events?.resumed()
    }
    this.#throttles.set(rate, runtime.timers.after(Math.min(waitMs, THROTTLE_MAX_MS), end))
    return true
  }
}
