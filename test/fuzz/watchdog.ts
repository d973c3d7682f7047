/** Kills the process if an execution hangs. It uses a separate thread, because a decoder in an infinite loop blocks the event loop. */
import { once } from 'node:events'
import { Worker } from 'node:worker_threads'

/** Indexes into the state that is shared with the watchdog thread. */
const NUMBER = 0
const CHANGES = 1

export class Watchdog {
  readonly #state = new Int32Array(new SharedArrayBuffer(8))
  readonly #worker: Worker

  private constructor(again: string, patienceMs: number) {
    const workerData = { state: this.#state, again, patienceMs, pid: process.pid }
    this.#worker = new Worker(new URL('./watchdog-thread.ts', import.meta.url), { workerData, execArgv: [] })
  }

  /** Starts the watchdog. `again` is the command that reproduces an execution, with `{at}` in place of its number. */
  static async open(again: string, patienceMs: number): Promise<Watchdog> {
    const watchdog = new Watchdog(again, patienceMs)
    await once(watchdog.#worker, 'message')
    watchdog.#worker.unref()
    return watchdog
  }

  begins(at: number): void {
    Atomics.store(this.#state, NUMBER, at)
    Atomics.add(this.#state, CHANGES, 1)
  }

  async close(): Promise<void> {
    await this.#worker.terminate()
  }
}
