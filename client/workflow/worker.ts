/** Implements a workflow's `work`: leases runs, keeps their leases, and continues their executions. */
import { LRUCache } from 'lru-cache'
import { TidemarkError } from '../../protocol/errors.ts'
import { waitAtMost } from '../../protocol/retry.ts'
import { checkName, checkValueSize, nameOfRun } from '../../protocol/workflows/runs.ts'
import type { Timer } from '../../runtime/runtime.ts'
import { BlockDetector } from '../block-detector.ts'
import type { CallLimits } from '../journals/journal-calls.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import type { Queue, QueueSession } from '../queue/queue.ts'
import { Reject } from '../queue/reject.ts'
import { type WorkSettings, workSettings } from '../queue/settings.ts'
import type { Job } from '../queue/types.ts'
import { summaryOf } from '../reason.ts'
import type { Workflow } from './definition.ts'
import { Execution, type WorkerParts } from './execution.ts'
import type { HeldRun } from './held-run.ts'
import { LeasePolls } from './lease-polls.ts'
import type { Messages } from './messages.ts'
import { identityOf } from './replay.ts'
import type { WorkflowWorkOptions } from './types.ts'

/** The callbacks through which a workflow uses the `Tidemark` client that created it. */
export interface WorkflowHost {
  readonly opened: (session: QueueSession) => void
  readonly isClosing: () => boolean
  /** Opens the queue whose topic and group have this name. */
  readonly queue: (name: string) => Queue<Buffer, Buffer>
}

const KNOWN: KnownOptions<WorkflowWorkOptions> = {
  concurrency: true,
  retry: true,
  timeout: true,
  lease: true,
  closeTimeout: true,
  onError: true,
  signal: true,
}

/** The suspended executions that a worker keeps, by the size of their journals. Each counts as at least `CACHED_BYTES_MIN`. */
const CACHE_BYTES = 128 * 1024 * 1024
const CACHED_BYTES_MIN = 32 * 1024

/** A run for which no slot becomes free within this time is released to other workers. */
const START_TIMEOUT_MS = 100

/** How long a run waits for the response that has suspended it, which its next lease can overtake. It then replays its journal. */
const SUSPENSION_WAIT_MS = 100

/** The interval at which leases are extended. It also bounds the delay of a cancellation. */
const EXTEND_MS = 1000

/** How long a stopping worker waits for aborted steps, and then for its last requests. */
const LAST_WAIT_MS = 2000

const RECORD_CONCURRENCY = 100

const FATAL_CODES = ['UNAUTHENTICATED', 'TOPIC_AUTHORIZATION_FAILED', 'GROUP_AUTHORIZATION_FAILED', 'UNKNOWN_TOPIC', 'UPGRADE_REQUIRED']

export async function runWorker(
  messages: Messages,
  host: WorkflowHost,
  run: WorkerParts['run'],
  options: WorkflowWorkOptions,
): Promise<void> {
  checkKnown(options, KNOWN, 'work')
  if (host.isClosing()) return
  const worker = new WorkflowWorker(messages, host, run, options)
  const stop = (): void => void worker.close()
  host.opened(worker)
  if (options.signal?.aborted) stop()
  options.signal?.addEventListener('abort', stop, { once: true })
  try {
    await worker.run()
  } finally {
    options.signal?.removeEventListener('abort', stop)
  }
}

class WorkflowWorker implements QueueSession {
  readonly #parts: WorkerParts
  readonly #host: WorkflowHost
  readonly #settings: WorkSettings
  readonly #onError: WorkflowWorkOptions['onError']
  readonly #polls: LeasePolls
  readonly #blocks: BlockDetector
  readonly #ended = Promise.withResolvers<void>()
  readonly #stopped = new AbortController()
  readonly #cache = new LRUCache<string, Execution>({ maxSize: CACHE_BYTES, dispose: (execution) => (execution.onIdleChange = () => {}) })
  /** The runs that have no slot yet. Suspects, which may be crashing their workers, wait until they can run alone. */
  #queued: HeldRun[] = []
  readonly #suspects: HeldRun[] = []
  readonly #active = new Map<HeldRun, Execution | undefined>()
  /** The ends of the active leases, by run. */
  readonly #leaseEnds = new Map<string, Promise<void>>()
  /** The work that a stopping worker waits for. */
  readonly #pending = new Set<Promise<void>>()
  #startTimer: Timer | undefined
  #checks: Timer | undefined
  #failure: { readonly error: unknown } | undefined
  #closing: Promise<void> | undefined

