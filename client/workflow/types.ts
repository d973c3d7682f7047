/** The public types of workflows. */
import type { Duration } from '../../protocol/text/units.ts'
import type { RunState } from '../../protocol/workflows/runs.ts'
import type { RunDetails } from '../../protocol/workflows/views.ts'
import type { AddOptions, JobTarget } from '../queue/add-types.ts'
import type { RetryOptions } from '../queue/retry-options.ts'
import type { CodecOption, ReadBy, WrittenBy, WrittenTopic } from '../topic.ts'
import type { OutgoingRecord } from '../types.ts'
import type { EventCodecs, Workflow } from './definition.ts'

/** The type that a value has after it was stored as JSON. A `Date`, for example, is a string. */
export type Stored<T> = unknown extends T
  ? T
  : T extends { toJSON(): infer Json }
    ? Stored<Json>
    : T extends bigint
      ? bigint | number
      : T extends (...args: never[]) => unknown
        ? undefined
        : T extends object
          ? { [Key in keyof T]: Stored<T[Key]> }
          : T

/** What the function of a step or of its undo receives. */
export interface StepContext {
  /** The same for every attempt of this step in this run. Pass it to the services that the step calls, because it can run twice. */
  readonly idempotencyKey: string
  /** 1 for the first attempt. An attempt whose worker crashed is not counted. */
  readonly attempt: number
  /** Aborts when the run is cancelled, its lease is lost, or `timeout` or `closeTimeout` is exceeded. */
  readonly signal: AbortSignal
}

/** The options that steps and calls share. */
export interface UndoOptions<Result> {
  /** Reverses the completed step if the run fails or is cancelled. It is a step itself, with the same `retry` and `timeout`. */
  readonly undo?: (result: Result, context: StepContext) => unknown
}

/** The options of `run.step`. */
export interface StepOptions<Result> extends UndoOptions<Result> {
  /** The number of attempts, and the backoff between them. Default: those of the worker. */
  readonly retry?: RetryOptions
  /** Maximum run time of an attempt. The next attempt waits up to one `lease` for the function to return. Default: that of the worker. */
  readonly timeout?: Duration
}

/** The options of `run.waitFor`. */
export interface WaitOptions {
  /** The name of the step, which a run that waits for the same event twice needs. Default: the name of the event. */
  readonly name?: string
  /** How long to wait. Default: no limit. */
  readonly timeout?: Duration
}

/** The outcome of `run.waitFor`. */
export type WaitResult<Value> = { readonly timedOut: true } | { readonly timedOut: false; readonly value: Value }

/** The outcome of `run.race`. */
export type RaceResult<Branches> = {
  [Name in keyof Branches]: { readonly winner: Name; readonly value: Branches[Name] extends PromiseLike<infer Value> ? Value : never }
}[keyof Branches]

/** A `WorkflowClient`, as far as transactions and calls need its types. */
export interface WorkflowTarget<Input extends CodecOption, Result extends CodecOption, Events extends EventCodecs> {
  /** The workflow. */
  readonly definition: Workflow<Input, Result, Events>
}

/**
 * A run, as its function sees it. Each method that takes a name is a step, and no two steps of a run may have the same name. The function
 * is called again whenever another worker continues the run, and a recorded step then returns its recorded outcome.
 */
