/**
 * Detects clients that have exited, so that their partitions and leases can be freed early (the setting `disconnect_timeout`). The operating
 * system closes the connections of a process that exits, but not those of a process that is paused or busy.
 */
import type { Timer, Timers } from '../../runtime/runtime.ts'

interface Watch {
  readonly peer: string
  readonly onExit: () => void
  timer?: Timer
}

export class Disconnects {
  readonly #timers: Timers
  readonly #timeoutMs: number
  readonly #watches = new Map<string, Watch>()

  constructor(timers: Timers, timeoutMs: number) {
    this.#timers = timers
    this.#timeoutMs = timeoutMs
  }

  /** Calls `onExit` if the connection of `peer` closes, unless `watch` or `forget` is called for the same `client` within the timeout. */
  watch(client: string, peer: string, onExit: () => void): void {
    this.forget(client)
    this.#watches.set(client, { peer, onExit })
  }

  forget(client: string): void {
    this.#watches.get(client)?.timer?.cancel()
    this.#watches.delete(client)
  }

  /** Call this before the node closes a silent connection, whose client may only be paused. */
  forgetConnection(peer: string): void {
    for (const [client, watch] of this.#watches) if (watch.peer === peer) this.forget(client)
  }

  connectionClosed(peer: string): void {
    for (const [client, watch] of this.#watches) {
      if (watch.peer !== peer) continue
      watch.timer ??= this.#timers.after(this.#timeoutMs, () => {
        this.#watches.delete(client)
        watch.onExit()
      })
    }
  }

  close(): void {
    for (const client of this.#watches.keys()) this.forget(client)
  }
}
