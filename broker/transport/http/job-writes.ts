/** `POST /queues/TOPIC/add`: adds one job or a list of jobs, and returns their ids. All are validated before any is written. */
import { TidemarkError, withOutcome } from '../../../protocol/errors.ts'
import { DEPENDENCIES_MAX } from '../../../protocol/jobs/job-headers.ts'
import { type CheckedJob, checkJobOptions, type JobOptions, publicIdOf } from '../../../protocol/jobs/job-options.ts'
import { PRIORITY_MAX } from '../../../protocol/records/priorities.ts'
import { parseRecord, RECORD_FIELDS, type RecordInput } from '../../../protocol/json/record-input.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Broker } from '../../broker.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { type JobRecord, planJobs, takenAmong } from '../../queues/operations/plan-jobs.ts'
import type { QueueName } from '../../queues/operations/reset-queues.ts'
import { openWriter } from '../../records/operations/open-writer.ts'
import { invalidRecordError } from '../../records/schema-check.ts'
import type { NewRecord, TopicWriter, WrittenRecord } from '../../records/topic-writer.ts'
import { replyError } from './exchange.ts'
import { isObject, type ParsedJson, withoutNulls } from './json.ts'
import { checkFields, parseBody } from './json-body.ts'
import { checkDeliverAt, elementsOf } from './record-json.ts'
import { BODY_BYTES_MAX, replyWritten } from './record-writes.ts'
import type { BodyExchange } from './request-body.ts'
import { RequestEncoding, withCause } from './request-encoding.ts'
import { requestTraceOf, withRequestTrace } from './request-trace.ts'
import {
  CONTENT,
  DELAY,
  described,
  duration,
  ENCODE,
  json,
  list,
  object,
  PLACEMENT,
  type Route,
  ref,
  TRACE_HEADERS,
  text,
  writeResult,
  WRITE_TOPIC,
} from './route.ts'

/** A job cannot set its timestamp, because the deduplication window is measured between timestamps. */
export const NEW_JOB = {
  ...CONTENT,
  partition: PLACEMENT.partition,
  ...DELAY,
  id: described(text, 'Your own id. While the queue has a job or an outcome with it, adding it again changes nothing.'),
  priority: described({ type: 'integer', minimum: 0, maximum: PRIORITY_MAX }, 'Jobs with higher numbers start first. Default: 0.'),
  dedupe: described(text, "Jobs with the same value run once within the topic's jobs.dedupe.window.ms."),
  expires: described(duration, 'The job fails unless it starts within this duration, or by this date. A number is a duration.'),
  after: described({ ...list(text), maxItems: DEPENDENCIES_MAX }, 'The ids of the jobs that must complete first.'),
  ifDependencyFails: { type: 'string', enum: ['fail', 'run'] },
}

const JOB_FIELDS = Object.keys(NEW_JOB)

const NOT_WRITTEN: WrittenRecord = { partition: undefined, offset: undefined, error: undefined }

interface ParsedJob {
  readonly record: RecordInput
  readonly options: CheckedJob
}

interface Batch {
  readonly group: string
  /** The body is a single job, not a list. */
  readonly isOne: boolean
  readonly writer: TopicWriter
  readonly encoding: RequestEncoding
  readonly records: readonly JobRecord[]
  /** The records whose ids other jobs have. */
  readonly taken: ReadonlySet<JobRecord>
}

/** The error of a job, with its position if the body is a list. */
class InvalidJob extends Error {
  readonly index: number | undefined

  constructor(cause: unknown, index: number | undefined) {
    super('invalid job', { cause })
    this.index = index
  }
}

export const ADD_JOBS: Route = {
  method: 'POST',
  path: '/queues/{topic}/add',
  operationId: 'addJobs',
  summary: 'Adds one job or a list of jobs. Responds with their ids when they are durable.',
  permissions: WRITE_TOPIC,
  query: ENCODE,
  headers: TRACE_HEADERS,
  request: json({ anyOf: [object({ group: text, jobs: list(ref('NewJob')) }), object({ group: text, ...NEW_JOB }, ['group'])] }),
  response: json({ anyOf: [writeResult({ jobs: list(object({ id: text })) }), writeResult({ id: text })] }),
  handle: addJobs,
}

