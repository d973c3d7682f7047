/** The requests about one job, which is identified by its id, or by its group, partition and offset. */
import type { TidemarkError } from '../../../protocol/errors.ts'
import { isUtf8 } from 'node:buffer'
import { JournalSelection } from '../../../protocol/gen/tidemark/v1/journals.ts'
import { qualifiedId, queueRefOf } from '../../../protocol/jobs/custom-ids.ts'
import { parseJobId } from '../../../protocol/jobs/job-ids.ts'
import { followJob } from '../../../protocol/journals/output.ts'
import { readJobOutput } from '../../journals/operations/job-output.ts'
import { missingResultError, reasonWithCause } from '../../../protocol/jobs/job-states.ts'
import { isJson } from '../../../protocol/json/json-check.ts'
import { compactJson } from '../../../protocol/json/json-source.ts'
import { validateGroupId } from '../../../protocol/naming/names.ts'
import { audited } from '../../access/audit/audited.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Broker } from '../../broker.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { JOB_CANCELLATION, JOB_RETRY, JOB_RUN_NOW } from '../../queues/audit-changes.ts'
import { cancelJob, describeJobs, describePermissions } from '../../queues/operations/job-status.ts'
import { retryJob, runJobNow } from '../../queues/operations/rerun-job.ts'
import { type CancelJobRequest, selectionOf } from '../../queues/status/job-queries.ts'
import { isFinal, type JobStatus } from '../../queues/status/job-status.ts'
import { type Exchange, reply } from './exchange.ts'
import { durationOf, isJsonText } from './json.ts'
import { FROM, LONG_WAIT_MS, nextPage, OUTPUT_STREAM, streamOutput } from './output-stream.ts'
import { runLongRequest, throwIfRevoked } from './long-request.ts'
import { numberOf, queryOf } from './query.ts'
import { bodyOf } from './json-body.ts'
import type { BodyExchange } from './request-body.ts'
import { count, described, type Fields, flag, json, object, type Route, ref, text, DESCRIBE_JOB, WORK } from './route.ts'

const JOB = {
  id: described(text, 'The id that adding the job has returned, or your own id together with group.'),
  group: text,
  partition: count,
  offset: count,
}
const QUERY = { ...JOB, wait: described(text, 'How long to wait for the job to finish, such as 20s.') }
const OUTPUT_QUERY = { ...JOB, from: FROM }
const CANCEL_FIELDS = { ...JOB, freeDedupe: flag('Lets another job use its dedupe value.') }
const RETRY_FIELDS = {
  ...JOB,
  finishedAt: described(count, 'Retries only the failure with this time, which makes the request safe to repeat.'),
}

const STATUS = json(ref('JobStatus'))
const READ = { method: 'GET', permissions: DESCRIBE_JOB, query: QUERY } as const
const change = (fields: Fields) => ({ method: 'POST', permissions: WORK, request: json(object(fields, [])), response: STATUS }) as const

export const JOB_ROUTES: readonly Route[] = [
  {
    ...READ,
    path: '/queues/{topic}/status',
    operationId: 'getJobStatus',
    summary: 'Returns the state of a job, with its progress or its result.',
    response: STATUS,
    handle: status,
  },
  {
    ...READ,
    path: '/queues/{topic}/result',
    operationId: 'getJobResult',
    summary: 'Returns the result of a job as it is stored. Responds with 204 if it is empty, and with 202 if the job has not finished.',
    response: { ...json({}), 'application/octet-stream': {} },
    handle: result,
  },
  {
    ...{ ...READ, ...OUTPUT_STREAM, query: OUTPUT_QUERY },
    path: '/queues/{topic}/output',
    operationId: 'getJobOutput',
    summary: 'Streams what a job writes, and then its outcome.',
    handle: output,
  },
  {
    ...change(CANCEL_FIELDS),
    path: '/queues/{topic}/cancel',
    operationId: 'cancelJob',
    summary: 'Cancels a job unless it has finished, and returns its state.',
    handle: cancel,
  },
  {
    ...change(RETRY_FIELDS),
    path: '/queues/{topic}/retry-job',
    operationId: 'retryFailedJob',
    summary: 'Runs a failed job again under its id. The jobs that failed only because of it resume.',
    handle: retryFailed,
  },
  {
    ...change(JOB),
    path: '/queues/{topic}/run-now',
    operationId: 'runJobNow',
    summary: 'Ends the delay or the backoff of a job.',
    handle: runNow,
  },
]

