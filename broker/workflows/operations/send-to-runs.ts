/** Starts, signals, cancels and retries runs. */
import { isCopying, mirroredError } from '../../../controller/metadata/mirror-state.ts'
import type { ChangeJournalsResponse, JournalChange } from '../../../protocol/gen/tidemark/v1/journals.ts'
import type { ChangeRunRequest, ChangeRunResponse, RunMessage, SendToRunsRequest } from '../../../protocol/gen/tidemark/v1/workflows.ts'
import { entryOf, sizeOfEntry } from '../../../protocol/journals/entries.ts'
import { checkName, checkValueSize, nameOfRun, topicOfWorkflow } from '../../../protocol/workflows/runs.ts'
import { authorize } from '../../access/access.ts'
import type { ChangeDescriber } from '../../access/audit/audited.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { atCoordinator, changeEach, firstOf } from '../../journals/journal-requests.ts'
import { checkCount, invalidRequest } from '../../limits/request-checks.ts'
import type { Sent } from '../../records/method.ts'
import { cancel, checkMessage, deliver, retry, unknownRun } from '../decisions.ts'
import { RUN_BYTES } from '../run.ts'
import { stage } from '../staging.ts'
import { permissionsOf, type WorkflowCall, type WorkflowDeps, workflowCall } from './workflow-call.ts'

const TRACE_HEADERS_MAX = 16

export const RUN_CANCELLATION = runChange('cancel-run')
export const RUN_RETRY = runChange('retry-run')

export async function sendToRuns(
  context: RequestContext,
  broker: WorkflowDeps,
  request: SendToRunsRequest,
): Promise<Sent<ChangeJournalsResponse>> {
  return send(await workflowCall(context, broker, request.workflow, 'send'), 'Workflows/SendToRuns', request)
}

export async function startRecordRuns(
  context: RequestContext,
  broker: WorkflowDeps,
  request: SendToRunsRequest,
): Promise<Sent<ChangeJournalsResponse>> {
  const call = await workflowCall(context, broker, request.workflow, 'work')
  if (request.messages.some(({ events, transaction }) => events.length > 0 || transaction !== undefined))
    throw invalidRequest('the run of a record takes neither events nor a transaction')
  return send(call, 'Workflows/StartRecordRuns', request)
}

function send(call: WorkflowCall, method: 'Workflows/SendToRuns' | 'Workflows/StartRecordRuns', request: SendToRunsRequest) {
  const { context, broker, store, owner } = call
  if (isCopying(broker.view.image.topics.get(owner.name) ?? {})) throw mirroredError(owner.name)
  return atCoordinator(call, firstOf(request.messages, 'messages').id, [method, request], () => {
    const overQuota = broker.quotas.refusal(context)
    if (overQuota !== undefined) throw overQuota
    return changeEach(store, request.messages, (message) => sendOne(call, message))
  })
}

async function sendOne(call: WorkflowCall, message: RunMessage): Promise<Partial<JournalChange>> {
  const { context, broker, store, owner, workflow } = call
  const { workflows, stateMemory, quotas } = broker
  const { id, start, events, transaction } = message
  const name = nameOfRun(workflow, checkName(id, 'the id of a run', 'INVALID_REQUEST'))
  checkContent(call, message, name)
  const entries = [...(start === undefined ? [] : [entryOf('started', start)]), ...events.map((event) => entryOf('event', event))]
  const bytes = entries.reduce((sum, entry) => sum + sizeOfEntry(entry), 0)
  const { shard, key } = store.locate(owner, id)
  const settling = workflows.staging.settle(shard, key, transaction)
  if (settling !== undefined) await settling
  workflows.endDueWaits(shard, key)
  const sent = store.change(shard, key, (run, draft) => {
    checkMessage(run, message, name)
    if (!run.exists) stateMemory.checkNew(`start ${name}`, RUN_BYTES)
    else if (events.length > 0) stateMemory.checkNeeded(`signal ${name}`)
    quotas.count('producer_byte_rate', context, bytes)
    if (transaction === undefined) deliver(run, draft, message)
    else stage(run, draft, transaction, { lease: 0, sequence: 0, entries })
    return () => ({ length: run.length })
  })
  workflows.endDueWaits(shard, key)
  return sent
}

function checkContent({ context, broker, owner, workflow }: WorkflowCall, { start, events, checksEvents }: RunMessage, name: string): void {
  if (start === undefined && events.length === 0) throw invalidRequest(`the message to ${name} has neither a start nor an event`)
  checkValueSize(start?.input, `the input of ${name}`)
  checkCount('trace headers', Object.keys(start?.trace ?? {}).length, TRACE_HEADERS_MAX)
  if (start?.parent !== undefined) {
    // The parent gets the run's result.
    authorize(context.access, permissionsOf(workflow, 'read'))
    topicOfWorkflow(start.parent.workflow)
    for (const text of [start.parent.id, start.parent.step]) checkName(text, 'the id or step of a parent', 'INVALID_REQUEST')
  }
  const declared = checksEvents ? broker.workflows.workers.eventsOf(owner.topicId) : undefined
  for (const event of events) {
    checkName(event.name, 'the name of an event', 'INVALID_REQUEST')
    if (event.id !== '') checkName(event.id, 'the id of an event', 'INVALID_REQUEST')
    checkValueSize(event.value, `the event ${event.name} for ${name}`)
    if (declared?.includes(event.name) === false)
      throw invalidRequest(`${name} has no event ${event.name}; its workers declare ${declared.join(', ') || 'none'}`)
  }
}

export function cancelRun(context: RequestContext, broker: WorkflowDeps, request: ChangeRunRequest): Promise<ChangeRunResponse> {
  return changeRun(context, broker, request, 'Workflows/CancelRun')
}

export function retryRun(context: RequestContext, broker: WorkflowDeps, request: ChangeRunRequest): Promise<ChangeRunResponse> {
  return changeRun(context, broker, request, 'Workflows/RetryRun')
}

async function changeRun(
  context: RequestContext,
  broker: WorkflowDeps,
  request: ChangeRunRequest,
  method: 'Workflows/CancelRun' | 'Workflows/RetryRun',
): Promise<ChangeRunResponse> {
  const { workflow, id, length } = request
  const call = await workflowCall(context, broker, workflow, 'work')
  const name = nameOfRun(workflow, checkName(id, 'the id of a run', 'INVALID_REQUEST'))
  return atCoordinator(call, id, [method, request], async () => {
    const { shard, key } = call.store.locate(call.owner, id)
    await broker.workflows.staging.settle(shard, key)
    return call.store.change(shard, key, (run, draft) => {
      if (!run.exists) throw unknownRun(name)
      const applied = method === 'Workflows/CancelRun' ? cancel(run, draft, request.keepsUndo, length) : retry(run, draft, name, length)
      return () => ({ applied })
    })
  })
}

function runChange(action: string): ChangeDescriber<ChangeRunRequest, ChangeRunResponse> {
  return {
    requested: ({ workflow, id }) => ({ action, type: 'workflow', name: workflow, details: `run ${id.slice(0, 300)}` }),
    applied: (requested, { applied }) => (applied ? requested : undefined),
  }
}
