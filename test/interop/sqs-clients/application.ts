/** A framework's producer and two workers, and the events that they have reported. */
import { writeFileSync } from 'node:fs'
import { Program } from '../kafka-clients/program.ts'
import { DELAY_MS } from './contract.ts'

const KINDS = ['plain', 'plain', 'delayed', 'plain', 'retried']
const PENDING_SENDS_MAX = 5
/** A failed receive usually ends a Celery worker. If it is noticed in a timer, the worker logs this and never receives again. */
const CELERY_STOPPED_RECEIVING = `Error in timer: AttributeError("'list' object has no attribute 'get'")`

export class Application {
  readonly #producer: Program
  readonly #workerCommand: readonly string[]
  /** All workers, including those that have ended. */
  readonly #history: Program[] = []
  /** The workers that should be running. */
  readonly #workers = new Set<Program>()
  /** When each task was passed to the producer. */
  readonly #submittedMs = new Map<string, number>()

  constructor(producerCommand: readonly string[], workerCommand: readonly string[]) {
    this.#producer = new Program(producerCommand, 'send')
    this.#workerCommand = workerCommand
    this.#startWorker()
    this.#startWorker()
  }

  get submitted(): string[] {
    return [...this.#submittedMs.keys()]
  }

  /** The tasks whose sending the framework confirmed. */
  get sent(): string[] {
    return tasksOf(this.#producer, 'sent')
  }

  get failed(): string[] {
    return tasksOf(this.#producer, 'failed')
  }

  /** Lists a task once for each time that it was completed. */
  get done(): string[] {
    return this.#history.flatMap((worker) => tasksOf(worker, 'done'))
  }

  /** The submitted tasks that are not done, except for those that the producer failed to send. */
  get unfinished(): string[] {
    const finished = new Set([...this.done, ...this.failed])
    return this.submitted.filter((task) => !finished.has(task))
  }

  get pendingSendCount(): number {
    return this.#submittedMs.size - this.#producer.lines.length
  }

  get stalledWorkers(): Program[] {
    return [...this.#workers].filter((worker) => tasksOf(worker, 'stalled').length > 0)
  }

  get brokenWorkers(): Program[] {
    return [...this.#workers].filter((worker) => worker.hasEnded || worker.errors.includes(CELERY_STOPPED_RECEIVING))
  }

  /** Whether every current worker has completed a task other than the first `count` that were submitted. */
  areAllWorkingSince(count: number): boolean {
    const recent = new Set(this.submitted.slice(count))
    return [...this.#workers].every((worker) => tasksOf(worker, 'done').some((task) => recent.has(task)))
  }

  /** Submits the next task of the mix, unless the producer is behind. */
  async feed(): Promise<void> {
    if (this.pendingSendCount < PENDING_SENDS_MAX) await this.submit(KINDS[this.#submittedMs.size % KINDS.length] as string)
  }

  submit(kind: string): Promise<void> {
    const task = `${kind}-${this.#submittedMs.size}`
    this.#submittedMs.set(task, performance.now())
    return this.#producer.write([task])
  }

  /** Kills a worker with SIGKILL, and starts another. */
  replace(worker: Program): void {
    worker.stop()
    this.#workers.delete(worker)
    this.#startWorker()
  }

  /** Throws if the producer has exited, or if a worker has run an unknown task, or a delayed task too early. */
  check(): void {
    if (this.#producer.hasEnded) throw new Error(`the producer exited:\n${errorsOf(this.#producer)}`)
    if (this.sent.length === 0 && this.failed.length > 0) throw new Error(`the first send failed:\n${errorsOf(this.#producer)}`)
    for (const task of this.done) {
      const submittedMs = this.#submittedMs.get(task)
      if (submittedMs === undefined) throw new Error(`a worker ran "${task}", which was never sent`)
      if (task.startsWith('delayed') && performance.now() < submittedMs + DELAY_MS) throw new Error(`${task} ran before its delay ended`)
    }
  }

  /** Kills all programs, and writes their logs to files whose paths start with `prefix`. */
  stop(prefix: string): void {
    for (const [at, program] of [this.#producer, ...this.#history].entries()) {
      program.stop()
      writeFileSync(`${prefix}-${at === 0 ? 'producer' : `worker-${at}`}.log`, program.errors)
    }
  }

  #startWorker(): void {
    const worker = new Program(this.#workerCommand, 'work')
    this.#history.push(worker)
    this.#workers.add(worker)
  }
}

/** The last lines of a program's standard error. */
export function errorsOf(program: Program): string {
  return program.errors.trimEnd().split('\n').slice(-10).join('\n')
}

function tasksOf(program: Program, event: string): string[] {
  return program.lines.filter((line) => line.startsWith(`${event} `)).map((line) => line.slice(event.length + 1))
}
