/**
 * Runs tasks with limited concurrency. Tasks with the same ordering key (a partition, or a record key) run sequentially.
 *
 * The pool does not limit the number of waiting tasks. Callers apply backpressure by checking `waitingCount` or `keyCount`.
 */
import type { TimeSlice } from '../time-slice.ts'

/** A unit of work for the pool. Its promise must never reject. */
export interface Task {
  (): Promise<void>
  /** While this returns false, the task keeps waiting without using a slot. Call `dispatch` when the result may have changed. */
  mayStart?: () => boolean
}

/** The waiting tasks of one ordering key. */
interface KeyQueue {
  readonly key: string
  readonly tasks: Task[]
  nextReady: KeyQueue | undefined
}

export class HandlerPool {
  readonly #concurrency: number
  /** Waiting tasks by ordering key. A key has an entry from when its first task is added until its last task finishes. */
  readonly #tasksByKey = new Map<string, KeyQueue>()
  /** The head of a linked list of the keys that have waiting tasks and no running task. Shifting a long array would move all of them. */
  readonly #ready: Pick<KeyQueue, 'nextReady'> = { nextReady: undefined }
  #lastReady = this.#ready
  readonly #onTaskDone: () => void
  readonly #slice: TimeSlice | undefined
  #isYielding = false
  #waitingCount = 0
  #activeCount = 0
  #idle: PromiseWithResolvers<void> | undefined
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
    if (waiting !== undefined) waiting.tasks.push(task)
    else {
      const queue = { key, tasks: [task], nextReady: undefined }
      this.#tasksByKey.set(key, queue)
      this.#addReady(queue)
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
    for (const { tasks } of this.#tasksByKey.values()) tasks.length = 0
    for (let queue = this.#takeReady(); queue !== undefined; queue = this.#takeReady()) this.#tasksByKey.delete(queue.key)
    this.#waitingCount = 0
    this.#checkIdle()
  }

  /** Resolves when no task is running or waiting. */
  idle(): Promise<void> {
    if (this.#isIdle) return Promise.resolve()
    this.#idle ??= Promise.withResolvers<void>()
    return this.#idle.promise
  }

  get #isIdle(): boolean {
    return this.#activeCount === 0 && this.#waitingCount === 0
  }

  /** Starts waiting tasks in the free slots. */
  dispatch(): void {
    while (!this.#isPaused && !this.#isYielding && this.#activeCount < this.#concurrency && this.#ready.nextReady !== undefined) {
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
    const queue = this.#takeReady()
    if (queue === undefined) return false
    const task = queue.tasks.shift() as Task
    this.#waitingCount--
    this.#activeCount++
    void task().then(() => this.#done(queue))
    return true
  }

  #addReady(queue: KeyQueue): void {
    this.#lastReady.nextReady = queue
    this.#lastReady = queue
  }

  #takeReady(): KeyQueue | undefined {
    let previous = this.#ready
    while (previous.nextReady?.tasks[0]?.mayStart?.() === false) previous = previous.nextReady
    const queue = previous.nextReady
    if (queue === undefined) return undefined
    previous.nextReady = queue.nextReady
    queue.nextReady = undefined
    if (queue === this.#lastReady) this.#lastReady = previous
    return queue
  }

  #done(queue: KeyQueue): void {
    this.#activeCount--
    if (queue.tasks.length > 0) this.#addReady(queue)
    else this.#tasksByKey.delete(queue.key)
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
