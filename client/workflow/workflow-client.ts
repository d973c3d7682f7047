/** Starts, signals, inspects and runs the runs of one workflow. */
import { TidemarkError } from '../../protocol/errors.ts'
import { JournalSelection, type RunEnded } from '../../protocol/gen/tidemark/v1/journals.ts'
import type { RunMessage, RunStatus as StatusMessage } from '../../protocol/gen/tidemark/v1/workflows.ts'
import { followRun } from '../../protocol/journals/output.ts'
import { type Duration, formatDuration, parseDuration } from '../../protocol/text/units.ts'
import { checkName, missingRunResult, nameOfRun } from '../../protocol/workflows/runs.ts'
import { detailsOfRun, readHistory, type RunStep, type RunSummary, summaryOfRun } from '../../protocol/workflows/views.ts'
import { linkAbort } from '../../runtime/abort.ts'
import { change } from '../admin/changes.ts'
import { argumentError, checkFunction, checkSelection, checkSignal, isObject } from '../arguments.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkOutputOptions, itemOf, type OutputItem, type OutputOptions } from '../journals/output-items.ts'
import { withJson } from '../json-form.ts'
import { checkCall, checkKnown } from '../known-options.ts'
import type { CodecOption, ReadBy, WrittenBy } from '../topic.ts'
import { type EventCodecs, JSON_CODEC, type Workflow, workflow } from './definition.ts'
import { MESSAGES, Messages } from './messages.ts'
import { type RunCalls, runCallsOf } from './run-calls.ts'
import type { ListRunsOptions, RunStatus, SignalOptions, StartOptions, WorkflowFunction, WorkflowWorkOptions } from './types.ts'
import type { WorkflowHost } from './worker.ts'

interface Abortable {
  /** Ends the call with `CANCELLED`. */
  readonly signal?: AbortSignal | undefined
}

const PAGE_RUNS = 500

/** The runs of one workflow, created by the connection's `workflow` method. */
export class WorkflowClient<Input extends CodecOption, Result extends CodecOption, Events extends EventCodecs> {
  /** The workflow. */
  readonly definition: Workflow<Input, Result, Events>
  readonly #client: ClusterClient
  readonly #host: WorkflowHost
  readonly #calls: RunCalls
  readonly #messages: Messages

