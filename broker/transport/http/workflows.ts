/** The requests about the runs of a workflow. Values are JSON, and are passed on as source text, so that their numbers are not rounded. */
import type { ChangeRunRequest } from '../../../protocol/gen/tidemark/v1/workflows.ts'
import { JournalSelection, type RunEnded, type RunEvent, type RunStarted } from '../../../protocol/gen/tidemark/v1/journals.ts'
import type { RunStatus } from '../../../protocol/gen/tidemark/v1/workflows.ts'
import { fromErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { followRun } from '../../../protocol/journals/output.ts'
import { compactJson, memberSources } from '../../../protocol/json/json-source.ts'
import { checkName, missingRunResult, RUN_STATES, VALUE_BYTES_MAX } from '../../../protocol/workflows/runs.ts'
import { detailsOfRun, readHistory, summaryOfRun } from '../../../protocol/workflows/views.ts'
import { audited } from '../../access/audit/audited.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Broker } from '../../broker.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { describeRun, listRuns, readRuns } from '../../workflows/operations/read-runs.ts'
import { cancelRun, RUN_CANCELLATION, RUN_RETRY, retryRun, sendToRuns } from '../../workflows/operations/send-to-runs.ts'
import { permissionsOf } from '../../workflows/operations/workflow-call.ts'
import { type Exchange, reply, replyJson } from './exchange.ts'
import { bodyOf, checkFields, parseBody } from './json-body.ts'
import { durationOf, isJsonText, isObject } from './json.ts'
import { runLongRequest, throwIfRevoked } from './long-request.ts'
import { FROM, LONG_WAIT_MS, nextPage, OUTPUT_STREAM, pageOf, streamOutput } from './output-stream.ts'
import { numberOf, queryOf, valuesOf } from './query.ts'
import type { BodyExchange } from './request-body.ts'
import { requestTraceOf } from './request-trace.ts'
import {
  count,
  DESCRIBE_JOB,
  described,
  flag,
  json,
  list,
  object,
  type Route,
  ref,
  TRACE_HEADERS,
  text,
  WORK,
  WRITE_TOPIC,
} from './route.ts'

const RUN = { id: described(text, 'The id of the run.') }
const VALUE = described({}, 'Any JSON value.')
const START = { id: described(text, 'If a run with this id exists, nothing changes. Default: a random id.'), input: VALUE }
const SIGNAL = {
  ...RUN,
  event: text,
  value: VALUE,
  dedupe: described(text, 'The run drops a later event with the same value, which makes the request safe to repeat.'),
  start: described(object({ input: VALUE }, []), 'Starts the run unless it exists.'),
}
const RESULT = { ...RUN, wait: described(text, 'How long to wait for the run to finish, such as 20s.') }
const OUTPUT = { ...RUN, from: FROM }
const LIST = {
  state: list({ type: 'string', enum: [...RUN_STATES] }),
  limit: described(count, '1 to 1,000. Default: 100.'),
  cursor: described(text, 'The next of the previous page.'),
}

/** A signal can have two values, and JSON may be formatted. */
const BODY_BYTES_MAX = 4 * VALUE_BYTES_MAX

const SEND = { method: 'POST', permissions: WRITE_TOPIC, headers: TRACE_HEADERS, response: json(object(RUN)) } as const
const READ = { method: 'GET', permissions: DESCRIBE_JOB, query: RUN } as const
const CHANGE = {
  ...({ method: 'POST', permissions: WORK, request: json(object(RUN)) } as const),
  response: json(object({ applied: flag('False if the state of the run does not allow the change.') })),
}

export const WORKFLOW_ROUTES: readonly Route[] = [
  {
    ...{ ...SEND, path: '/workflows/{workflow}/start', operationId: 'startRun', request: json(object(START, [])), handle: start },
    summary: 'Starts a run, and responds with its id when that is durable.',
  },
  {
    ...{ ...SEND, path: '/workflows/{workflow}/signal', operationId: 'signalRun', handle: signal },
    ...{ request: json(object(SIGNAL, ['id', 'event'])), summary: 'Sends an event to a run.' },
  },
  {
    ...{ ...READ, path: '/workflows/{workflow}/status', operationId: 'getRunStatus', response: json(ref('Run')), handle: status },
    summary: 'Returns the state of a run, with what it waits for or its outcome.',
  },
  {
    ...{ ...READ, path: '/workflows/{workflow}/history', operationId: 'getRunHistory', handle: history },
    ...{
      response: json(object({ steps: list(ref('RunStep')) })),
      summary: 'Returns the steps of a run, and the requests that it has received.',
    },
  },
  {
    ...{ ...READ, path: '/workflows/{workflow}/result', operationId: 'getRunResult', query: RESULT, handle: result },
    summary: 'Returns the result of a run as it is stored. Responds with 204 if it has none, and with 202 if the run has not finished.',
    response: { ...json({}), 'application/octet-stream': {} },
  },
  {
    ...{ ...READ, ...OUTPUT_STREAM, path: '/workflows/{workflow}/output', operationId: 'getRunOutput', query: OUTPUT, handle: output },
    summary: 'Streams what a run writes, and then its outcome.',
  },
  {
    ...{ ...READ, path: '/workflows/{workflow}/runs', operationId: 'listRuns', query: LIST, handle: runs },
    ...{ response: json(object({ runs: list(ref('Run')), next: text }, ['runs'])), summary: 'Lists runs, newest first.' },
  },
  {
    ...{
      ...CHANGE,
      path: '/workflows/{workflow}/cancel',
      operationId: 'cancelRun',
      handle: changeWith(audited(cancelRun, RUN_CANCELLATION)),
    },
    summary: 'Cancels a run, whose completed steps are then undone.',
  },
  {
    ...{ ...CHANGE, path: '/workflows/{workflow}/retry', operationId: 'retryRun', handle: changeWith(audited(retryRun, RUN_RETRY)) },
    summary: 'Resumes a failed run at the step that has failed, or ends the backoffs of an unfinished one.',
  },
]

async function start(exchange: BodyExchange, broker: Broker, context: RequestContext, workflow: string): Promise<void> {
  const { json: body, source } = await parseBody(exchange, Object.keys(START), BODY_BYTES_MAX)
  await send(exchange, broker, context, workflow, { id: idOf(body.id ?? randomId(broker)), start: startOf(exchange, source), events: [] })
}

async function signal(exchange: BodyExchange, broker: Broker, context: RequestContext, workflow: string): Promise<void> {
  const { json: body, source } = await parseBody(exchange, Object.keys(SIGNAL), BODY_BYTES_MAX)
  const given = body.start ?? undefined
  if (given !== undefined && !isObject(given)) throw invalidRequest('start must be an object, such as {"input": …}')
  checkFields(given ?? {}, ['input'])
  const [name, id] = [
    checkName(body.event, 'event', 'INVALID_REQUEST'),
    checkName(body.dedupe ?? randomId(broker), 'dedupe', 'INVALID_REQUEST'),
  ]
  const first = given && startOf(exchange, memberSources(source).get('start') as string)
  await send(exchange, broker, context, workflow, {
    id: idOf(body.id),
    start: first,
    events: [{ name, id, value: valueIn(source, 'value') }],
  })
}

async function send(
  exchange: Exchange,
  broker: Broker,
  context: RequestContext,
  workflow: string,
  message: { readonly id: string; readonly start: RunStarted | undefined; readonly events: RunEvent[] },
): Promise<void> {
  const messages = [{ ...message, transaction: undefined, checksEvents: true }]
  const [{ error } = {}] = (await sendToRuns(context, broker, { workflow, messages })).results
  if (error !== undefined) throw fromErrorDetail(error)
  replyJson(exchange, 200, { id: message.id })
}

function startOf({ request }: Exchange, source: string): RunStarted {
  const trace = Object.fromEntries(requestTraceOf(request).map(([name, value]) => [name, String(value)])) as Record<string, string>
  return { input: valueIn(source, 'input'), trace, version: 0, parent: undefined, startedMs: 0, generation: 0, eventIds: [] }
}

function valueIn(source: string, name: string): Buffer | undefined {
  const member = memberSources(source).get(name)
  return member === undefined ? undefined : Buffer.from(compactJson(member))
}

async function status(exchange: Exchange, broker: Broker, context: RequestContext, workflow: string): Promise<void> {
  const id = idOf(queryOf(exchange.request, RUN).id)
  replyStatus(exchange, 200, await describeRun(context, broker, { workflow, id }))
}

function replyStatus(exchange: Exchange, httpStatus: number, run: RunStatus): void {
  reply(exchange, httpStatus, 'application/json', `${withValues(detailsOfRun(run), { input: run.input, result: run.outcome?.result })}\n`)
}

async function history(exchange: Exchange, broker: Broker, context: RequestContext, workflow: string): Promise<void> {
  const id = idOf(queryOf(exchange.request, RUN).id)
  const steps = await readHistory(await describeRun(context, broker, { workflow, id }), (from) =>
    nextPage(broker.router, context, () => readRuns(context, broker, { workflow, cursors: [{ id, from, selection: 0 }], maxWaitMs: 0 })),
  )
  reply(
    exchange,
    200,
    'application/json',
    `{"steps":[${steps.map(({ result: value, ...step }) => withValues(step, { result: value })).join()}]}\n`,
  )
}

function result(exchange: Exchange, broker: Broker, context: RequestContext, workflow: string): Promise<void> {
  const query = queryOf(exchange.request, RESULT)
  const [id, maxWaitMs] = [idOf(query.id), durationOf(query.wait ?? 0, 'wait')]
  return runLongRequest(broker, context, permissionsOf(workflow, 'read'), async (caller) => {
    const page = await pageOf(broker.router, caller, () =>
      readRuns(caller, broker, { workflow, cursors: [{ id, selection: JournalSelection.OUTCOME }], maxWaitMs }),
    )
    throwIfRevoked(caller.signal)
    const run = page?.outcome === undefined ? await describeRun(caller, broker, { workflow, id }) : undefined
    const outcome = page?.outcome ?? run?.outcome
    if (outcome === undefined) return replyStatus(exchange, 202, run as RunStatus)
    const error = missingRunResult(workflow, id, outcome)
    if (error !== undefined) throw error
    exchange.response.setHeader('x-content-type-options', 'nosniff')
    if (outcome.result === undefined) exchange.response.writeHead(204, { 'cache-control': 'no-store' }).end()
    else reply(exchange, 200, isJsonText(outcome.result) ? 'application/json' : 'application/octet-stream', outcome.result)
  })
}

function output(exchange: Exchange, broker: Broker, context: RequestContext, workflow: string): Promise<void> {
  const query = queryOf(exchange.request, OUTPUT)
  const id = idOf(query.id)
  return runLongRequest(broker, context, permissionsOf(workflow, 'read'), (caller) => {
    const poll = (from: number | undefined) =>
      readRuns(caller, broker, { workflow, cursors: [{ id, from, selection: JournalSelection.OUTPUT }], maxWaitMs: LONG_WAIT_MS })
    return streamOutput<RunEnded>(exchange, query.from, caller.signal, {
      check: () => describeRun(caller, broker, { workflow, id }),
      follow: (last) => followRun((from) => nextPage(broker.router, caller, () => poll(from)), last),
      endOf: ({ state, error, result: value }) => withValues({ type: 'end', state, reason: error?.message }, { result: value }),
    })
  })
}

async function runs(exchange: Exchange, broker: Broker, context: RequestContext, workflow: string): Promise<void> {
  const { cursor = '', limit } = queryOf(exchange.request, LIST)
  const request = { workflow, cursor, states: valuesOf(exchange.request, 'state'), limit: numberOf(limit, 'limit', 1, 1000) ?? 0 }
  const page = await listRuns(context, broker, request)
  replyJson(exchange, 200, { runs: page.runs.map(summaryOfRun), next: page.nextCursor || undefined })
}

function changeWith(change: (context: RequestContext, broker: Broker, run: ChangeRunRequest) => Promise<object>): Route['handle'] {
  return async (exchange, broker, context, workflow) =>
    replyJson(exchange, 200, await change(context, broker, { workflow, id: idOf((await bodyOf(exchange, RUN)).id), keepsUndo: false }))
}

function idOf(id: unknown): string {
  return checkName(id, 'id', 'INVALID_REQUEST')
}

function randomId({ runtime }: Broker): string {
  return runtime.random.bytes(12).toString('hex')
}

/** The JSON of `fields` with more members. A value that is not JSON is in base64, under its name with `Base64`. */
function withValues(fields: object, values: Readonly<Record<string, Buffer | undefined>>): string {
  const members = Object.entries(values).map(([name, bytes]) => {
    if (bytes === undefined) return ''
    return isJsonText(bytes) ? `,"${name}":${compactJson(bytes.toString())}` : `,"${name}Base64":"${bytes.toString('base64')}"`
  })
  return `${JSON.stringify(fields).slice(0, -1)}${members.join('')}}`
}