async function addJobs(exchange: BodyExchange, broker: Broker, context: RequestContext, topic: string): Promise<void> {
  context.access.check('write', 'topic', topic)
  let batch: Batch
  try {
    batch = await readBatch(exchange, broker, context, topic)
  } catch (error) {
    if (!(error instanceof InvalidJob)) throw withOutcome(TidemarkError.from(error), 'failed')
    return replyError(exchange, withOutcome(TidemarkError.from(error.cause), 'failed'), { index: error.index, written: 0 })
  }
  const { group, isOne, writer, encoding, records, taken } = batch
  const fresh = records.filter((record) => !taken.has(record))
  const outcomes = (await writer.write(fresh, { retryMs: broker.router.failoverMs })).values()
  const results = records.map((record) => (taken.has(record) ? NOT_WRITTEN : (outcomes.next().value as WrittenRecord)))
  replyWritten(exchange, results, isOne ? undefined : 'jobs', encoding, (written, index) => {
    const { token, customId, partition = written.partition as number } = records[index] as JobRecord
    return { id: publicIdOf({ topic, group, partition, token, offset: written.offset }, customId) }
  })
}

/** Reads and validates the jobs of the body, checks their dependencies, and builds their records. */
async function readBatch(exchange: BodyExchange, broker: Broker, context: RequestContext, topic: string): Promise<Batch> {
  const { group, isOne, list } = await readList(exchange)
  const eachJob = <Job, Result>(all: readonly Job[], step: (job: Job, index: number) => Result): Result[] =>
    all.map((job, index) => {
      try {
        return step(job, index)
      } catch (error) {
        throw new InvalidJob(error, isOne ? undefined : index)
      }
    })
  await broker.time.whenKnown()
  for (const job of list) checkDeliverAt(job, broker.time)
  const nowMs = broker.time.atMost()
  const jobs = eachJob(list, (job) => parseJob(job, { topic, group }, nowMs))
  const writer = await openWriter(context, broker, topic)
  const encoding = new RequestEncoding(exchange, broker, context.access)
  const encoded = await encoding.encode(
    topic,
    jobs.map(({ record }) => record),
    (index) => `job ${index}`,
  )
  if (encoded.refusal !== undefined) throw new InvalidJob(encoded.refusal, isOne ? undefined : encoded.records.length)
  const trace = requestTraceOf(exchange.request)
  const decorate = (record: NewRecord): NewRecord => withRequestTrace(record, trace, writer)
  const encodedJobs = jobs.map(({ options }, index) => ({ options, record: encoded.records[index] as NewRecord }))
  const records = eachJob(encodedJobs, await planJobs(context, broker, { topic, group, writer, jobs: encodedJobs, nowMs, decorate }))
  const [invalid] = await writer.findInvalid(records)
  if (invalid !== undefined)
    throw new InvalidJob(withCause(invalidRecordError(invalid.reason), encoded, invalid.index), isOne ? undefined : invalid.index)
  return { group, isOne, writer, encoding, records, taken: await takenAmong(context, broker, { topic, group }, records) }
}

async function readList(exchange: BodyExchange): Promise<Pick<Batch, 'group' | 'isOne'> & { readonly list: readonly ParsedJson[] }> {
  const { json, source } = await parseBody(exchange, ['group', 'jobs', ...JOB_FIELDS], BODY_BYTES_MAX)
  const { group, jobs = null, ...fields } = json
  if (typeof group !== 'string')
    throw invalidRequest('group is required, as in {"group": "mailers"}: an id names a job in the queue of one group')
  if (jobs === null) return { group, isOne: true, list: [{ json: fields, source }] }
  if (!Array.isArray(jobs)) throw invalidRequest('jobs must be an array')
  const [misplaced] = Object.keys(withoutNulls(fields))
  if (misplaced !== undefined) throw invalidRequest(`"${misplaced}" is not allowed beside "jobs": set it in each job`)
  return { group, isOne: false, list: elementsOf(jobs, source, 'jobs') }
}

function parseJob({ json, source }: ParsedJson, queue: QueueName, nowMs: number): ParsedJob {
  if (!isObject(json)) throw invalidRequest('a job must be an object such as {"value": {"file": "a.mov"}}')
  checkFields(json, JOB_FIELDS)
  if (!['string', 'number'].includes(typeof (json.expires ?? 0))) throw invalidRequest('expires must be a duration such as "1h", or a date')
  const recordFields = Object.fromEntries(Object.entries(json).filter(([name]) => RECORD_FIELDS.includes(name)))
  return {
    record: parseRecord({ json: recordFields, source }, nowMs),
    options: checkJobOptions(withoutNulls(json) as JobOptions, queue, nowMs),
  }
}
