/** Serves the workers of workflows: leases runs to them, and takes their appends. */
import type { ChangeJournalsResponse, JournalChange, RunEvent } from '../../../protocol/gen/tidemark/v1/journals.ts'
import { JournalSelection } from '../../../protocol/gen/tidemark/v1/journals.ts'
import type {
  AppendToRunsRequest,
  LeasedRun,
  LeaseRunsRequest,
  LeaseRunsResponse,
  RunAppend,
} from '../../../protocol/gen/tidemark/v1/workflows.ts'
import { parseJobId } from '../../../protocol/jobs/job-ids.ts'
import { JOURNALS_PER_REQUEST_MAX, sizeOfEntry } from '../../../protocol/journals/entries.ts'
import { checkName, NAME_BYTES_MAX, nameOfRun, RUN_BYTES_MAX } from '../../../protocol/workflows/runs.ts'
import { authorize } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { groupConfigOf } from '../../groups/group-config.ts'
import { atCoordinator, changeEach, checkReadQuota, firstOf, select } from '../../journals/journal-requests.ts'
import { checkCount, checkRange, invalidRequest } from '../../limits/request-checks.ts'
import { describePermissions } from '../../queues/operations/job-status.ts'
import type { Sent } from '../../records/method.ts'
import { LONG_POLL_GRACE_MS } from '../../records/router.ts'
import { append, checkAppend, checkRoom, leaseOf } from '../appends.ts'
import { acquit, SUSPECT_EXPIRIES, setLease } from '../decisions.ts'
import type { Run } from '../run.ts'
import { hasStagedStep, openTransaction, stage } from '../staging.ts'
import type { RunShard } from '../workflows.ts'
import { type WorkflowCall, type WorkflowDeps, workflowCall } from './workflow-call.ts'

const LEASE_MIN_MS = 1000
const LEASE_MAX_MS = 12 * 3_600_000
const WAIT_MAX_MS = 10_000
const LISTED_MAX = 1000

/** A lease comes with this many of the run's last records, which is all that a new run, or one that the worker has cached, needs. */
const TAIL_RECORDS = 3
const TAIL_BYTES = 128 * 1024

const RUNNING_STEPS_MAX = 10

const NO_EVENTS: ReadonlyMap<number, RunEvent> = new Map()

interface Taken {
  readonly shard: RunShard
  readonly run: LeasedRun
  readonly tail: readonly number[]
}

export async function leaseRuns(
  context: RequestContext,
  broker: WorkflowDeps,
  request: LeaseRunsRequest,
): Promise<Sent<LeaseRunsResponse>> {
  const call = await workflowCall(context, broker, request.workflow, 'work')
  if (request.nodeId < 0) return { runs: [], leaders: call.store.leaders, waitedMs: 0, hasMore: false }
  checkRange('lease', request.lease, 1, Number.MAX_SAFE_INTEGER)
  checkRange('lease_ms', request.leaseMs, LEASE_MIN_MS, LEASE_MAX_MS)
  checkRange('version', request.version, 1, 2 ** 32)
  checkCount('runs', request.maxRuns, JOURNALS_PER_REQUEST_MAX)
  checkCount('events or retired leases', Math.max(request.events.length, request.retired.length), LISTED_MAX)
  for (const event of request.events) checkName(event, 'the name of an event', 'INVALID_REQUEST')
  const options = { permissions: call.permissions, timeoutMs: request.maxWaitMs + 2 * LONG_POLL_GRACE_MS, local: () => poll(call, request) }
  return broker.router.callNode(context, request.nodeId, 'Workflows/LeaseRuns', request, options)
}

