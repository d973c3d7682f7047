/**
 * `/openapi.json`: describes the HTTP API for client generators. The gRPC methods are derived from their protobuf descriptors.
 *
 * This does not use a generator: the record and queue routes have no protobuf definition, so their schemas would be written by hand in any
 * case. The other schemas are derived from the protobuf descriptors.
 */
import type { ApiDescriptors } from '../../../protocol/grpc/api-descriptors.ts'
import { ERRORS } from '../../../protocol/errors.ts'
import { DEPENDENCIES_MAX } from '../../../protocol/jobs/job-headers.ts'
import { JOB_STATE_NAMES } from '../../../protocol/jobs/job-states.ts'
import { type CallSchema, type JsonSchema, schemasOf } from '../../../protocol/json/json-schema.ts'
import { CONCURRENCY_MAX, PER_KEY_MAX } from '../../../protocol/jobs/queue-policy.ts'
import { isForClients } from './connect-calls.ts'

const text: JsonSchema = { type: 'string' }
const nonNegativeInteger: JsonSchema = { type: 'integer', minimum: 0 }
const list = (items: JsonSchema): JsonSchema => ({ type: 'array', items })
const ref = (name: string): JsonSchema => ({ $ref: `#/components/schemas/${name}` })
const object = (properties: Readonly<Record<string, JsonSchema>>, required: readonly string[] = Object.keys(properties)): JsonSchema => ({
  type: 'object',
  properties,
  ...(required.length > 0 && { required }),
})
const described = (schema: JsonSchema, description: string): JsonSchema => ({ ...schema, description })

const duration = described({ type: ['string', 'integer'] }, 'A duration such as 500ms, 30s or 15m, or a number of milliseconds.')
const anything = described({}, 'A string, or any JSON value.')
const headers: JsonSchema = {
  type: 'object',
  additionalProperties: { type: ['string', 'null', 'array'], items: { type: ['string', 'null'] } },
}

/** The fields that written and returned records have in common. */
const CONTENT = {
  key: anything,
  keyBase64: described(text, 'The key in base64, if it is not UTF-8.'),
  value: described({}, 'A string, any JSON value, or null for a tombstone.'),
  valueBase64: described(text, 'The value in base64, if it is not UTF-8.'),
  headers,
  headersBase64: headers,
  keySchema: ref('SchemaNote'),
  valueSchema: ref('SchemaNote'),
}

const DECODE = described({ type: 'boolean' }, 'Returns keys and values that are framed with a schema id as JSON.')
const ENCODE = {
  encode: described(
    { type: 'boolean' },
    "By default, JSON is encoded with the topic's subjects or refused. true also encodes after plain records. false writes it unchanged.",
  ),
}
const writeResult = (properties: Readonly<Record<string, JsonSchema>>): JsonSchema =>
  object(
    { ...properties, warning: described(text, "Present if a key or value was not encoded with its subject's latest version.") },
    Object.keys(properties),
  )

const PLACEMENT = {
  partition: described(nonNegativeInteger, 'Default: chosen from the key, or any partition if there is no key.'),
  timestamp: described({ type: ['integer', 'string'] }, 'Milliseconds since 1970, or a date. Default: now.'),
}

const DELAY = {
  delay: described({ type: ['number', 'string'] }, 'Writes the record after this delay: milliseconds, or a duration such as "15m".'),
  deliverAt: described({ type: ['number', 'string'] }, 'Writes the record at this time: milliseconds since 1970, or a date.'),
}

const NEW_JOB = {
  ...CONTENT,
  partition: PLACEMENT.partition,
  ...DELAY,
  dedupe: described(text, "Jobs with the same value run once within the topic's jobs.dedupe.window.ms."),
  expires: described(duration, 'The job fails unless it starts within this duration, or by this date. A number is a duration.'),
  after: described({ ...list(text), maxItems: DEPENDENCIES_MAX }, 'The ids of the jobs that must complete first.'),
  ifDependencyFails: { type: 'string', enum: ['fail', 'run'] },
}

const RESULT = { result: anything, resultBase64: described(text, 'The result in base64, if it is not UTF-8.') }

const JOB = {
  id: described(text, 'Replaces group, partition and offset.'),
  group: text,
  partition: nonNegativeInteger,
  offset: nonNegativeInteger,
}
const JOB_QUERY = { ...JOB, wait: described(text, 'How long to wait for the job to finish, such as 20s.') }

