/**
 * Queue operations for clients that do not know the partition leaders: leases jobs from whichever partition has some, and routes
 * settlements to the leader of their partition.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { WorkerPolicy } from '../../../protocol/jobs/queue-policy.ts'
import { authorize, NODE_ACCESS } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { ReadLease } from '../../limits/read-memory.ts'
import { ResponseShare } from '../../limits/response-memory.ts'
import type { NodeServices } from '../../membership/services.ts'
import type { Router } from '../../records/router.ts'
import { type Caller, LONG_POLL_GRACE_MS } from '../../records/router.ts'
import type { DeliveredJob, JobResponse } from '../leader/job-request.ts'
import type { Settlement } from '../state/round.ts'
import { JobSearch, type JobSource, memoryOfJobs, type ReceivedJob } from './job-search.ts'
import type { QueueOperationDeps } from './queues.ts'
import { countsEveryExpiry, type PartitionWorkRequest, work, workPermissions } from './queues.ts'
import { decodeWorkResponse, encodeWorkRequest } from './work-codec.ts'

export type JobsDeps = { readonly router: Router } & Pick<NodeServices, 'catchUp' | 'readMemory' | 'responseMemory' | 'view'> &
  QueueOperationDeps

export type { ReceivedJob }

/**
 * Maximum duration of a long poll on another node. Such a poll is not cancelled when jobs are found elsewhere, because a job in its
 * discarded response would stay leased until the lease expires. Instead, any jobs that the poll returns late are released.
 */
const REMOTE_WAIT_MS = 2000

/** Identifies a worker and its queue. */
export interface Worker {
  readonly topic: string
  readonly group: string
  /** The unique id of the worker. */
  readonly worker: string
}

export interface ReceiveRequest {
  readonly max: number
  readonly leaseMs: number
  readonly attemptsMax: number
  readonly isOrdered: boolean
  readonly policy?: WorkerPolicy | undefined
  readonly fromEnd: boolean
  /** Ends the backoff of all delayed jobs. */
  readonly retryNow?: boolean
  /** True if the worker reports results. See `WorkerCall`. */
  readonly reportsResults?: boolean
  /** The partitions to lease jobs from. Defaults to all partitions. */
  readonly partitions?: readonly number[]
  /**
   * Set if the worker id serves only this request. If a leader's response is lost, that id is retired, which releases the jobs of the
   * response, and this function provides the next one.
   */
  readonly newWorkerId?: () => string
}

export interface SettleResult {
  /** Settlements that had no effect, because the worker no longer holds the lease. */
  readonly lost: readonly Settlement[]
  /** Settlements that had no effect yet, because the job is acknowledged in an open transaction. They are not in `lost`. */
  readonly blocked: readonly Settlement[]
  /** The entries of `lost` whose job was cancelled. */
  readonly cancelled: readonly Settlement[]
  /**
   * True if the settlements in `lost` may have been applied after all, by an earlier attempt whose response was lost. That attempt would
   * have ended their leases.
   */
  readonly isIndeterminate: boolean
}

export const NO_JOBS: ReceiveRequest = { max: 0, leaseMs: 0, attemptsMax: 0, isOrdered: false, fromEnd: false }

/** Leases at most `wanted.max` jobs, waiting up to `maxWaitMs` if there are none. Returns no jobs if the caller's signal aborts. */
export async function receiveJobs(
  context: RequestContext,
  broker: JobsDeps,
  worker: Worker,
  wanted: ReceiveRequest,
  maxWaitMs: number,
): Promise<readonly ReceivedJob[]> {
  const { signal } = context
  const { runtime, view } = broker
  const isWanted = (partition: number): boolean => wanted.partitions?.includes(partition) ?? true
  const all = await partitionsOf(context, broker, worker)
  const untilMs = runtime.clock.monotonic() + maxWaitMs
  const source = jobSource(context, broker, worker, wanted)
  const search = new JobSearch(runtime, source, wanted.max, countsEveryExpiry(view, worker))
  const end = (): void => search.end()
  signal.addEventListener('abort', end)
  if (signal.aborted) end()
  let unsubscribe: (() => void) | undefined
  try {
    const failed = await search.sweep(all.filter(isWanted))
    const polled = runtime.clock.monotonic() < untilMs ? all.filter(isWanted) : failed
    if (polled.length === 0) end()
    let knownCount = all.length
    const pollNewPartitions = (): void => {
      const count = view.image.topics.get(worker.topic)?.partitions.length ?? 0
      for (; knownCount < count && !search.isOver; knownCount++) if (isWanted(knownCount)) void search.poll(knownCount, untilMs)
    }
    if (!search.isOver) for (const partition of polled) void search.poll(partition, untilMs)
    pollNewPartitions()
    unsubscribe = view.subscribe(pollNewPartitions)
    const jobs = await search.result()
    if (!signal.aborted) return jobs
    await source.release(jobs)
    return []
  } finally {
    signal.removeEventListener('abort', end)
    unsubscribe?.()
  }
}

