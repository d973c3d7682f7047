/** Tracks open connections, so that a stopping node can wait for them to close. */
import type net from 'node:net'
import type { Timers } from '../../runtime/runtime.ts'

export class OpenConnections {
  readonly #timers: Timers
  readonly #sockets = new Set<net.Socket>()
  #drained: (() => void) | undefined

  constructor(timers: Timers) {
    this.#timers = timers
  }

  add(socket: net.Socket): void {
    this.#sockets.add(socket)
    socket.on('close', () => {
      this.#sockets.delete(socket)
      if (this.#sockets.size === 0) this.#drained?.()
    })
  }

  /**
   * Resolves when all connections have closed, or after `graceMs` at the latest. On a stopping node, each connection closes itself after
   * its last response.
   */
  async drain(graceMs: number): Promise<void> {
    if (this.#sockets.size === 0) return
    const drained = Promise.withResolvers<void>()
    this.#drained = drained.resolve
    const timer = this.#timers.after(graceMs, drained.resolve)
    await drained.promise
    timer.cancel()
  }
}