const OWN_SCHEMAS: Readonly<Record<string, JsonSchema>> = {
  JobStatus: object(
    {
      state: { type: 'string', enum: JOB_STATE_NAMES.slice(1) },
      attempts: nonNegativeInteger,
      progress: described({}, 'The last progress report of a running job.'),
      ...RESULT,
      reason: described(text, 'Why a finished job has no result.'),
      stack: described(text, 'The stack trace of a failed job, if its worker has sent one.'),
      causedBy: described(text, 'The id of the dependency whose failure has caused this one.'),
      nextAttemptAt: described(nonNegativeInteger, 'When the backoff of a job that awaits a retry ends, in milliseconds since 1970.'),
      errors: described(
        list(object({ attempt: nonNegativeInteger, failedAt: nonNegativeInteger, reason: text })),
        'Up to three recent failed attempts of an unfinished job, oldest first.',
      ),
      applied: described({ type: 'boolean' }, 'After retry-job or run-now: false if the job was not failed or delayed.'),
      finishedAt: described(nonNegativeInteger, 'Milliseconds since 1970.'),
      waitingFor: described(list(text), 'The ids of the unfinished dependencies of a waiting job.'),
      duplicateOf: described(
        object({ partition: nonNegativeInteger, offset: nonNegativeInteger }),
        'The first job with the same dedupe value, or the redriven copy, which the other fields describe.',
      ),
      warning: described(text, 'Present if the group has no workers on the topic, so that its name may be mistyped.'),
    },
    ['state', 'attempts'],
  ),
  NewRecord: object(
    {
      ...CONTENT,
      ...PLACEMENT,
      ...DELAY,
    },
    [],
  ),
  NewJob: object(NEW_JOB, []),
  TransactionRecord: object({ topic: text, ...CONTENT, ...PLACEMENT }, ['topic']),
  SchemaNote: object(
    {
      id: nonNegativeInteger,
      guid: described(text, 'Replaces id if a header names the schema by its GUID.'),
      type: described({ type: 'string', enum: ['AVRO', 'JSON', 'PROTOBUF'] }, 'Present if the key or value was decoded.'),
      message: described(text, 'The full name of the Protobuf message, unless it is the first of its schema.'),
      error: described(object({ code: text, message: text, retriable: { type: 'boolean' } }), 'Why it is returned as stored.'),
    },
    [],
  ),
  StoredRecord: object(
    {
      partition: nonNegativeInteger,
      offset: nonNegativeInteger,
      timestamp: nonNegativeInteger,
      valueBytes: nonNegativeInteger,
      ...CONTENT,
    },
    ['partition', 'offset', 'timestamp', 'headers'],
  ),
  WrittenRecord: {
    oneOf: [
      writeResult({ partition: nonNegativeInteger, offset: nonNegativeInteger }),
      writeResult({ deliverAt: described(nonNegativeInteger, 'The due time of a delayed record, in milliseconds since 1970.') }),
    ],
  },
  ReceivedJob: object(
    {
      receipt: described(text, 'Identifies this attempt of the job. Use it to settle the job.'),
      partition: nonNegativeInteger,
      offset: nonNegativeInteger,
      timestamp: nonNegativeInteger,
      attempt: nonNegativeInteger,
      leaseMs: described(nonNegativeInteger, 'The lease time that remains when the response is sent.'),
      id: described(text, 'Present if the job was submitted with add.'),
      after: described(list(text), 'The ids of its dependencies, if it has any.'),
      ...CONTENT,
    },
    ['receipt', 'partition', 'offset', 'timestamp', 'attempt', 'leaseMs', 'headers'],
  ),
  Error: object(
    {
      code: { type: 'string', enum: Object.keys(ERRORS) },
      message: text,
      retriable: { type: 'boolean' },
      retryAfterMs: nonNegativeInteger,
      help: text,
      outcome: described(
        { type: 'string', enum: ['failed', 'indeterminate'] },
        'failed: nothing was written. indeterminate: the write may have succeeded despite the error.',
      ),
      index: described(nonNegativeInteger, 'The index of the record that caused the error.'),
      line: described(nonNegativeInteger, 'The number of the line that caused the error.'),
      written: described(nonNegativeInteger, 'The number of records that are known to be written.'),
      notWritten: described(list(nonNegativeInteger), 'Lines of an upload that were not written.'),
      indeterminate: described(list(nonNegativeInteger), 'Lines of an upload that may have been written.'),
      late: described(list(text), 'Receipts whose lease has ended.'),
      failed: described(list(text), 'Receipts that failed with another error.'),
      warning: text,
      lastLine: described(nonNegativeInteger, 'No line of the upload after this one was written.'),
    },
    ['code', 'message', 'retriable', 'retryAfterMs', 'help'],
  ),
  ConnectError: object({ code: text, message: text, details: list(object({ type: text, value: text, debug: ref('Error') })) }),
}