function status(exchange: Exchange, broker: Broker, context: RequestContext, topic: string): Promise<void> {
  return withStatus(exchange, broker, context, topic, (job) => replyStatus(exchange, 200, job))
}

/** Responds with the result as it is stored, or with 202 and the job's status if the job has not finished. */
function result(exchange: Exchange, broker: Broker, context: RequestContext, topic: string): Promise<void> {
  return withStatus(exchange, broker, context, topic, (job, error) => {
    if (error !== undefined) throw error
    if (!isFinal(job)) return replyStatus(exchange, 202, job)
    exchange.response.setHeader('x-content-type-options', 'nosniff')
    if (job.result === null) exchange.response.writeHead(204, { 'cache-control': 'no-store' }).end()
    else reply(exchange, 200, isJsonText(job.result) ? 'application/json' : 'application/octet-stream', job.result)
  })
}

function output(exchange: Exchange, broker: Broker, context: RequestContext, topic: string): Promise<void> {
  const query = queryOf(exchange.request, OUTPUT_QUERY)
  const { id, offset, ...queue } = jobOf(topic, query)
  const name = id ?? { ...queue, offset }
  return runLongRequest(broker, context, describePermissions(queue), (caller) => {
    const describe = async (maxWaitMs = 0, signal = caller.signal) => {
      const request = { ...queue, ...selectionOf({ ...queue, id, offset }), maxWaitMs, finishedOnly: false }
      const [job] = (await describeJobs({ ...caller, signal }, broker, request)) as [JobStatus]
      if (job.state === 'unknown' || job.state === 'expired') throw missingResultError(name, job) as TidemarkError
      return { ...job, ...(job.duplicateOf ?? { partition: job.id === undefined ? queue.partition : parseJobId(job.id).partition }) }
    }
    const finished = async (signal: AbortSignal): ReturnType<typeof describe> => {
      for (;;) {
        const job = await describe(LONG_WAIT_MS, signal)
        signal.throwIfAborted()
        if (isFinal(job)) return job
      }
    }
    const read = (job: string, from: number, signal?: AbortSignal) => {
      const request = { ...queue, cursors: [{ id: job, from, selection: JournalSelection.OUTPUT }], maxWaitMs: signal ? LONG_WAIT_MS : 0 }
      const own = { ...caller, signal: signal ?? caller.signal }
      return nextPage(broker.router, own, () => readJobOutput(own, broker, request))
    }
    return streamOutput<JobStatus>(exchange, query.from, caller.signal, {
      check: describe,
      follow: (from) => followJob({ name, timers: exchange.timers, signal: caller.signal, status: describe, finished, read }, from),
      endOf: (job) => {
        const fields = JSON.stringify({ type: 'end', state: job.state, reason: reasonWithCause(job) || undefined })
        return job.result === null ? fields : `${fields.slice(0, -1)},${resultMember(job.result)}}`
      },
    })
  })
}

async function cancel(exchange: BodyExchange, broker: Broker, context: RequestContext, topic: string): Promise<void> {
  const { freeDedupe = false, ...fields } = await bodyOf(exchange, CANCEL_FIELDS)
  if (typeof freeDedupe !== 'boolean') throw invalidRequest('freeDedupe must be true or false')
  const request = { ...jobOf(topic, fields), freeDedupe }
  replyStatus(exchange, 200, await audited(cancelJob, JOB_CANCELLATION)(context, broker, request))
}

async function retryFailed(exchange: BodyExchange, broker: Broker, context: RequestContext, topic: string): Promise<void> {
  const { finishedAt, ...fields } = await bodyOf(exchange, RETRY_FIELDS)
  const failedMs = numberOf(finishedAt === undefined ? undefined : JSON.stringify(finishedAt), 'finishedAt', 0, Number.MAX_SAFE_INTEGER)
  const { job, applied } = await audited(retryJob, JOB_RETRY)(context, broker, { ...jobOf(topic, fields), failedMs })
  replyStatus(exchange, 200, job, applied)
}

