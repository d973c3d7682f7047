/** Waits for the dependencies of a coordinator's blocked jobs, with the long polls that clients use to wait for results. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { orderOfJob, parseJobId, partitionOfId } from '../../../protocol/jobs/job-ids.ts'
import { sleep } from '../../../protocol/retry.ts'
import { SharedPolls } from '../../../protocol/jobs/shared-polls.ts'
import type { Runtime, Timer } from '../../../runtime/runtime.ts'
import { hasEnded, type JobStatus } from '../status/job-status.ts'
import type { JobResolver } from '../status/job-resolver.ts'

const MAX_WAIT_MS = 10_000
const RETRY_MS = 250

/** A poll is repeated after 1 ms for this many jobs, so that a long list is not sent again for each job that finishes. */
const JOBS_PER_PAUSE_MS = 10

export interface DependencyListener {
  /** Called after each poll: with the dependency's status if the response has it, or with the error. */
  polled(id: string, result: JobStatus | TidemarkError | undefined): void
}

interface Wait {
  readonly id: string
  readonly order: number
  readonly listeners: Set<DependencyListener>
  /** Set once the job was reported as unknown. It resumes the polls. */
  doubt?: Timer | undefined
}

export class DependencyWaits {
  readonly #runtime: Pick<Runtime, 'timers'>
  readonly #resolver: JobResolver
  readonly #failoverMs: number
  readonly #waits = new Map<string, Wait>()
  readonly #polls = new Map<string, SharedPolls<Wait>>()
  #isClosed = false

  constructor(runtime: Pick<Runtime, 'timers'>, resolver: JobResolver, failoverMs: number) {
    this.#runtime = runtime
    this.#resolver = resolver
    this.#failoverMs = failoverMs
  }

  get ids(): string[] {
    return [...this.#waits.keys()]
  }

  add(id: string, listener: DependencyListener): void {
    if (this.#isClosed || this.#waits.get(id)?.listeners.add(listener) !== undefined) return
    const wait = { id, order: orderOfJob(parseJobId(id)), listeners: new Set([listener]) }
    this.#waits.set(id, wait)
    this.#pollsOf(id).add(wait)
  }

  remove(id: string, listener: DependencyListener): void {
    const wait = this.#waits.get(id)
    if (wait?.listeners.delete(listener) === true && wait.listeners.size === 0) this.#end(wait)
  }

  close(): void {
    this.#isClosed = true
    for (const wait of this.#waits.values()) this.#end(wait)
  }

  #end(wait: Wait): void {
    wait.doubt?.cancel()
    this.#waits.delete(wait.id)
    this.#polls.get(partitionOfId(wait.id))?.remove(wait)
  }

  #pollsOf(id: string): SharedPolls<Wait> {
    const key = partitionOfId(id)
    const onIdle = (): unknown => this.#polls.get(key) === polls && this.#polls.delete(key)
    const polls: SharedPolls<Wait> =
      this.#polls.get(key) ?? new SharedPolls(this.#runtime.timers, (waits, signal) => this.#poll(waits, signal), onIdle)
    this.#polls.set(key, polls)
    return polls
  }

  async #poll(waits: readonly Wait[], signal: AbortSignal): Promise<(wait: Wait) => void> {
    const result = await this.#resolver
      .describeIds(
        waits.map(({ id }) => id),
        MAX_WAIT_MS,
        signal,
      )
      .catch((error: unknown) => TidemarkError.from(error))
    const error = TidemarkError.is(result) ? result : undefined
    const statuses = TidemarkError.is(result) ? [] : result
    const pauseMs = error ? RETRY_MS : Math.floor((waits.length - statuses.filter(hasEnded).length) / JOBS_PER_PAUSE_MS)
    if (pauseMs > 0) await sleep(pauseMs, this.#runtime.timers, signal).catch(() => {})
    const byId = new Map(statuses.map((status) => [status.id, status]))
    return (wait) => {
      const status = byId.get(wait.id)
      if (status?.state === 'unknown' && wait.doubt === undefined) {
        // A deposed leader or coordinator does not have the newest jobs, so repeat the request when any failover is complete.
        this.#pollsOf(wait.id).remove(wait)
        wait.doubt = this.#runtime.timers.after(this.#failoverMs, () => this.#pollsOf(wait.id).add(wait))
        return
      }
      wait.doubt = undefined
      for (const listener of wait.listeners) listener.polled(wait.id, error ?? status)
    }
  }
}