interface Operation {
  readonly summary: string
  readonly tag: 'Records' | 'Jobs' | 'Transactions'
  readonly query?: Readonly<Record<string, JsonSchema>>
  readonly headers?: Readonly<Record<string, JsonSchema>>
  /** The schemas of the request body, keyed by media type. */
  readonly request?: Readonly<Record<string, JsonSchema>>
  readonly response: Readonly<Record<string, JsonSchema>>
}

const json = (schema: JsonSchema) => ({ 'application/json': schema })
const receipts = { receipt: text, receipts: list(text) }
const traceHeaders = {
  traceparent: described(
    text,
    'W3C trace context. It is added to each record that has no traceparent header. An invalid value is ignored.',
  ),
  tracestate: described(text, 'W3C trace state. It is added together with traceparent.'),
}
const settled = json(object({ settled: nonNegativeInteger }))

/** The routes that are not derived from the gRPC API, keyed by method and path. */
export const OPERATIONS: Readonly<Record<string, Operation>> = {
  'POST /topics/{topic}/records': {
    summary: 'Writes one record, a list of records, or an NDJSON stream of records. Responds when they are durable.',
    tag: 'Records',
    query: ENCODE,
    headers: { 'if-match': described(text, 'Writes only if this is the end offset of the partition.'), ...traceHeaders },
    request: {
      'application/json': { anyOf: [object({ records: list(ref('NewRecord')) }), ref('NewRecord')] },
      'application/x-ndjson': ref('NewRecord'),
    },
    response: json({
      anyOf: [
        writeResult({ records: list(ref('WrittenRecord')) }),
        ref('WrittenRecord'),
        writeResult({
          written: nonNegativeInteger,
          partitions: list(
            object({
              partition: nonNegativeInteger,
              records: nonNegativeInteger,
              firstOffset: nonNegativeInteger,
              lastOffset: nonNegativeInteger,
            }),
          ),
        }),
      ],
    }),
  },
  'GET /topics/{topic}/records': {
    summary:
      'Reads a page of records, optionally with a long poll. `accept: text/event-stream` streams them as server-sent events, and `accept: application/octet-stream` returns the raw value of one record.',
    tag: 'Records',
    query: {
      from: described(
        text,
        'earliest, latest, an offset, a time, offsets by partition such as 0:12,1:7, or a cursor from a response. Default: earliest, or latest for an event stream.',
      ),
      partition: described(text, 'One partition, several such as 0,2, or all, which includes partitions that are added later.'),
      limit: { type: 'integer', minimum: 1, maximum: 10_000, default: 100 },
      wait: described(text, 'How long to wait if no records are available, such as 20s.'),
      filter: described(
        { ...list(text), maxItems: 50 },
        'Returns only matching records. Each condition is key=…, header.NAME=…, value=… or value.FIELD=…, where * matches any text. Conditions on the same field are combined with OR, and different fields with AND.',
      ),
      skipMalformed: described({ type: 'boolean' }, 'With a filter on fields, skip malformed values instead of failing at them.'),
      scan: described(
        { type: 'integer', minimum: 1, maximum: 100_000 },
        'With a filter, the maximum number of records to examine. Default: 100000. A long poll continues beyond it until a record matches.',
      ),
      uncommitted: described(
        { type: 'boolean', default: false },
        'Also returns the records of open and aborted transactions. By default, a read ends at the first open transaction and skips aborted records.',
      ),
      decode: DECODE,
      preview: described(
        nonNegativeInteger,
        'Returns only this many bytes of each value, as text; valueBytes is the full size, or with decode that of the JSON text. By default values are complete, and JSON objects and arrays are embedded.',
      ),
    },
    headers: { 'last-event-id': described(text, 'The id of the last event received. The stream resumes after it.') },
    // The event stream is not listed, because generated clients could not distinguish it from the JSON response.
    response: json(
      object(
        {
          records: list(ref('StoredRecord')),
          next: described(text, 'The URL of the next page.'),
          hasMore: described({ type: 'boolean' }, 'Present with a filter. False if the read has reached the end of every partition.'),
          undecodable: described(
            { type: 'integer' },
            'The number of records that the filter skipped because it cannot decode their values, if any.',
          ),
        },
        ['records', 'next'],
      ),
    ),
  },
  'POST /queues/{topic}/add': {
    summary: 'Adds one job or a list of jobs. Responds with their ids when they are durable.',
    tag: 'Jobs',
    query: ENCODE,
    headers: traceHeaders,
    request: json({ anyOf: [object({ group: text, jobs: list(ref('NewJob')) }), object({ group: text, ...NEW_JOB }, ['group'])] }),
    response: json({ anyOf: [writeResult({ jobs: list(object({ id: text })) }), writeResult({ id: text })] }),
  },
  'POST /queues/{topic}/receive': {
    summary: 'Leases jobs. No other worker of the group receives them until their leases end.',
    tag: 'Jobs',
    request: json(
      object(
        {
          group: text,
          max: { type: 'integer', minimum: 1, maximum: 1000, default: 1 },
          wait: described(duration, 'How long to wait if no job is available, such as 20s. Default: 0.'),
          lease: described(duration, 'The time until an unsettled job is redelivered. Default: 30s.'),
          attempts: described(nonNegativeInteger, 'The number of attempts before a job is dead-lettered. Default: 5.'),
          ordering: described(
            { type: 'string', enum: ['none', 'key', 'latest'] },
            'key delivers the jobs of a key in order, and latest only the newest waiting one. Default: none.',
          ),
          filter: described({ oneOf: [text, { type: 'array', items: text }] }, 'The conditions that a record must match to become a job.'),
          limits: object(
            {
              concurrency: described({ type: 'integer', minimum: 1, maximum: CONCURRENCY_MAX }, 'The number of jobs that run at a time.'),
              perKey: described(
                { type: 'integer', minimum: 1, maximum: PER_KEY_MAX },
                'The number of jobs with one key that run at a time.',
              ),
              rate: described(text, 'The number of job starts per period across all workers, such as `10/s`.'),
            },
            [],
          ),
          start: described({ type: 'string', enum: ['earliest', 'latest'] }, 'Where a new group starts. Default: earliest.'),
          results: described({ type: 'boolean' }, 'The worker reports results, so the queue also stores the outcomes of failed jobs.'),
          decode: DECODE,
        },
        ['group'],
      ),
    ),
    response: json(
      object(
        {
          jobs: list(ref('ReceivedJob')),
          warning: described(
            { type: 'string' },
            'Present if the workers of the group disagree on ordering, or if one may not read a dependency.',
          ),
        },
        ['jobs'],
      ),
    ),
  },
  'POST /queues/{topic}/ack': {
    summary: 'Acknowledges jobs, and stores the result of one.',
    tag: 'Jobs',
    request: json(object({ ...receipts, ...RESULT }, [])),
    response: settled,
  },
  'POST /queues/{topic}/retry': {
    summary: 'Returns jobs to the queue, to be redelivered after a delay.',
    tag: 'Jobs',
    request: json(
      object(
        {
          ...receipts,
          after: described(duration, 'The delay. Default: 10s.'),
          rateLimited: described(
            { type: 'boolean' },
            'Pauses the whole queue for the delay, even if the lease has ended, and uses no attempt.',
          ),
          reason: text,
          stack: text,
        },
        [],
      ),
    ),
    response: settled,
  },
  'POST /queues/{topic}/reject': {
    summary: 'Dead-letters jobs without further attempts.',
    tag: 'Jobs',
    request: json(object({ ...receipts, reason: text, stack: text }, [])),
    response: settled,
  },
  'POST /queues/{topic}/extend': {
    summary: 'Extends the leases of jobs.',
    tag: 'Jobs',
    request: json(object({ ...receipts, lease: described(duration, 'The new duration, counted from now.') }, ['lease'])),
    response: settled,
  },
  'POST /queues/{topic}/progress': {
    summary: 'Reports the progress of a job.',
    tag: 'Jobs',
    request: json(object({ ...receipts, progress: described({}, 'Any JSON value of at most 4 KiB.') }, ['progress'])),
    response: settled,
  },
  'GET /queues/{topic}/status': {
    summary: 'Returns the state of a job, with its progress or its result.',
    tag: 'Jobs',
    query: JOB_QUERY,
    response: json(ref('JobStatus')),
  },
  'GET /queues/{topic}/result': {
    summary: 'Returns the result of a job as it is stored. Responds with 204 if it is empty, and with 202 if the job has not finished.',
    tag: 'Jobs',
    query: JOB_QUERY,
    response: { ...json({}), 'application/octet-stream': {} },
  },
  'POST /queues/{topic}/cancel': {
    summary: 'Cancels a job unless it has finished, and returns its state.',
    tag: 'Jobs',
    request: json(object({ ...JOB, freeDedupe: described({ type: 'boolean' }, 'Lets another job use its dedupe value.') }, [])),
    response: json(ref('JobStatus')),
  },
  'POST /queues/{topic}/retry-job': {
    summary: 'Runs a failed job again under its id. The jobs that failed only because of it resume.',
    tag: 'Jobs',
    request: json(
      object(
        {
          ...JOB,
          finishedAt: described(nonNegativeInteger, 'Retries only the failure with this time, which makes the request safe to repeat.'),
        },
        [],
      ),
    ),
    response: json(ref('JobStatus')),
  },
  'POST /queues/{topic}/run-now': {
    summary: 'Ends the delay or the backoff of a job.',
    tag: 'Jobs',
    request: json(object(JOB, [])),
    response: json(ref('JobStatus')),
  },
  'POST /transactions': {
    summary: 'Writes records to any topics and acknowledges jobs, atomically. Responds when the transaction has committed.',
    tag: 'Transactions',
    query: ENCODE,
    headers: traceHeaders,
    request: json(object({ records: list(ref('TransactionRecord')), receipts: list(text) }, [])),
    response: json(
      writeResult({
        records: list(object({ topic: text, partition: nonNegativeInteger, offset: nonNegativeInteger })),
        settled: nonNegativeInteger,
      }),
    ),
  },
}