async function runNow(exchange: BodyExchange, broker: Broker, context: RequestContext, topic: string): Promise<void> {
  const request = jobOf(topic, await bodyOf(exchange, JOB))
  const { job, applied } = await audited(runJobNow, JOB_RUN_NOW)(context, broker, request)
  replyStatus(exchange, 200, job, applied)
}

async function withStatus(
  exchange: Exchange,
  broker: Broker,
  context: RequestContext,
  topic: string,
  respond: (job: JobStatus, missingResult: Error | undefined) => void,
): Promise<void> {
  const query = queryOf(exchange.request, QUERY)
  const { id, offset, ...queue } = jobOf(topic, query)
  const selection = selectionOf({ ...queue, id, offset })
  const maxWaitMs = durationOf(query.wait ?? 0, 'wait')
  await runLongRequest(broker, context, describePermissions(queue), async (caller) => {
    const request = { ...queue, ...selection, maxWaitMs, finishedOnly: false, listsDependencies: true }
    const [job] = (await describeJobs(caller, broker, request)) as [JobStatus]
    throwIfRevoked(caller.signal)
    const error = missingResultError(id ?? { ...queue, offset }, job)
    if (error?.code === 'UNKNOWN_JOB') throw error
    respond(job, error)
  })
}

function jobOf(topic: string, fields: Partial<Record<keyof typeof JOB, unknown>>): CancelJobRequest {
  const { id, group } = fields
  if (id !== undefined) {
    const hasGroup = typeof group === 'string'
    if (hasGroup) validateGroupId(group)
    else if (typeof id === 'string' && !id.startsWith('j~'))
      throw invalidRequest(`${JSON.stringify(id)} is not a job id that add has returned; with your own id, also send group`)
    const qualified = hasGroup ? qualifiedId({ topic, group }, id) : id
    const job = queueRefOf(qualified)
    if ((group ?? job.group) !== job.group || (fields.partition ?? fields.offset) !== undefined)
      throw invalidRequest('send either id, or group, partition and offset')
    if (job.topic !== topic) throw invalidRequest(`the job belongs to topic ${job.topic}, but the path names ${topic}`)
    return { topic, group: job.group, partition: job.partition ?? 0, offset: 0, id: qualified as string }
  }
  const numberIn = (name: 'partition' | 'offset', max: number): number | undefined => {
    const given = fields[name]
    return numberOf(given === undefined || typeof given === 'string' ? given : JSON.stringify(given), name, 0, max)
  }
  const [partition, offset] = [numberIn('partition', 2 ** 31 - 1), numberIn('offset', Number.MAX_SAFE_INTEGER)]
  if (typeof group !== 'string' || partition === undefined || offset === undefined)
    throw invalidRequest("id, or else group, partition and offset are required: the response to writing the job's record has the last two")
  return { topic, group, partition, offset }
}

/** Progress and result are embedded as source text, so that their numbers are not rounded. */
function replyStatus(exchange: Exchange, httpStatus: number, job: JobStatus, applied?: boolean): void {
  const { state, attempts, progress, result, stack, finishedMs, warning, waitingFor } = job
  const duplicateOf = job.duplicateOf && { partition: job.duplicateOf.partition, offset: job.duplicateOf.offset }
  const errors = job.errors?.map(({ attempt, failedMs, reason }) => ({ attempt, failedAt: failedMs, reason }))
  const failure = { reason: reasonWithCause(job) || undefined, stack, causedBy: job.cause?.id, nextAttemptAt: job.nextAttemptMs, errors }
  const fields = { applied, state, attempts, ...failure, finishedAt: finishedMs || undefined, warning, waitingFor, duplicateOf }
  const members = [JSON.stringify(fields).slice(1, -1)]
  if (progress !== '') members.push(`"progress":${compactJson(progress)}`)
  if (result !== null) members.push(resultMember(result))
  reply(exchange, httpStatus, 'application/json', `{${members.join(',')}}\n`)
}

/** Like the value of a record: a JSON object or array is embedded, other text is a string, and binary data is base64. */
function resultMember(bytes: Buffer): string {
  if (!isUtf8(bytes)) return `"resultBase64":"${bytes.toString('base64')}"`
  const text = bytes.toString()
  return `"result":${/^\s*[[{]/.test(text) && isJson(bytes) ? compactJson(text) : JSON.stringify(text)}`
}
