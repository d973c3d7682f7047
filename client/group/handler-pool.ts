/**
 * Runs tasks with limited concurrency. Tasks with the same ordering key (a partition, or a record key) run sequentially.
 *
 * The pool does not limit the number of waiting tasks. Callers apply backpressure by checking `waitingCount` or `keyCount`.
 */
import { createDeferred, type Deferred } from '../../runtime/deferred.ts'
import type { TimeSlice } from '../time-slice.ts'

/** A unit of work for the pool. Its promise must never reject. */
export interface Task {
  (): Promise<void>
  /** While this returns false, the task keeps waiting without using a slot. Call `dispatch` when the result may have changed. */
  mayStart?: () => boolean
}

export class HandlerPool {
  readonly #concurrency: number
  /** Waiting tasks by ordering key. A key has an entry from when its first task is added until its last task finishes. */
  readonly #tasksByKey = new Map<string, Task[]>()
  /** Keys that have waiting tasks and no running task. */
  readonly #ready: string[] = []
  readonly #onTaskDone: () => void
  readonly #slice: TimeSlice | undefined
  #isYielding = false
  #waitingCount = 0
  #activeCount = 0
  #idle: Deferred<void> | undefined
  #isPaused = false

  /** With `slice`, tasks keep waiting while the time slice is spent. */
  constructor(concurrency: number, onTaskDone: () => void, slice?: TimeSlice) {
    this.#slice = slice
    this.#concurrency = concurrency
    this.#onTaskDone = onTaskDone
  }

  get waitingCount(): number {
    return this.#waitingCount
  }

  get keyCount(): number {
    return this.#tasksByKey.size
  }

  hasKey(key: string): boolean {
    return this.#tasksByKey.has(key)
  }

  add(key: string, task: Task): void {
    const waiting = this.#tasksByKey.get(key)
    if (waiting !== undefined) waiting.push(task)
    else {
      this.#tasksByKey.set(key, [task])
      this.#ready.push(key)
    }
    this.#waitingCount++
    this.dispatch()
  }

  /** While the pool is paused, no waiting task starts. */
  setPaused(isPaused: boolean): void {
    this.#isPaused = isPaused
    this.dispatch()
  }

  /** Drops all waiting tasks. */
  clear(): void {
    for (const waiting of this.#tasksByKey.values()) waiting.length = 0
    for (const key of this.#ready.splice(0)) this.#tasksByKey.delete(key)
    this.#waitingCount = 0
    this.#checkIdle()
  }

  /** Resolves when no task is running or waiting. */
  idle(): Promise<void> {
    if (this.#isIdle) return Promise.resolve()
    this.#idle ??= createDeferred<void>()
    return this.#idle.promise
  }

  get #isIdle(): boolean {
    return this.#activeCount === 0 && this.#waitingCount === 0
  }

  /** Starts waiting tasks in the free slots. */
  dispatch(): void {
    while (!this.#isPaused && !this.#isYielding && this.#activeCount < this.#concurrency && this.#ready.length > 0) {
      if (this.#slice?.isSpent() === true) void this.#yield(this.#slice)
      else if (!this.#startNext()) return
    }
  }

  async #yield(slice: TimeSlice): Promise<void> {
    this.#isYielding = true
    await slice.next()
    this.#isYielding = false
    if (!this.#isPaused) this.#startNext()
    this.dispatch()
  }

  /** Returns false if no key is ready. */
  #startNext(): boolean {
    const key = this.#takeReady()
    if (key === undefined) return false
    const task = this.#tasksByKey.get(key)?.shift()
    if (task === undefined) return true
    this.#waitingCount--
    this.#activeCount++
    void task().finally(() => this.#done(key))
    return true
  }

  #takeReady(): string | undefined {
    for (let at = 0; at < this.#ready.length; at++) {
      if (this.#tasksByKey.get(this.#ready[at] as string)?.[0]?.mayStart?.() === false) continue
      return at === 0 ? this.#ready.shift() : this.#ready.splice(at, 1)[0]
    }
    return undefined
  }

  #done(key: string): void {
    this.#activeCount--
    const waiting = this.#tasksByKey.get(key)
    if (waiting !== undefined && waiting.length > 0) this.#ready.push(key)
    else this.#tasksByKey.delete(key)
    this.dispatch()
    this.#checkIdle()
    this.#onTaskDone()
  }

  #checkIdle(): void {
    if (!this.#isIdle) return
    this.#idle?.resolve()
    this.#idle = undefined
  }
}