export interface Run<Input extends CodecOption = CodecOption, Events extends EventCodecs = EventCodecs> {
  /** The id of the run. */
  readonly id: string
  /** When the run was started, in milliseconds since 1970. */
  readonly startedAt: number
  /** Calls `work` until it succeeds, and records its result with `codec`. Rejects with `StepFailed` after the last attempt or a `Reject`. */
  step<Codec extends CodecOption>(
    name: string,
    work: (context: StepContext) => WrittenBy<Codec> | PromiseLike<WrittenBy<Codec>>,
    options: StepOptions<ReadBy<Codec>> & { readonly codec: Codec },
  ): Promise<ReadBy<Codec>>
  /** Like the other form, but records the result as JSON. */
  step<Result>(
    name: string,
    work: (context: StepContext) => Result | PromiseLike<Result>,
    options?: StepOptions<Stored<NoInfer<Result>>>,
  ): Promise<Stored<Result>>
  /** Waits for a duration, or until a date, for at most ten years. */
  sleep(name: string, time: Duration | Date): Promise<void>
  /** Consumes the oldest event with this name, which may have arrived earlier. */
  waitFor<Event extends keyof Events & string>(
    event: Event,
    options?: WaitOptions & { readonly timeout?: undefined },
  ): Promise<WaitResult<ReadBy<Events[Event]>> & { readonly timedOut: false }>
  /** Like the other form, but with a timeout. */
  waitFor<Event extends keyof Events & string>(event: Event, options: WaitOptions): Promise<WaitResult<ReadBy<Events[Event]>>>
  /** Records which branch settles first, and settles like it. A losing `waitFor` consumes no event, and must not be awaited later. */
  race<Branches extends Readonly<Record<string, PromiseLike<unknown>>>>(name: string, branches: Branches): Promise<RaceResult<Branches>>
  /** Starts a child run exactly once, and waits for its result. Rejects with `StepFailed` if it fails or is cancelled. */
  call<ChildInput extends CodecOption, Result extends CodecOption, ChildEvents extends EventCodecs>(
    name: string,
    workflow: WorkflowTarget<ChildInput, Result, ChildEvents>,
    input: WrittenBy<ChildInput>,
    options?: UndoOptions<ReadBy<Result>>,
  ): Promise<ReadBy<Result>>
  /** Like the other form, but adds a job to a queue. */
  call<K, V, Result>(
    name: string,
    queue: JobTarget<K, V> & { result(job: string): Promise<Result> },
    value: NoInfer<V> | null,
    options?: Omit<AddOptions<NoInfer<K>>, 'id' | 'signal'> & UndoOptions<NoInfer<Result>>,
  ): Promise<Result>
  /** Writes records exactly once, in one transaction with the step's checkpoint. */
  send<K, V>(
    name: string,
    topic: WrittenTopic<K, V>,
    records: OutgoingRecord<NoInfer<K>, NoInfer<V>> | readonly OutgoingRecord<NoInfer<K>, NoInfer<V>>[],
  ): Promise<void>
  /** Appends any JSON value of at most 64 KiB to the run's output. A replay does not repeat it. */
  write(chunk: unknown): void
  /** Calls the function again with a new input and an empty history. The run keeps its id and its unconsumed events. It never settles. */
  continueAs(input: WrittenBy<Input>, options?: { readonly version?: number }): Promise<never>
}

/** The function of a workflow. Throwing fails the run, and undoes its steps. */
export type WorkflowFunction<Input extends CodecOption, Result extends CodecOption, Events extends EventCodecs> = (
  input: ReadBy<Input>,
  run: Run<Input, Events>,
) => WrittenBy<Result> | PromiseLike<WrittenBy<Result>>

/** The options of a workflow's `work`. */
export interface WorkflowWorkOptions {
  /** Maximum number of runs whose functions are active. Suspended runs do not count. Default 1. */
  readonly concurrency?: number
  /** The number of attempts of each step, and the backoff between them. The defaults are those of a queue. */
  readonly retry?: RetryOptions
  /** Maximum run time of one attempt of a step. Default: no limit. */
  readonly timeout?: Duration
  /** The time until the runs of an unresponsive worker go to another: 1 s to 12 h. Default 30 s. */
  readonly lease?: Duration
  /** How long running steps may continue after the worker is stopped, before their signal aborts. Default 10 s. */
  readonly closeTimeout?: Duration
  /** Called when an attempt or a run fails, or a lease is lost. Default: a process warning. */
  readonly onError?: (error: unknown, run: { readonly id: string; readonly step?: string | undefined }) => void
  /** Stops the worker. */
  readonly signal?: AbortSignal
}

/** The options of `start`. */
export interface StartOptions {
  /** The id of the run, 1 to 256 bytes. If a run with this id exists, nothing changes. Default: a random one. */
  readonly id?: string | undefined
}

/** The options of `signal`. */
export interface SignalOptions<Input> {
  /** The run drops a later event with the same value. */
  readonly dedupe?: string | undefined
  /** Starts the run with this input, unless it exists. */
  readonly start?: { readonly input: Input } | undefined
}

/** The status of a run. */
export interface RunStatus<Input = unknown, Result = unknown> extends RunDetails {
  /** The input of the run, or of its last continuation. */
  readonly input: Input
  /** The result of a completed run. */
  readonly result: Result | undefined
}

/** The options of a workflow's `list`. */
export interface ListRunsOptions {
  /** Default: all states. */
  readonly state?: RunState | readonly RunState[] | undefined
  /** Stops the listing, with `CANCELLED`. */
  readonly signal?: AbortSignal | undefined
}
