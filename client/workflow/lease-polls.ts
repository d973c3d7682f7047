/**
 * Requests runs from each coordinator. A node that had no more runs gets a long poll, which reserves no slot. The free slots are divided
 * among the other nodes in turn, so that a backlog on one cannot starve the rest.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { LeaseRunsResponse } from '../../protocol/gen/tidemark/v1/workflows.ts'
import { STREAMED_WAIT_MS_MAX } from '../../protocol/grpc/call-stream.ts'
import { JOURNALS_PER_REQUEST_MAX } from '../../protocol/journals/entries.ts'
import { backoffMs, sleep, withRetries } from '../../protocol/retry.ts'
import { oneAttempt } from '../journals/journal-calls.ts'
import { newLeaseToken } from '../journals/output-items.ts'
import type { Workflow } from './definition.ts'
import { HeldRun } from './held-run.ts'
import type { RunCalls } from './run-calls.ts'

const LONG_WAIT_MS = 5000

/** A worker without free slots calls each node at this interval, so that it is not reported as missing. */
const PRESENCE_MS = 10_000

/** How long the lease of a failed poll is reported. Its runs may move to another node meanwhile. */
const RETIRED_MS = 15_000

export interface PollEvents {
  /** The number of further runs that the worker can take. */
  capacity(): number
  onRun(held: HeldRun): void
  onFatalError(error: TidemarkError): void
}

interface Source {
  readonly nodeId: number
  isPolled: boolean
  hasMore: boolean
  /** Monotonic: when it was last polled, and when it last had a run. */
  polledMs: number
  leasedMs: number
  failureCount: number
}

export class LeasePolls {
  readonly #calls: RunCalls
  readonly #workflow: Workflow
  readonly #leaseMs: number
  readonly #events: PollEvents
  readonly #stopped = new AbortController()
  /** The node that is next in turn comes first. */
  readonly #sources = new Map<number, Source>()
  /** The leases of the polls in flight. */
  readonly #open = new Set<number>()
  /** The leases of failed polls, with the time of the failure. */
  readonly #retired = new Map<number, number>()
  #reserved = 0
  #isScheduled = false

  constructor(calls: RunCalls, workflow: Workflow, leaseMs: number, events: PollEvents) {
    this.#calls = calls
    this.#workflow = workflow
    this.#leaseMs = leaseMs
    this.#events = events
  }

  /** Finds the coordinators, and creates the workflow's topic if necessary. It waits for the end of an outage. */
  async start(): Promise<void> {
    const { client, workflow } = this.#calls
    const shouldRetry = (error: TidemarkError): boolean => {
      client.warnings.warn('TIDEMARK_RETRYING', `workflow ${workflow}`, `the worker cannot start yet: ${error.message}`)
      return true
    }
    const find = (): Promise<unknown> => this.#calls.withTopic(() => this.#request(-1, 0, 0, 0))
    await withRetries(client.runtime, Number.POSITIVE_INFINITY, this.#stopped.signal, find, { shouldRetry })
    this.schedule()
  }

  schedule(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.#calls.client.runtime.timers.nextTurn(() => {
      this.#isScheduled = false
      if (!this.#stopped.signal.aborted) this.#pollAll()
    })
  }

  /** Notes that a run was given back to its coordinator. */
  released(id: string): void {
    const source = this.#sources.get(this.#calls.coordinators.nodeOf(id) ?? -1)
    if (source !== undefined) source.hasMore = true
  }

  /** Ends the polls, and releases the runs that they may have leased. Never rejects. */
  async stop(): Promise<void> {
    const nowMs = this.#calls.client.runtime.clock.monotonic()
    for (const lease of this.#open) this.#retired.set(lease, nowMs)
    this.#stopped.abort()
    if (this.#retired.size > 0) await Promise.allSettled(this.#sources.keys().map((nodeId) => this.#request(nodeId, 1, 0, 0, true)))
  }

  #pollAll(): void {
    const nowMs = this.#calls.client.runtime.clock.monotonic()
    const leaders = new Set(this.#calls.coordinators.leaders)
    for (const { nodeId, isPolled } of this.#sources.values()) if (!leaders.has(nodeId) && !isPolled) this.#sources.delete(nodeId)
    for (const nodeId of leaders)
      this.#sources.getOrInsert(nodeId, { nodeId, isPolled: false, hasMore: false, polledMs: nowMs, leasedMs: nowMs, failureCount: 0 })
    const free = [...this.#sources.values()].filter(({ isPolled }) => !isPolled)
    const capacity = Math.min(JOURNALS_PER_REQUEST_MAX, this.#events.capacity())
    let busyCount = free.filter(({ hasMore }) => hasMore).length
    for (const source of free) {
      const share = source.hasMore ? Math.ceil((capacity - this.#reserved) / busyCount--) : capacity
      if (share > 0 || nowMs - source.polledMs >= PRESENCE_MS) void this.#poll(source, Math.max(0, share))
    }
  }

  async #poll(source: Source, maxRuns: number): Promise<void> {
    const { clock, random, timers } = this.#calls.client.runtime
    const { nodeId, hasMore } = source
    const [lease, sentMs, reserved] = [newLeaseToken(random), clock.monotonic(), hasMore ? maxRuns : 0]
    // A short poll is much cheaper than a long one.
    const maxWaitMs = hasMore || maxRuns === 0 ? 0 : sentMs - source.leasedMs < STREAMED_WAIT_MS_MAX ? STREAMED_WAIT_MS_MAX : LONG_WAIT_MS
    Object.assign(source, { isPolled: true, polledMs: sentMs })
    this.#sources.delete(nodeId)
    this.#sources.set(nodeId, source)
    this.#reserved += reserved
    this.#open.add(lease)
    const response = await this.#request(nodeId, lease, maxRuns, maxWaitMs).catch(TidemarkError.from)
    this.#open.delete(lease)
    this.#reserved -= reserved
    if (this.#stopped.signal.aborted) return
    if (!TidemarkError.is(response) && nodeId >= 0) {
      const { runs, waitedMs } = response
      Object.assign(source, { hasMore: response.hasMore, failureCount: 0 }, runs.length > 0 && { leasedMs: clock.monotonic() })
      for (const run of runs) this.#events.onRun(new HeldRun(this.#calls, run, lease, sentMs + waitedMs))
    } else if (TidemarkError.is(response) && !response.retriable) return this.#events.onFatalError(response)
    else {
      if (nodeId >= 0) this.#retired.set(lease, clock.monotonic())
      source.hasMore = false
      this.schedule()
      await sleep(backoffMs(++source.failureCount, random), timers, this.#stopped.signal).catch(() => {})
      await this.#request(-1, 0, 0, 0).catch(() => {})
    }
    source.isPolled = false
    this.schedule()
  }

  async #request(nodeId: number, lease: number, maxRuns: number, maxWaitMs: number, isLast = false): Promise<LeaseRunsResponse> {
    const { client, coordinators } = this.#calls
    const { name: workflow, version, events } = this.#workflow
    for (const [old, failedMs] of this.#retired) if (client.runtime.clock.monotonic() - failedMs > RETIRED_MS) this.#retired.delete(old)
    const request = { workflow, nodeId, version, events: Object.keys(events), lease, leaseMs: this.#leaseMs, maxRuns, maxWaitMs }
    const control = oneAttempt(nodeId, maxWaitMs, isLast ? undefined : this.#stopped.signal)
    const response = await client.call('leaseRuns', { ...request, retired: [...this.#retired.keys()] }, control)
    coordinators.leaders = response.leaders
    return response
  }
}