  constructor(messages: Messages, host: WorkflowHost, run: WorkerParts['run'], { onError, ...options }: WorkflowWorkOptions) {
    const settings = workSettings(options)
    const { leaseMs } = settings
    const { retry, timeout } = options
    this.#host = host
    this.#settings = settings
    this.#onError = onError
    this.#blocks = new BlockDetector(messages.calls.client.runtime.clock, this.#checkMs)
    this.#parts = {
      ...{ messages, run, leaseMs, policy: settings, options: { ...(retry && { retry }), ...(timeout !== undefined && { timeout }) } },
      isStopping: () => this.#stopped.signal.aborted,
      checkLease: (held) => this.#checkLease(held),
      report: (error, id, step) => this.#report(error, id, step),
    }
    this.#polls = new LeasePolls(messages.calls, messages.definition as Workflow, leaseMs, {
      capacity: () => (this.#isIsolating ? 0 : settings.concurrency - this.#active.size - this.#queued.length),
      onRun: (held) => {
        ;(held.leased.isSuspect ? this.#suspects : this.#queued).push(held)
        this.#dispatch()
      },
      onFatalError: (error) => this.#fail(error),
    })
  }

  get ended(): Promise<void> {
    return this.#ended.promise
  }

  async run(): Promise<void> {
    try {
      await this.#polls.start()
      this.#stopped.signal.throwIfAborted()
      this.#checks = this.#runtime.timers.every(this.#checkMs, () => this.#checkLeases())
      this.#track(this.#startRecordRuns())
    } catch (error) {
      if (this.#closing === undefined) this.#fail(error)
    }
    await this.ended
    if (this.#failure !== undefined) throw this.#failure.error
  }

  close(): Promise<void> {
    return (this.#closing ??= this.#end())
  }

  get #runtime() {
    return this.#parts.messages.calls.client.runtime
  }

  get #checkMs(): number {
    return Math.min(EXTEND_MS / 2, this.#settings.leaseMs / 10)
  }

  get #isIsolating(): boolean {
    return this.#suspects.length > 0 || this.#active.keys().next().value?.leased.isSuspect === true
  }

  async #end(): Promise<void> {
    const { timers } = this.#runtime
    const closed = new TidemarkError('CLOSED', 'the worker was stopped before the step finished')
    this.#stopped.abort()
    const polled = this.#polls.stop()
    for (const held of [...this.#queued.splice(0), ...this.#suspects.splice(0)]) this.#release(held)
    for (const execution of this.#active.values()) execution?.notify()
    await waitAtMost(timers, this.#settings.closeTimeoutMs, Promise.all(this.#pending))
    for (const execution of this.#active.values()) execution?.abortSteps(closed)
    await waitAtMost(timers, LAST_WAIT_MS, Promise.all([polled, ...this.#pending]))
    // A step that ignores its signal keeps its run until the lease expires.
    for (const held of this.#active.keys()) held.lose(closed)
    this.#checks?.cancel()
    this.#startTimer?.cancel()
    this.#cache.clear()
    this.#ended.resolve()
  }

  #fail(error: unknown): void {
    this.#failure ??= { error }
    void this.close()
  }

  #track(work: Promise<unknown>): void {
    const tracked = work.catch((error: unknown) => this.#fail(error)).then(() => void this.#pending.delete(tracked))
    this.#pending.add(tracked)
  }

  #dispatch(): void {
    const [suspect] = this.#active.size === 0 ? this.#suspects.splice(0, 1) : []
    if (suspect !== undefined) this.#track(this.#continue(suspect))
    const room = this.#isIsolating ? 0 : this.#settings.concurrency - this.#active.size
    for (const held of this.#queued.splice(0, room)) this.#track(this.#continue(held))
    if (this.#queued.length > 0)
      this.#startTimer ??= this.#runtime.timers.after(START_TIMEOUT_MS, () => {
        this.#startTimer = undefined
        for (const held of this.#queued.splice(0)) this.#release(held)
      })
    else {
      this.#startTimer?.cancel()
      this.#startTimer = undefined
    }
    this.#polls.schedule()
  }

  /** If the request fails, the lease expires instead. */
  #release(held: HeldRun): void {
    this.#polls.released(held.id)
    this.#track(this.#sendRelease(held, {}))
  }

  /** Never rejects. */
  #sendRelease({ id, token: lease }: HeldRun, limits: CallLimits): Promise<unknown> {
    return this.#parts.messages.calls.append({ id, lease, sequence: 1, action: { $case: 'release', value: true } }, limits).catch(() => {})
  }

  /** Tells the node that a suspect has not harmed this worker, although its lease is lost. An outage must not make it fail. */
  #acquit(held: HeldRun): void {
    const { leaseMs } = this.#settings
    if (this.#blocks.recentBlockMs(leaseMs) >= leaseMs / 2) return
    void this.#sendRelease(held, { signal: this.#stopped.signal, timeoutMs: Number.POSITIVE_INFINITY })
  }

  async #continue(held: HeldRun): Promise<void> {
    const { id } = held
    const [previous, ended] = [this.#leaseEnds.get(id), Promise.withResolvers<void>()]
    this.#leaseEnds.set(id, ended.promise)
    this.#active.set(held, undefined)
    try {
      if (previous !== undefined) await waitAtMost(this.#runtime.timers, SUSPENSION_WAIT_MS, previous)
      if (held.leased.isSuspect) await held.append({ action: { $case: 'alone', value: true } })
      const execution = await this.#executionOf(held)
      this.#active.set(held, execution)
      if (await execution.activate(held)) this.#keep(id, execution)
    } catch (caught) {
      const error = held.signal.aborted ? (held.signal.reason as TidemarkError) : TidemarkError.from(caught)
      if (FATAL_CODES.includes(error.code)) this.#fail(error)
      // The lease has ended if a response to the last request was lost.
      else if (!held.isEnding || error.code !== 'INVALID_RECORD_STATE') this.#report(error, id)
      if (held.leased.isSuspect && error.code === 'INVALID_RECORD_STATE') this.#acquit(held)
    }
    if (this.#leaseEnds.get(id) === ended.promise) this.#leaseEnds.delete(id)
    ended.resolve()
    this.#active.delete(held)
    this.#dispatch()
  }

  /** The cached execution, if the journal continues the one that it knows, and otherwise a new one. */
  async #executionOf(held: HeldRun): Promise<Execution> {
    const { id, startPosition, length } = held.leased
    const cached = this.#cache.get(id)
    this.#cache.delete(id)
    if (cached?.replay.startPosition === startPosition && cached.replay.position <= length) {
      const { replay } = cached
      const [last, ...later] = await Array.fromAsync(held.records(replay.position - 1))
      const isInterrupted = later.some(
        ({ lease, entries }) => (lease !== 0 && cached.hasUnwritten) || entries.at(-1)?.entry?.$case === 'ended',
      )
      if (last !== undefined && identityOf(last) === replay.identity && !isInterrupted) {
        for (const record of later) replay.read(record, held.token)
        return cached
      }
    }
    let execution: Execution | undefined
    for await (const record of held.records(startPosition))
      if (execution === undefined) execution = new Execution(this.#parts, id, record)
      else execution.replay.read(record, held.token)
    return execution as Execution
  }

  #keep(id: string, execution: Execution): void {
    const { calls } = this.#parts.messages
    const wake = (): void => {
      execution.onIdleChange = () => {}
      calls.append({ id }, { signal: this.#stopped.signal, timeoutMs: Number.POSITIVE_INFINITY }).catch(() => {})
    }
    execution.onIdleChange = wake
    if (execution.hasWork) wake()
    this.#cache.set(id, execution, { size: CACHED_BYTES_MIN + 2 * execution.replay.bytes })
  }

  #checkLeases(): void {
    const { leaseMs } = this.#settings
    const nowMs = this.#runtime.clock.monotonic()
    this.#blocks.tick(leaseMs)
    for (const held of [...this.#active.keys(), ...this.#suspects]) {
      this.#checkLease(held)
      if (!held.signal.aborted && !held.isExtending && nowMs - held.extendedMs >= Math.min(EXTEND_MS / 2, leaseMs / 4)) void held.extend()
    }
    this.#polls.schedule()
  }

  #checkLease(held: HeldRun): void {
    const { leaseMs } = this.#settings
    if (held.signal.aborted || this.#runtime.clock.monotonic() - held.extendedMs < 0.9 * leaseMs) return
    const problem = `${nameOfRun(this.#parts.messages.calls.workflow, held.id)} is no longer leased to this worker: its lease expired`
    held.lose(new TidemarkError('INVALID_RECORD_STATE', problem + this.#blocks.explain(leaseMs, 'lease')))
  }

  /** Starts a run for each record in the workflow's topic. A record that cannot be an input becomes a dead letter. */
  #startRecordRuns(): Promise<void> {
    const { messages } = this.#parts
    const start = async (job: Job<Buffer, Buffer>, { signal }: { readonly signal: AbortSignal }): Promise<void> => {
      const [id, input] = [job.customId ?? `record-${job.partition}-${job.offset}`, job.value ?? undefined]
      const subject = `the input of ${nameOfRun(messages.calls.workflow, id)}`
      try {
        checkValueSize(input, subject)
        await messages.input.decode(input, subject)
        checkName(id, 'the id of a run', 'USAGE')
      } catch (cause) {
        throw TidemarkError.from(cause).retriable ? cause : new Reject(TidemarkError.from(cause).message, { cause })
      }
      const message = { id, start: messages.started(input), events: [], transaction: undefined, checksEvents: false }
      await messages.calls.startRecord(message, { signal, timeoutMs: Number.POSITIVE_INFINITY })
    }
    const onError = (error: unknown, { partition, offset }: Job<Buffer, Buffer>): void =>
      this.#report(error, `record-${partition}-${offset}`)
    return this.#host.queue(messages.calls.topic).work(start, { concurrency: RECORD_CONCURRENCY, signal: this.#stopped.signal, onError })
  }

  #report(error: unknown, id: string, step?: string): void {
    const { client, workflow } = this.#parts.messages.calls
    try {
      if (this.#onError !== undefined) return this.#onError(error, { id, step })
      const code = TidemarkError.is(error) && error.code === 'INVALID_RECORD_STATE' ? 'TIDEMARK_LEASE_LOST' : 'TIDEMARK_JOB_FAILED'
      client.warnings.warn(code, `workflow ${workflow}`, `run ${id}${step === undefined ? '' : `, step ${step}`}: ${summaryOf(error)}`)
    } catch (thrown) {
      this.#fail(thrown)
    }
  }
}
