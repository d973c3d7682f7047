/** Describes, lists and reads runs. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { ReadJournalsResponse, RunName } from '../../../protocol/gen/tidemark/v1/journals.ts'
import type {
  DescribeWorkflowsRequest,
  DescribeWorkflowsResponse,
  ListRunsRequest,
  ListRunsResponse,
  ReadRunsRequest,
  RunStatus,
  WorkflowSummary,
} from '../../../protocol/gen/tidemark/v1/workflows.ts'
import { checkName, nameOfRun, RUN_STATES, topicOfWorkflow, workflowOfTopic } from '../../../protocol/workflows/runs.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { atCoordinator, firstOf, readJournals } from '../../journals/journal-requests.ts'
import { outcomeIn } from '../../journals/journal.ts'
import { checkRange, invalidRequest } from '../../limits/request-checks.ts'
import type { MethodName, RequestOf, ResponseOf, Sent } from '../../records/method.ts'
import { unknownRun } from '../decisions.ts'
import type { Run } from '../run.ts'
import { mergeSummaries, statusOf, summaryOf } from '../summaries.ts'
import type { RunShard } from '../workflows.ts'
import { type WorkflowCall, type WorkflowDeps, workflowCall } from './workflow-call.ts'

const PAGE_RUNS = 100
const PAGE_RUNS_MAX = 1000

type Place = Pick<RunStatus, 'startedMs' | 'id'>

export async function readRuns(
  context: RequestContext,
  broker: WorkflowDeps,
  request: ReadRunsRequest,
): Promise<Sent<ReadJournalsResponse>> {
  const { cursors, maxWaitMs } = request
  const call = await workflowCall(context, broker, request.workflow, 'read')
  const read = (): Promise<ReadJournalsResponse> => readJournals(call, cursors, maxWaitMs, (...run) => requireRun(call, ...run))
  return atCoordinator(call, firstOf(cursors, 'cursors').id, ['Workflows/ReadRuns', request], read, maxWaitMs)
}

/** Rejects unless the run exists, or a transaction that has committed starts it. */
async function requireRun({ broker, workflow }: WorkflowCall, shard: RunShard, key: string, id: string): Promise<void> {
  await broker.workflows.staging.settle(shard, key)
  await shard.committed(key)
  if (shard.entities.get(key)?.exists !== true) throw unknownRun(nameOfRun(workflow, id.slice(0, 300)))
}

export async function describeRun(context: RequestContext, broker: WorkflowDeps, request: RunName): Promise<RunStatus> {
  const { workflow, id } = request
  const call = await workflowCall(context, broker, workflow, 'read')
  const { store } = call
  const described = atCoordinator(
    call,
    checkName(id, 'the id of a run', 'INVALID_REQUEST'),
    ['Workflows/DescribeRun', request],
    async () => {
      const { shard, key } = store.locate(call.owner, id)
      await requireRun(call, shard, key, id)
      const { status, startOffset, endOffset } = await store.change(shard, key, (run) => () => {
        if (!run.exists) throw unknownRun(nameOfRun(workflow, id))
        return {
          status: statusOf(broker.workflows, run, PAGE_RUNS),
          startOffset: run.offsetAt(run.startPosition),
          endOffset: endOffsetOf(run),
        }
      })
      const start = (await store.recordAt(shard, startOffset)).entries[0]?.entry
      const outcome = endOffset === undefined ? undefined : outcomeIn(await store.recordAt(shard, endOffset))
      const { input, parent } = start?.$case === 'started' ? start.value : { input: undefined, parent: undefined }
      return { ...status, input, parent, outcome, reason: outcome?.error?.message ?? '' }
    },
  )
  return described as Promise<RunStatus>
}

function endOffsetOf(run: Run): number | undefined {
  return run.ended && run.offsetAt(run.ended.position)
}

export async function listRuns(context: RequestContext, broker: WorkflowDeps, request: ListRunsRequest): Promise<ListRunsResponse> {
  const call = await workflowCall(context, broker, request.workflow, 'read')
  const limit = request.limit || PAGE_RUNS
  checkRange('limit', limit, 1, PAGE_RUNS_MAX)
  const unknown = request.states.find((state) => !RUN_STATES.includes(state as never))
  if (unknown !== undefined) throw invalidRequest(`no state is named ${JSON.stringify(unknown.slice(0, 80))}; use ${RUN_STATES.join(', ')}`)
  const after = decodeCursor(request.cursor)
  const local = async (): Promise<ListRunsResponse> => ({ runs: await listLocal(call, request.states, after, limit + 1), nextCursor: '' })
  if (context.isForwarded) return local()
  const pages = await fromAllNodes(context, broker, 'Workflows/ListRuns', request, local)
  const runs = pages.flatMap((page) => page.runs as RunStatus[]).sort(newestFirst)
  const last = runs.length > limit ? runs[limit - 1] : undefined
  return {
    runs: runs.slice(0, limit),
    nextCursor: last === undefined ? '' : Buffer.from(`${last.startedMs} ${last.id}`).toString('base64url'),
  }
}

