/** Detects Kafka clients that hold memory by sending a request too slowly. */
import type { TidemarkError } from '../../../protocol/errors.ts'
import type { Runtime, Timer } from '../../../runtime/runtime.ts'
import { BYTES_PER_SECOND_MIN, receiveTimeoutMs, STALL_MS } from '../receive-timeouts.ts'
import type { FrameReader } from './frames.ts'
import { malformed } from './wire.ts'

export interface ReceiveWatchdogOptions {
  readonly runtime: Pick<Runtime, 'clock' | 'timers'>
  readonly frames: FrameReader
  /** Whether the node is reading requests. A delay while the node has paused reading is not the client's fault. */
  readonly isReading: () => boolean
  readonly onTimeout: (error: TidemarkError) => void
}

/** Times out a partly received request that stalls, or that arrives below the minimum rate. */
export class ReceiveWatchdog {
  readonly #options: ReceiveWatchdogOptions
  #timer: Timer | undefined
  #lastProgressMs = 0
  /** The partly received request, and the time by which all of it must have arrived. */
  #awaited: { readonly frame: Buffer; readonly deadlineMs: number } | undefined

  constructor(options: ReceiveWatchdogOptions) {
    this.#options = options
  }

  /** Records that the connection has made progress. Call it when bytes have arrived, and when reading resumes. */
  recordProgress(): void {
    this.#lastProgressMs = this.#options.runtime.clock.monotonic()
  }

  /**
   * Checks the deadlines of a partly received request, and starts the timer for the next check. Call it after the received bytes have been
   * processed.
   */
  check(): void {
    const { runtime, frames, isReading, onTimeout } = this.#options
    const { awaited } = frames
    if (awaited !== this.#awaited?.frame)
      this.#awaited = awaited && { frame: awaited, deadlineMs: this.#lastProgressMs + receiveTimeoutMs(awaited.length) }
    if (this.#timer !== undefined || !isReading() || !frames.isWithinFrame) return
    const nowMs = runtime.clock.monotonic()
    const stalledAtMs = this.#lastProgressMs + STALL_MS
    const deadlineMs = this.#awaited?.deadlineMs ?? Number.POSITIVE_INFINITY
    if (nowMs >= stalledAtMs) onTimeout(malformed(`the client sent no more bytes of an incomplete request for ${STALL_MS / 1000} s`))
    else if (nowMs >= deadlineMs)
      onTimeout(malformed(`a request of ${awaited?.length} bytes arrives at less than ${BYTES_PER_SECOND_MIN} bytes per second`))
    else
      this.#timer = runtime.timers.after(Math.min(stalledAtMs, deadlineMs) - nowMs, () => {
        this.#timer = undefined
        this.check()
      })
  }

  stop(): void {
    this.#timer?.cancel()
  }
}