/**
 * Reserves read memory for received jobs while they are being sent to the worker. The jobs may have been read by another node, so this
 * node's budget may already be exhausted. In that case, releases the jobs and throws `BUSY`.
 */
export function reserveJobs(broker: JobsDeps, worker: Worker, jobs: readonly ReceivedJob[]): ReadLease {
  const { readMemory } = broker
  const lease = new ReadLease(readMemory)
  const bytes = memoryOfJobs(jobs)
  const isOverdrawn = !readMemory.makeRoom(0)
  lease.resize(bytes)
  if (!isOverdrawn || !lease.isCharged) return lease
  lease.resize(0)
  void releaseReceived(broker, worker, jobs)
  throw readMemory.budget.refuse(bytes)
}

/** Never rejects, because the leases expire if the release fails. The jobs of a partition are from one response, and share a worker id. */
async function releaseReceived(broker: JobsDeps, queue: Worker, jobs: readonly ReceivedJob[]): Promise<void> {
  const releases = Array.from(
    Map.groupBy(jobs, (job) => job.partition),
    ([partition, own]) => releaseJobs(broker, { ...queue, worker: (own[0] as ReceivedJob).worker }, partition, own),
  )
  await Promise.allSettled(releases)
}

function jobSource({ access, clientId }: Caller, broker: JobsDeps, first: Worker, wanted: ReceiveRequest): JobSource {
  const { clock } = broker.runtime
  /** The replacements of retired worker ids, by partition. */
  const renewed = new Map<number, Worker>()
  return {
    lease: async (partition, { max, untilMs, retry, signal }) => {
      let worker = renewed.get(partition) ?? first
      const onIndeterminate = (): void => {
        if (wanted.newWorkerId === undefined) return
        // A search makes no further request to a partition that has returned jobs, so none has been received.
        const retiring = {
          ...requestOf(worker, partition, NO_JOBS, 0),
          isLeaving: true,
          retirement: { received: [] },
        }
        routeWork({ access: NODE_ACCESS }, broker, retiring).catch(() => {})
        worker = { ...worker, worker: wanted.newWorkerId() }
        renewed.set(partition, worker)
      }
      let sentMs = 0
      const request = (): PartitionWorkRequest => {
        sentMs = clock.monotonic()
        return requestOf(worker, partition, { ...wanted, max }, Math.max(0, Math.ceil(untilMs - sentMs)))
      }
      const retryMs = retry ? Math.max(untilMs - clock.monotonic(), broker.router.failoverMs) : 0
      // A poll that stays parked on another node would take a permit from the workers that are still waiting.
      const leave = (): void =>
        void routeWork({ access: NODE_ACCESS }, broker, { ...requestOf(worker, partition, NO_JOBS, 0), isLeaving: true }).catch(() => {})
      if (untilMs > 0 && (wanted.policy?.concurrency ?? 0) > 0) signal.addEventListener('abort', leave)
      try {
        const response = await route({ access, clientId, signal }, broker, { ...worker, partition }, request, { retryMs, onIndeterminate })
        return { response, sentMs, worker: worker.worker }
      } finally {
        signal.removeEventListener('abort', leave)
      }
    },
    release: (jobs) => releaseReceived(broker, first, jobs),
  }
}

export async function settleJobs(
  context: RequestContext,
  broker: JobsDeps,
  worker: Worker,
  partition: number,
  settlements: readonly Settlement[],
): Promise<SettleResult> {
  await partitionsOf(context, broker, worker)
  let isIndeterminate = false
  const request = { ...requestOf(worker, partition, NO_JOBS, 0), settlements }
  const onIndeterminate = (): void => {
    isIndeterminate = true
  }
  const {
    lost,
    blocked = [],
    cancelled = [],
  } = await route(context, broker, request, () => request, {
    retryMs: broker.router.failoverMs,
    onIndeterminate,
  })
  return { lost: lost.filter((settlement) => !blocked.includes(settlement)), blocked, cancelled, isIndeterminate }
}

/** Ends the backoff of the delayed jobs in all partitions. */
export async function retryNow(context: RequestContext, broker: JobsDeps, worker: Worker): Promise<void> {
  const partitions = await partitionsOf(context, broker, worker)
  await Promise.all(
    partitions.map((partition) => routeWork(context, broker, requestOf(worker, partition, { ...NO_JOBS, retryNow: true }, 0))),
  )
}