function decodeCursor(cursor: string): Place {
  if (cursor === '') return { startedMs: Number.POSITIVE_INFINITY, id: '' }
  const [, startedMs, id] = /^(\d{1,15}) (.+)$/s.exec(Buffer.from(cursor, 'base64url').toString()) ?? []
  if (id === undefined) throw invalidRequest('the cursor is not one that a listing of runs has returned')
  return { startedMs: Number(startedMs), id }
}

function newestFirst(a: Place, b: Place): number {
  return b.startedMs - a.startedMs || Number(a.id < b.id) - Number(a.id > b.id)
}

async function listLocal(
  { broker, store, owner }: WorkflowCall,
  states: readonly string[],
  after: Place,
  max: number,
): Promise<RunStatus[]> {
  const { workflows } = broker
  checkLoaded(broker)
  const found: { readonly shard: RunShard; readonly run: Run }[] = []
  for (const { shard, runs } of workflows.shardsOf(owner.topicId)) {
    const own: Run[] = []
    let left =
      states.length === 0 ? runs.count : RUN_STATES.reduce((sum, state) => sum + (states.includes(state) ? runs.counts[state] : 0), 0)
    for (const run of runs.all.newestFrom(after.startedMs)) {
      // Runs that started in the same millisecond are not in the order of their ids.
      if (left === 0 || (own.length >= max && run.startedMs !== own.at(-1)?.startedMs)) break
      if (states.length > 0 && !states.includes(run.state)) continue
      left--
      if (newestFirst(after, run) < 0) own.push(run)
    }
    found.push(...own.map((run) => ({ shard, run })))
  }
  const page = found.sort((a, b) => newestFirst(a.run, b.run)).slice(0, max)
  return Promise.all(
    page.map(async ({ shard, run }) => {
      const status = { ...statusOf(workflows, run, 3), pendingEvents: [] }
      const offset = run.state.endsWith('failed') ? endOffsetOf(run) : undefined
      await shard.committed(run.key)
      return offset === undefined ? status : { ...status, reason: outcomeIn(await store.recordAt(shard, offset))?.error?.message ?? '' }
    }),
  )
}

export async function describeWorkflows(
  context: RequestContext,
  broker: WorkflowDeps,
  request: DescribeWorkflowsRequest,
): Promise<Sent<DescribeWorkflowsResponse>> {
  const { access } = context
  const { view, workflows, catchUp } = broker
  const wanted = request.workflow === '' ? undefined : topicOfWorkflow(request.workflow)
  broker.checkServing()
  if (wanted !== undefined) access.check('describe', 'topic', wanted)
  if (wanted !== undefined) access.check('describe', 'group', wanted)
  if (!context.isForwarded) await catchUp.requireSync()
  const isShown = (name: string): boolean =>
    name === (wanted ?? name) &&
    workflowOfTopic(name) !== undefined &&
    access.allows('describe', 'topic', name) &&
    access.allows('describe', 'group', name)
  const local = (): DescribeWorkflowsResponse => {
    checkLoaded(broker)
    return { workflows: [...view.image.topics.values()].filter(({ name }) => isShown(name)).map((topic) => summaryOf(workflows, topic)) }
  }
  if (wanted !== undefined && !context.isForwarded && !view.image.topics.has(wanted))
    throw invalidRequest(`no workflow named ${request.workflow}`, 'UNKNOWN_TOPIC')
  const isLocal = context.isForwarded || workflows.runs.topic.metadata === undefined
  const parts = isLocal ? [local()] : await fromAllNodes(context, broker, 'Workflows/DescribeWorkflows', request, local)
  const byName = Map.groupBy(
    parts.flatMap((part) => part.workflows as WorkflowSummary[]),
    ({ name }) => name,
  )
  return { workflows: [...byName.keys()].sort().map((name) => (byName.get(name) as WorkflowSummary[]).reduce(mergeSummaries)) }
}

function checkLoaded({ workflows }: WorkflowDeps): void {
  if (workflows.runs.isLoading)
    throw new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS', 'this node is still loading its runs', { retryAfterMs: 100 })
}

/** Calls every coordinator. The responses are complete only if no leader has changed meanwhile, so the calls are repeated otherwise. */
function fromAllNodes<Name extends MethodName>(
  context: RequestContext,
  { router, catchUp, workflows: { runs } }: WorkflowDeps,
  name: Name,
  request: Sent<RequestOf<Name>>,
  local: () => Sent<ResponseOf<Name>> | Promise<Sent<ResponseOf<Name>>>,
): Promise<Sent<ResponseOf<Name>>[]> {
  const epochs = (): string | undefined => runs.topic.metadata?.partitions.map(({ leaderEpoch }) => leaderEpoch).join()
  return router.retry(context, router.failoverMs, async () => {
    const before = epochs()
    const responses = await Promise.all(
      router.leadersOf(runs.topic.name).map((nodeId) => router.callNode(context, nodeId, name, request, { local })),
    )
    await catchUp.requireSync()
    if (epochs() === before) return responses
    throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', `a leader of ${runs.topic.name} has changed while the runs were listed`)
  })
}
