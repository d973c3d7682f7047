/** The background tasks of this node that keep failing, for the health warning `BACKGROUND_TASK_FAILING` and its gauge. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/runtime.ts'
import { LastingError } from './lasting-error.ts'

const TASKS = [
  'shard-load',
  'transaction-markers',
  'queue-timeouts',
  'queue-filter',
  'job-resumption',
  'queue-dependencies',
  'workflow-runs',
  'job-output',
  'message-move',
  'exchange-queues',
  'exchange-dead-letters',
  'deduplication',
  'schema-validation',
  'audit',
  'retention',
  'compaction',
  'offset-expiry',
  'transaction-expiry',
  'file-removal',
] as const

export type Task = (typeof TASKS)[number]

/** The maximum number of subjects that are tracked for each task. */
export const SUBJECTS_MAX = 100

/** What a task works on, such as a partition. */
export interface TaskSubject {
  readonly name: string
  /** Identifies the subject within its task. Default: the name. */
  readonly key?: string
  /** The topic and the group that the name or the error may reveal. */
  readonly topic?: string | undefined
  readonly group?: string | undefined
  /** False once this node no longer runs the task for the subject, for example after a failover or a deletion. Default: true. */
  readonly isCurrent?: () => boolean
}

export interface TaskFailure {
  readonly task: Task
  readonly subject: TaskSubject
  readonly error: TidemarkError
}

interface Entry {
  readonly subject: TaskSubject
  readonly lasting: LastingError
  /** Evaluated only when an attempt fails. Otherwise one transient error of a task that runs rarely would outlast the grace period. */
  readonly blocking: TidemarkError | undefined
}

export class FailingTasks {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #graceMs: number
  readonly #entries = new Map<Task, Map<string, Entry>>()

  /** A retriable error is reported once attempts that are `graceMs` apart have failed without a success between them. */
  constructor(clock: Pick<Clock, 'monotonic'>, graceMs: number) {
    this.#clock = clock
    this.#graceMs = graceMs
  }

  /** The failures to report, in the order of `TASKS`. */
  list(): TaskFailure[] {
    return TASKS.flatMap((task) =>
      [...this.#current(task).values()].flatMap(({ subject, blocking: error }) => (error === undefined ? [] : [{ task, subject, error }])),
    )
  }

  failed(task: Task, subject: TaskSubject, error: unknown): void {
    const entries = this.#current(task)
    const key = subject.key ?? subject.name
    if (subject.isCurrent?.() === false || (entries.size >= SUBJECTS_MAX && !entries.has(key))) return
    const lasting = entries.get(key)?.lasting ?? new LastingError(this.#clock, this.#graceMs)
    lasting.failed(TidemarkError.from(error))
    this.#entries.set(task, entries.set(key, { subject, lasting, blocking: lasting.blocking }))
  }

  succeeded(task: Task, key: string): void {
    this.#entries.get(task)?.delete(key)
  }

  /** Drops the task's entries whose subject is no longer current, and returns the others. */
  #current(task: Task): Map<string, Entry> {
    const entries = this.#entries.get(task) ?? new Map<string, Entry>()
    for (const [key, { subject }] of entries) if (subject.isCurrent?.() === false) entries.delete(key)
    return entries
  }
}
