/** A proxied connection, and the fault state of each of its directions. */
import { once } from 'node:events'
import type net from 'node:net'

/** The fault state (cut, delay, rate limit) of one direction between two processes. All their connections share it. */
export class Link {
  delayMs = 0
  bytesPerSecond = Number.POSITIVE_INFINITY
  #healed: PromiseWithResolvers<void> | undefined

  get isCut(): boolean {
    return this.#healed !== undefined
  }

  cut(): void {
    this.#healed ??= Promise.withResolvers()
  }

  heal(): void {
    this.delayMs = 0
    this.bytesPerSecond = Number.POSITIVE_INFINITY
    this.#healed?.resolve()
    this.#healed = undefined
  }

  /** Resolves when `bytes` may be delivered, after any delay, rate limit and cut. */
  async passes(bytes: number): Promise<void> {
    const waitMs = this.delayMs + (bytes * 1000) / this.bytesPerSecond
    if (waitMs > 0) await new Promise((resolve) => setTimeout(resolve, waitMs))
    while (this.#healed !== undefined) await this.#healed.promise
  }
}

export type Passage = Pick<Link, 'passes'>

function closed(socket: net.Socket): Promise<void> {
  return new Promise((resolve) => {
    if (socket.destroyed) resolve()
    else socket.on('close', () => resolve())
  })
}

export class Pipe {
  readonly #sockets: readonly [net.Socket, net.Socket]
  /** Bytes that may still pass, in both directions combined, before the connection is reset. */
  #bytesLeft = Number.POSITIVE_INFINITY
  #isHalfOpen = false
  /** Resolves when both ends are closed. */
  readonly ended: Promise<unknown>

  constructor(near: net.Socket, far: net.Socket, there: Passage, back: Passage) {
    this.#sockets = [near, far]
    // `once(socket, 'close')` is not used, because it rejects if the socket emits an error before it closes.
    this.ended = Promise.all([near, far].map((socket) => closed(socket)))
    this.#carry(near, far, there)
    this.#carry(far, near, back)
  }

  reset(): void {
    for (const socket of this.#sockets) socket.resetAndDestroy()
  }

  /** Closes the node's end without notifying the client. */
  leaveHalfOpen(): void {
    this.#isHalfOpen = true
    this.#sockets[1].resetAndDestroy()
  }

  cutAfter(bytes: number): void {
    this.#bytesLeft = bytes
  }

  /** Forwards data and end-of-stream from `from` to `to`, in order. */
  #carry(from: net.Socket, to: net.Socket, link: Passage): void {
    let way = Promise.resolve()
    const next = (step: () => Promise<void> | void): void => {
      way = way.then(step).catch(() => {})
    }
    from.on('data', (chunk: Buffer) => {
      from.pause()
      next(async () => {
        await link.passes(chunk.length)
        await this.#write(to, chunk)
        if (!this.#isHalfOpen || to === this.#sockets[0]) from.resume()
      })
    })
    const close = (): void =>
      next(async () => {
        await link.passes(0)
        if (this.#isHalfOpen && to === this.#sockets[0]) return
        to.destroySoon()
        from.destroySoon()
      })
    from.on('end', close)
    from.on('close', close)
    from.resume()
  }

  async #write(to: net.Socket, chunk: Buffer): Promise<void> {
    if (to.destroyed) return
    const passing = chunk.subarray(0, Math.min(chunk.length, this.#bytesLeft))
    this.#bytesLeft -= passing.length
    const hasRoom = to.write(passing)
    if (passing.length < chunk.length) {
      await new Promise((resolve) => to.write('', resolve))
      this.reset()
    } else if (!hasRoom) await Promise.race([once(to, 'drain'), once(to, 'close')])
  }
}