  /** @internal */
  constructor(client: ClusterClient, given: Workflow<Input, Result, Events> | string, host: WorkflowHost) {
    if (typeof given !== 'string' && !isObject(given?.events))
      throw argumentError('the workflow', given, 'a name, or the result of workflow()')
    this.definition = typeof given === 'string' ? workflow<Input, Result, Events>(given) : given
    this.#client = client
    this.#host = host
    this.#calls = runCallsOf(client, this.definition.name)
    this.#messages = new Messages(this.#calls, typeof given === 'string' ? undefined : (given as Workflow))
    MESSAGES.set(this, this.#messages)
  }

  /**
   * Calls `run` for each run until `signal` aborts or the connection closes. Resolves once its steps have finished and its runs are
   * released. Rejects only with errors that a retry cannot fix, such as a missing permission.
   */
  async work(run: WorkflowFunction<Input, Result, Events>, options: WorkflowWorkOptions = {}): Promise<void> {
    checkFunction(run, 'the first argument of work')
    if (this.#messages.definition === undefined) throw new TidemarkError('USAGE', 'work requires a workflow from workflow(), not a name')
    const { runWorker } = await import('./worker.ts')
    await this.#client.tracing.detached(() => runWorker(this.#messages, this.#host, run as never, options))
  }

  /** Starts a run, and resolves with its id once that is durable. */
  async start(input: WrittenBy<Input>, options: StartOptions & Abortable = {}): Promise<string> {
    checkKnown(options, { id: true, signal: true }, 'start')
    const { signal, ...own } = options
    return this.#send(this.#messages.start(input, own), signal)
  }

  /** Sends an event to a run, and resolves once that is durable. Rejects with `UNKNOWN_RUN` or `RUN_FINISHED`. */
  async signal<Event extends keyof Events & string>(
    id: string,
    event: Event,
    value: WrittenBy<Events[Event]>,
    options: SignalOptions<WrittenBy<Input>> & Abortable = {},
  ): Promise<void> {
    checkSignal(options, 'signal')
    const { signal, ...own } = options
    await this.#send(this.#messages.signal(id, event, value, own), signal)
  }

  /** Returns the state of a run, with what it waits for or its outcome. Rejects with `UNKNOWN_RUN`. */
  async status(id: string, options: Abortable = {}): Promise<RunStatus<ReadBy<Input>, ReadBy<Result>>> {
    const status = await this.#describe(id, options, 'status')
    const input = (await this.#messages.input.decode(status.input, `the input of ${this.#nameOf(id)}`)) as ReadBy<Input>
    return withJson({ ...detailsOfRun(status), input, result: await this.#resultOf(id, status.outcome) })
  }

  /** Returns the steps of a run since its last continuation, and the requests that it has received. A value that is not JSON is bytes. */
  async history(id: string, options: Abortable = {}): Promise<RunStep[]> {
    const steps = await readHistory(await this.#describe(id, options, 'history'), (from) => this.#calls.page(id, from, options))
    return steps.map(({ result, ...step }) => withJson(result === undefined ? step : { ...step, result: jsonOrBytes(result) }))
  }

  /** Waits until a run has finished, and resolves with its result. Rejects with `JOB_FAILED`, `JOB_CANCELLED` or `REQUEST_TIMED_OUT`. */
  async result(id: string, options: Abortable & { readonly timeout?: Duration | undefined } = {}): Promise<ReadBy<Result>> {
    checkKnown(options, { timeout: true, signal: true }, 'result')
    const name = this.#nameOf(id)
    const timeoutMs = options.timeout === undefined ? undefined : parseDuration(options.timeout, 'timeout')
    const linked = timeoutMs === undefined ? undefined : linkAbort(options.signal)
    const timer = linked && this.#client.runtime.timers.after(timeoutMs as number, linked.abort)
    let outcome: RunEnded | undefined
    try {
      while (outcome === undefined)
        ({ outcome } = await this.#calls.watch(id, undefined, JournalSelection.OUTCOME, linked?.signal ?? options.signal))
    } catch (error) {
      if (linked?.signal.aborted !== true || options.signal?.aborted) throw error
      throw new TidemarkError('REQUEST_TIMED_OUT', `${name} has not finished within ${formatDuration(timeoutMs as number)}`)
    } finally {
      timer?.cancel()
      linked?.release()
    }
    const error = missingRunResult(this.definition.name, id, outcome)
    if (error !== undefined) throw error
    return (await this.#resultOf(id, outcome)) as ReadBy<Result>
  }

  /** Yields what the run writes, as it is written, and then its outcome. Throws `RESULT_EXPIRED` if `from` is no longer stored. */
  async *output(id: string, options: OutputOptions = {}): AsyncGenerator<OutputItem<ReadBy<Result>>, void, undefined> {
    checkOutputOptions(options)
    this.#nameOf(id)
    for await (const events of followRun((from) => this.#calls.watch(id, from, JournalSelection.OUTPUT, options.signal), options.from))
      for (const event of events) {
        if (event.type !== 'end') yield itemOf(event)
        else {
          const { state, error } = event.outcome
          yield withJson({
            id: event.id,
            type: 'end',
            state,
            reason: error?.message ?? '',
            result: await this.#resultOf(id, event.outcome),
          })
        }
      }
  }

  /**
   * Cancels a run, whose completed steps are then undone. Resolves with false if it had finished in another way. For a run that has failed,
   * it gives up the retry.
   */
  cancel(id: string, options: Abortable = {}): Promise<boolean> {
    return this.#change('cancelRun', id, options)
  }

  /**
   * Resumes a failed run at the step that has failed, with all its attempts. For an unfinished run, it ends the backoffs. Resolves with false
   * if there is neither, and rejects with `JOB_FAILED` if the run was undone.
   */
  retry(id: string, options: Abortable = {}): Promise<boolean> {
    return this.#change('retryRun', id, options)
  }

  /** Yields the runs, newest first. A run whose state changes during the listing may be missed. */
  async *list(options: ListRunsOptions = {}): AsyncGenerator<RunSummary, void, undefined> {
    checkKnown(options, { state: true, signal: true }, 'list')
    const { state, signal } = options
    const states = typeof state === 'string' ? [state] : state
    checkSelection(states, 'state')
    let cursor = ''
    do {
      const request = { workflow: this.definition.name, states: [...(states ?? [])], cursor, limit: PAGE_RUNS }
      const page = await this.#client.call('listRuns', request, { signal })
      yield* page.runs.map(summaryOfRun)
      cursor = page.nextCursor
    } while (cursor !== '')
  }

  /** The connection waits for the message before it closes. */
  #send(message: Promise<RunMessage>, signal: AbortSignal | undefined): Promise<string> {
    const sent = message.then((built) => this.#calls.send(built, { signal }).then(() => built.id))
    const ended = sent.then(ignore, ignore)
    this.#host.opened({ ended, close: () => ended })
    return sent
  }

  /** The request names the state that it is based on, so that repeating it cannot affect a later failure. */
  async #change(call: 'cancelRun' | 'retryRun', id: string, options: Abortable): Promise<boolean> {
    const { length, canRetry } = await this.#describe(id, options, call.replace('Run', ''))
    const { applied } = await change(this.#client, call, { workflow: this.definition.name, id, length, keepsUndo: false }, options)
    return applied || (call === 'retryRun' && canRetry)
  }

  #describe(id: string, options: Abortable, call: string): Promise<StatusMessage> {
    checkCall(options, call)
    this.#nameOf(id)
    const control = { signal: options.signal, nodeId: this.#calls.coordinators.nodeOf(id), isRepeatable: true }
    return this.#client.call('describeRun', { workflow: this.definition.name, id }, control)
  }

  #resultOf(id: string, outcome: RunEnded | undefined): Promise<ReadBy<Result> | undefined> {
    return this.#messages.result.decode(outcome?.result, `the result of ${this.#nameOf(id)}`) as Promise<ReadBy<Result> | undefined>
  }

  /** Throws `USAGE` for an invalid id. */
  #nameOf(id: string): string {
    return nameOfRun(this.definition.name, checkName(id, 'the id of a run', 'USAGE'))
  }
}

function ignore(): void {}

function jsonOrBytes(bytes: Buffer): unknown {
  try {
    return JSON_CODEC.decode(bytes)
  } catch {
    return bytes
  }
}