export function openApi(descriptors: ApiDescriptors, version: string): object {
  const { calls, schemas } = schemasOf(descriptors, isForClients)
  return {
    openapi: '3.1.0',
    info: { title: 'tidemark', version, description: 'A distributed commit log. Any node accepts requests.' },
    security: [{}, { basic: [] }, { bearer: [] }],
    paths: {
      ...Object.fromEntries(
        [...Map.groupBy(Object.keys(OPERATIONS), (route) => route.split(' ')[1] ?? '')].map(([path, routes]) => [
          path,
          Object.fromEntries(routes.map((route) => [route.split(' ')[0]?.toLowerCase(), operationOf(route)])),
        ]),
      ),
      ...Object.fromEntries(calls.map((call) => [`/${call.service}/${call.name}`, { post: callOf(call) }])),
    },
    components: {
      securitySchemes: { basic: { type: 'http', scheme: 'basic' }, bearer: { type: 'http', scheme: 'bearer' } },
      schemas: { ...schemas, ...OWN_SCHEMAS },
    },
  }
}

function operationOf(route: string): object {
  const { summary, tag, query = {}, headers: given = {}, request, response } = OPERATIONS[route] as Operation
  const parameters = (location: string, schemas: Readonly<Record<string, JsonSchema>>) =>
    Object.entries(schemas).map(([name, schema]) => ({ name, in: location, schema, ...(location === 'path' && { required: true }) }))
  const inPath = route.includes('{topic}') ? parameters('path', { topic: text }) : []
  return {
    operationId: operationIdOf(route, tag),
    summary,
    tags: [tag],
    parameters: [...inPath, ...parameters('query', query), ...parameters('header', given)],
    ...(request !== undefined && { requestBody: { required: true, content: contentOf(request) } }),
    responses: {
      200: { description: 'Success.', content: contentOf(response) },
      default: { description: 'An error.', content: contentOf(json(ref('Error'))) },
    },
  }
}