async function poll(call: WorkflowCall, request: LeaseRunsRequest): Promise<LeaseRunsResponse> {
  const { context, broker, store, owner } = call
  const { workflows, view, runtime } = broker
  const startedMs = runtime.clock.monotonic()
  const untilMs = startedMs + Math.min(request.maxWaitMs, WAIT_MAX_MS)
  const leaders = store.leaders.join()
  workflows.workers.heard(owner.topicId, request.version, request.events)
  workflows.workers.retire(request.retired)
  if (request.maxRuns > 0) checkReadQuota(call)
  for (;;) {
    broker.checkServing()
    authorize(context.access, call.permissions)
    if (view.image.topics.get(owner.name)?.topicId !== owner.topicId)
      throw invalidRequest(`topic ${owner.name} was deleted`, 'UNKNOWN_TOPIC')
    release(call, request.retired)
    const isAbandoned = context.signal.aborted || workflows.workers.isRetired(request.lease)
    const isOpen = !isAbandoned && broker.isUpToDate() && !groupConfigOf(view.image, owner.name).paused
    const waitedMs = Math.floor(runtime.clock.monotonic() - startedMs)
    const { leases, hasMore } = isOpen ? take(call, request) : { leases: [], hasMore: false }
    if (leases.length > 0) return { runs: await withTails(call, request, leases), leaders: store.leaders, waitedMs, hasMore }
    if (isAbandoned || runtime.clock.monotonic() >= untilMs || store.leaders.join() !== leaders)
      return { runs: [], leaders: store.leaders, waitedMs, hasMore }
    await store.waiters.wait([owner.topicId], untilMs, context.signal)
  }
}

/** Leases the oldest runs of all shards. */
function take({ broker, store, owner }: WorkflowCall, { version, lease, leaseMs, maxRuns }: LeaseRunsRequest) {
  const leases: Promise<Taken>[] = []
  let heads = broker.workflows.shardsOf(owner.topicId).map((own) => ({ ...own, run: own.runs.next(version) }))
  for (;;) {
    heads = heads.filter(({ run }) => run !== undefined)
    if (heads.length === 0 || leases.length === maxRuns) return { leases, hasMore: heads.length > 0 }
    const oldest = heads.reduce((a, b) => ((b.run as Run).changedMs < (a.run as Run).changedMs ? b : a))
    const { shard } = oldest
    const leased = store.change(shard, (oldest.run as Run).key, (run, draft) => {
      setLease(run, draft, { lease, leaseMs, version })
      const { id, startPosition, length, offsets, base } = run
      const tail = offsets.slice(Math.max(startPosition, length - TAIL_RECORDS) - base)
      return () => ({ shard, tail, run: { id, startPosition, length, records: [], isSuspect: run.expiries >= SUSPECT_EXPIRIES } })
    })
    leases.push(leased)
    // The shard is skipped if it cannot write.
    oldest.run = oldest.run?.lease === undefined ? undefined : oldest.runs.next(version)
  }
}

async function withTails(call: WorkflowCall, { lease }: LeaseRunsRequest, leases: readonly Promise<Taken>[]): Promise<LeasedRun[]> {
  const results = await Promise.allSettled(leases)
  const taken = results.flatMap((result) => (result.status === 'fulfilled' ? [result.value] : []))
  if (taken.length === 0) throw (results[0] as PromiseRejectedResult).reason
  for (const [shard, own] of Map.groupBy(taken, (one) => one.shard)) {
    const offsets = own.flatMap(({ tail }) => tail)
    // The worker reads what is missing, and gets the error then.
    const records = await call.store.read(shard, offsets, TAIL_BYTES).catch(() => undefined)
    for (const { run, tail } of own)
      run.records = tail.flatMap((offset) => records?.get(offset) ?? []).map((record) => select(record, JournalSelection.UNSPECIFIED))
  }
  if (call.context.signal.aborted || call.broker.workflows.workers.isRetired(lease)) release(call, [lease])
  return taken.map(({ run }) => run)
}

/** Ends the leases that their worker has never received. */
function release({ broker, store, owner }: WorkflowCall, retired: readonly number[]): void {
  if (retired.length === 0) return
  for (const { shard } of broker.workflows.shardsOf(owner.topicId))
    for (const run of shard.busy)
      if (run.lease !== undefined && retired.includes(run.lease.token) && run.topicId === owner.topicId && !hasStagedStep(run))
        store.maintain(shard, run.key, (_, draft) => setLease(run, draft))
}