/**
 * Creates the group's missing queues at the end of the log, so that the existing records are skipped. Existing queues keep their position.
 */
export async function beginAtEnd(context: RequestContext, broker: JobsDeps, worker: Worker): Promise<void> {
  const wanted = { ...NO_JOBS, max: 1, isOrdered: true, fromEnd: true }
  const requests = (await partitionsOf(context, broker, worker)).map(async (partition) => {
    // Send the request with the node's own identity, because a throttled caller's request would not reach the queue.
    const { jobs } = await routeWork({ access: NODE_ACCESS, signal: context.signal }, broker, requestOf(worker, partition, wanted, 0))
    await releaseJobs(broker, worker, partition, jobs)
  })
  await Promise.all(requests)
}

/** Authorizes the worker and returns the topic's partitions, starting at a random one so that none is favoured. */
async function partitionsOf({ access }: RequestContext, broker: JobsDeps, worker: Worker): Promise<readonly number[]> {
  const { topic } = worker
  broker.checkServing()
  authorize(access, workPermissions(worker))
  await broker.catchUp.ensureTopics([topic])
  const found = broker.view.image.topics.get(topic)
  if (found === undefined) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`)
  const count = found.partitions.length
  const first = Math.floor(broker.runtime.random.float() * count)
  return Array.from({ length: count }, (_, index) => (first + index) % count)
}

export function requestOf(worker: Worker, partition: number, wanted: ReceiveRequest, maxWaitMs: number): PartitionWorkRequest {
  const { max, leaseMs, attemptsMax, isOrdered, policy, fromEnd, retryNow = false, reportsResults = false } = wanted
  const order = { isOrdered, policy, fromEnd, retryNow, reportsResults }
  return { ...worker, partition, leaseMs, attemptsMax, ...order, maxJobs: max, maxBytes: 0, maxWaitMs, settlements: [] }
}

/**
 * Releases jobs that were not delivered to the worker, without counting an attempt. Uses the node's own permissions, because the caller's
 * may have been revoked.
 */
export async function releaseJobs(broker: JobsDeps, worker: Worker, partition: number, jobs: readonly DeliveredJob[]): Promise<void> {
  if (jobs.length === 0) return
  const settlements = jobs.map(({ attempt, record }) => ({ offset: record.offset, attempt, outcome: { kind: 'return' as const } }))
  await routeWork({ access: NODE_ACCESS }, broker, { ...requestOf(worker, partition, NO_JOBS, 0), settlements })
}

/** Sends one request to the leader of its partition, and retries it during a failover. */
export function routeWork(
  caller: Caller,
  broker: JobsDeps,
  request: PartitionWorkRequest,
  retryMs: number = broker.router.failoverMs,
): Promise<JobResponse> {
  return route(caller, broker, request, () => request, { retryMs })
}

/**
 * Sends a worker's request to the partition leader, which may be this node. `request` is called to build the request anew for each attempt.
 */
function route(
  caller: Caller,
  broker: JobsDeps,
  target: Pick<PartitionWorkRequest, 'group' | 'topic' | 'partition'>,
  request: () => PartitionWorkRequest,
  retries: { readonly retryMs: number; readonly onIndeterminate?: () => void },
): Promise<JobResponse> {
  return broker.router.toLeader(caller, target, {
    kind: 'idempotent',
    permissions: workPermissions(target),
    timeoutMs: REMOTE_WAIT_MS + LONG_POLL_GRACE_MS,
    ...retries,
    local: () => workLocally(caller, broker, request()),
    remote: async (node) => {
      const wanted = request()
      const message = encodeWorkRequest({ ...wanted, maxWaitMs: Math.min(wanted.maxWaitMs, REMOTE_WAIT_MS) })
      return decodeWorkResponse(wanted, await node.call('Queues/Work', message))
    },
  })
}

/** Runs a worker's request on this node. The caller's abort signal cancels the request only if it has no settlements. */
function workLocally(caller: Caller, broker: JobsDeps, request: PartitionWorkRequest): Promise<JobResponse> {
  const signal = request.settlements.length === 0 ? caller.signal : undefined
  return new Promise((resolve, reject) => {
    const memory = new ResponseShare(broker.responseMemory, broker.config.limits.fetchBytesMax)
    const pending = work(caller, broker, memory, request, (response) => {
      signal?.removeEventListener('abort', abort)
      if (TidemarkError.is(response)) reject(response)
      else {
        memory.release(response.bytes)
        resolve(response)
      }
    })
    function abort(): void {
      pending.cancel()
      resolve({ jobs: [], bytes: 0, lost: [], waitedMs: 0 })
    }
    if (signal?.aborted) abort()
    else signal?.addEventListener('abort', abort, { once: true })
  })
}
