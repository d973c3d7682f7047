/** Times out a client that reads none of the responses buffered in its socket. */
import type net from 'node:net'
import { TidemarkError } from '../../protocol/errors.ts'
import { unsentBytesOf } from '../../protocol/grpc/connection-watch.ts'
import type { Timer, Timers } from '../../runtime/runtime.ts'

/** How long a client may read none of its pending responses before it is disconnected. */
const UNREAD_MS = 60_000

export class SendWatchdog {
  readonly #socket: net.Socket
  readonly #timers: Timers
  readonly #onTimeout: (error: TidemarkError) => void
  #timer: Timer | undefined

  constructor(socket: net.Socket, timers: Timers, onTimeout: (error: TidemarkError) => void) {
    this.#socket = socket
    this.#timers = timers
    this.#onTimeout = onTimeout
  }

  /** Starts the timeout, unless it is already running. Call it when the socket's write buffer is full. */
  start(): void {
    if (this.#timer !== undefined) return
    const unsentBytes = unsentBytesOf(this.#socket)
    this.#timer = this.#timers.after(UNREAD_MS, () => {
      this.#timer = undefined
      if (unsentBytesOf(this.#socket) !== unsentBytes) this.start()
      else this.#onTimeout(new TidemarkError('INVALID_REQUEST', `the client read none of its responses for ${UNREAD_MS / 1000} s`))
    })
  }

  stop(): void {
    this.#timer?.cancel()
    this.#timer = undefined
  }
}
