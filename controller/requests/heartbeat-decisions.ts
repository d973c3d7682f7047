/**
 * Queues the metadata changes that heartbeats cause, without making the heartbeats wait for a slow commit.
 *
 * A heartbeat describes its node's whole state, so a newer one replaces one that is still waiting. Each node therefore has at most one
 * request in the controller's queue, however slow the commits are.
 */
import type { Timers } from '../../runtime/runtime.ts'
import type { HeartbeatRequest } from './requests.ts'

interface Waiting {
  readonly request: HeartbeatRequest
  readonly decided: PromiseWithResolvers<void>
}

export class HeartbeatDecisions {
  readonly #timers: Timers
  readonly #waitMs: number
  readonly #decide: (request: HeartbeatRequest) => Promise<void>
  /** Has an entry for each node with a decision in progress. The value is the heartbeat to decide next, if any. */
  readonly #next = new Map<number, Waiting | undefined>()

  constructor(timers: Timers, waitMs: number, decide: (request: HeartbeatRequest) => Promise<void>) {
    this.#timers = timers
    this.#waitMs = waitMs
    this.#decide = decide
  }

  isDeciding(nodeId: number): boolean {
    return this.#next.has(nodeId)
  }

  /** Settles when the heartbeat, or one that replaced it, is decided. Resolves after `waitMs` at the latest, and the decision continues. */
  submit(request: HeartbeatRequest): Promise<void> {
    const { nodeId } = request
    const waiting = { request, decided: this.#next.get(nodeId)?.decided ?? Promise.withResolvers<void>() }
    if (this.isDeciding(nodeId)) this.#next.set(nodeId, waiting)
    else void this.#run(waiting)
    return new Promise((resolve, reject) => {
      const timer = this.#timers.after(this.#waitMs, resolve)
      void waiting.decided.promise.then(resolve, reject).finally(() => timer.cancel())
    })
  }

  async #run(first: Waiting): Promise<void> {
    const { nodeId } = first.request
    for (let waiting: Waiting | undefined = first; waiting !== undefined; waiting = this.#next.get(nodeId)) {
      this.#next.set(nodeId, undefined)
      await this.#decide(waiting.request).then(waiting.decided.resolve, waiting.decided.reject)
    }
    this.#next.delete(nodeId)
  }
}