export async function appendToRuns(
  context: RequestContext,
  broker: WorkflowDeps,
  request: AppendToRunsRequest,
): Promise<Sent<ChangeJournalsResponse>> {
  const { appends } = request
  const call = await workflowCall(context, broker, request.workflow, 'work')
  const local = (): Promise<ChangeJournalsResponse> => changeEach(call.store, appends, (one) => appendOne(call, one))
  return atCoordinator(call, firstOf(appends, 'appends').id, ['Workflows/AppendToRuns', request], local)
}

async function appendOne(call: WorkflowCall, request: RunAppend): Promise<Partial<JournalChange>> {
  const { context, broker, store, owner, workflow } = call
  const { workflows } = broker
  const { id, lease: token, sequence, entries, transaction, action } = request
  const name = nameOfRun(workflow, id)
  const { shard, key } = store.locate(owner, id)
  if (token === 0 || sequence === 0) return touch(call, shard, key, request)
  checkAppend(request, name)
  // The node copies the result of a job into the journal.
  for (const { entry } of entries)
    if (entry?.$case === 'wait' && entry.value.job !== undefined)
      authorize(context.access, describePermissions(parseJobId(entry.value.job)))
  const before = shard.entities.get(key)
  if (before !== undefined && hasStagedStep(before)) await workflows.staging.settle(shard, key, transaction)
  const carried = action?.$case === 'continue' ? new Map<number, RunEvent>() : undefined
  if (carried !== undefined)
    while (before?.events.some(({ position }) => !carried.has(position))) await readEvents(call, shard, before, carried)
  const appended = store.change(shard, key, (run, draft) => {
    if (hasStagedStep(run) && run.staged?.get(transaction?.producerId ?? -1)?.lease !== token) throw openTransaction()
    if (action?.$case === 'release' && entries.length === 0 && run.lease?.token !== token) {
      acquit(run, draft)
      return () => ({ isReleased: true })
    }
    const lease = leaseOf(run, request, name)
    workflows.extend(lease)
    lease.runningSteps = runningStepsOf(request)
    if (transaction === undefined) append(run, draft, request, name, carried ?? NO_EVENTS)
    else if (sequence > lease.sequence) {
      checkRoom(run, entries, name)
      stage(run, draft, transaction, { lease: token, sequence, entries })
    }
    broker.quotas.count(
      'producer_byte_rate',
      context,
      entries.reduce((sum, entry) => sum + sizeOfEntry(entry), 0),
    )
    return () => ({ sequence: run.lease?.sequence ?? sequence, isReleased: run.lease === undefined })
  })
  workflows.endDueWaits(shard, key)
  const length = shard.entities.get(key)?.length ?? 0
  return { ...(await appended), length }
}

/** Extends a lease, or wakes a run. */
function touch(
  { broker, store, workflow }: WorkflowCall,
  shard: RunShard,
  key: string,
  request: RunAppend,
): Promise<Partial<JournalChange>> {
  return store.change(shard, key, (run, draft) => {
    if (request.lease !== 0) {
      const lease = leaseOf(run, request, nameOfRun(workflow, request.id))
      broker.workflows.extend(lease)
      lease.runningSteps = runningStepsOf(request)
    } else if (run.exists && run.state === 'suspended') setLease(run, draft)
    return () => ({ length: run.length })
  })
}

function runningStepsOf({ runningSteps }: RunAppend): string[] {
  return runningSteps.slice(0, RUNNING_STEPS_MAX).map((step) => step.slice(0, NAME_BYTES_MAX))
}

/** Adds some of the run's unconsumed events to `events`. */
async function readEvents({ store }: WorkflowCall, shard: RunShard, run: Run, events: Map<number, RunEvent>): Promise<void> {
  const offsets = run.events.filter(({ position }) => !events.has(position)).map(({ position }) => run.offsetAt(position))
  await shard.committed(run.key)
  const records = await store.read(shard, offsets, RUN_BYTES_MAX)
  const found = [...records.values()].flatMap(({ position, entries: [first] }) =>
    first?.entry?.$case === 'event' ? [[position, first.entry.value] as const] : [],
  )
  if (found.length === 0) throw invalidRequest('the run has an event that is not in its journal', 'INTERNAL')
  for (const [position, event] of found) events.set(position, event)
}