const JOB_OPERATION_IDS: Readonly<Record<string, string>> = {
  progress: 'reportJobProgress',
  status: 'getJobStatus',
  result: 'getJobResult',
  cancel: 'cancelJob',
  'retry-job': 'retryFailedJob',
  'run-now': 'runJobNow',
}

function operationIdOf(route: string, tag: Operation['tag']): string {
  if (tag === 'Transactions') return 'commitTransaction'
  if (tag === 'Jobs') return JOB_OPERATION_IDS[route.split('/').at(-1) ?? ''] ?? `${route.split('/').at(-1)}Jobs`
  return route.startsWith('GET') ? 'readRecords' : 'writeRecords'
}

function callOf({ service, name, description, request, response }: CallSchema): object {
  const tag = service.split('.').at(-1) ?? ''
  return {
    operationId: `${tag}_${name}`,
    summary: description,
    tags: [tag],
    requestBody: { required: true, content: contentOf(json(ref(request))) },
    responses: {
      200: {
        description: 'The response. It may contain an error for each requested resource.',
        content: contentOf(json(ref(response))),
      },
      default: { description: 'An error that applies to the whole call.', content: contentOf(json(ref('ConnectError'))) },
    },
  }
}

function contentOf(schemas: Readonly<Record<string, JsonSchema>>): object {
  return Object.fromEntries(Object.entries(schemas).map(([type, schema]) => [type, { schema }]))
}
