/** `/openapi.json`: describes the routes for client generators. The gRPC methods are derived from their protobuf descriptors. */
import { ApiDescriptors } from '../../../protocol/grpc/api-descriptors.ts'
import { ERRORS } from '../../../protocol/errors.ts'
import { JOB_STATE_NAMES } from '../../../protocol/jobs/job-states.ts'
import { type CallSchema, schemasOf } from '../../../protocol/json/json-schema.ts'
import { RUN_STATES } from '../../../protocol/workflows/runs.ts'
import { isForClients } from './connect-calls.ts'
import { NEW_JOB } from './job-writes.ts'
import {
  CONTENT,
  count,
  DELAY,
  described,
  type Fields,
  flag,
  json,
  list,
  object,
  PLACEMENT,
  RESULT,
  type Route,
  ref,
  text,
  writeResult,
} from './route.ts'
import { ROUTES } from './routes.ts'

const TAGS: Readonly<Record<string, string>> = { topics: 'Records', queues: 'Jobs', transactions: 'Transactions', workflows: 'Runs' }

const RUN_RESULT = { result: {}, resultBase64: described(text, 'The result in base64, if it is not JSON.') }

const OWN_SCHEMAS: Fields = {
  JobStatus: object(
    {
      state: { type: 'string', enum: JOB_STATE_NAMES.slice(1) },
      attempts: count,
      progress: described({}, 'The last progress report of a running job.'),
      ...RESULT,
      reason: described(text, 'Why a finished job has no result.'),
      stack: described(text, 'The stack trace of a failed job, if its worker has sent one.'),
      causedBy: described(text, 'The id of the dependency whose failure has caused this one.'),
      nextAttemptAt: described(count, 'When the backoff of a job that awaits a retry ends, in milliseconds since 1970.'),
      errors: described(
        list(object({ attempt: count, failedAt: count, reason: text })),
        'Up to three recent failed attempts of an unfinished job, oldest first.',
      ),
      applied: flag('After retry-job or run-now: false if the job was not failed or delayed.'),
      finishedAt: described(count, 'Milliseconds since 1970.'),
      waitingFor: described(list(text), 'The ids of the unfinished dependencies of a waiting job.'),
      duplicateOf: described(
        object({ partition: count, offset: count }),
        'The first job with the same dedupe value, or the redriven copy, which the other fields describe.',
      ),
      warning: described(text, 'Present if the group has no workers on the topic, so that its name may be mistyped.'),
    },
    ['state', 'attempts'],
  ),
  Run: object(
    {
      id: text,
      state: { type: 'string', enum: [...RUN_STATES] },
      version: count,
      startedAt: count,
      changedAt: described(count, 'When it entered its state, in milliseconds since 1970.'),
      waitingFor: described(list(ref('RunWait')), 'The first 100 waits, or 3 in a listing.'),
      waitCount: count,
      runningSteps: list(text),
      undoing: flag('It is being cancelled, or undone after a failure.'),
      canRetry: { type: 'boolean' },
      canCancel: { type: 'boolean' },
      reason: described(text, 'Why it has failed.'),
      warning: described(text, 'Present if no worker requests the runs of its version.'),
      step: described(text, 'The step at which it has failed. Listings omit the fields from here on.'),
      stack: text,
      undone: { type: 'boolean' },
      parent: object({ workflow: text, id: text, step: text }),
      pendingEvents: list(text),
      input: {},
      inputBase64: described(text, 'The input in base64, if it is not JSON.'),
      ...RUN_RESULT,
    },
    ['id', 'state', 'version', 'startedAt', 'changedAt', 'waitingFor', 'waitCount', 'runningSteps', 'undoing', 'canRetry', 'canCancel'],
  ),
  RunWait: object({ name: text, kind: text, until: count, event: text, job: text, child: object({ workflow: text, id: text }) }, [
    'name',
    'kind',
  ]),
  RunStep: object(
    {
      name: text,
      kind: text,
      state: text,
      attempts: count,
      startedAt: count,
      duration: described(count, 'In milliseconds.'),
      errors: described(list(object({ attempt: count, failedAt: count, reason: text })), 'The last ten errors, oldest first.'),
      stack: text,
      wait: ref('RunWait'),
      ...RUN_RESULT,
    },
    ['name', 'kind', 'state', 'attempts', 'startedAt', 'errors'],
  ),
  NewRecord: object({ ...CONTENT, ...PLACEMENT, ...DELAY }, []),
  NewJob: object(NEW_JOB, []),
  TransactionRecord: object({ topic: text, ...CONTENT, ...PLACEMENT }, ['topic']),
  SchemaNote: object(
    {
      id: count,
      guid: described(text, 'Replaces id if a header names the schema by its GUID.'),
      type: described({ type: 'string', enum: ['AVRO', 'JSON', 'PROTOBUF'] }, 'Present if the key or value was decoded.'),
      message: described(text, 'The full name of the Protobuf message, unless it is the first of its schema.'),
      error: described(object({ code: text, message: text, retriable: { type: 'boolean' } }), 'Why it is returned as stored.'),
    },
    [],
  ),
  StoredRecord: object(
    {
      partition: count,
      offset: count,
      timestamp: count,
      valueBytes: count,
      ...CONTENT,
    },
    ['partition', 'offset', 'timestamp', 'headers'],
  ),
  WrittenRecord: {
    oneOf: [
      writeResult({ partition: count, offset: count }),
      writeResult({ deliverAt: described(count, 'The due time of a delayed record, in milliseconds since 1970.') }),
    ],
  },
  ReceivedJob: object(
    {
      receipt: described(text, 'Identifies this attempt of the job. Use it to settle the job.'),
      partition: count,
      offset: count,
      timestamp: count,
      attempt: count,
      leaseMs: described(count, 'The lease time that remains when the response is sent.'),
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
      retryAfterMs: count,
      help: text,
      outcome: described(
        { type: 'string', enum: ['failed', 'indeterminate'] },
        'failed: nothing was written. indeterminate: the write may have succeeded despite the error.',
      ),
      index: described(count, 'The index of the record that caused the error.'),
      line: described(count, 'The number of the line that caused the error.'),
      written: described(count, 'The number of records that are known to be written.'),
      notWritten: described(list(count), 'Lines of an upload that were not written.'),
      indeterminate: described(list(count), 'Lines of an upload that may have been written.'),
      late: described(list(text), 'Receipts whose lease has ended.'),
      failed: described(list(text), 'Receipts that failed with another error.'),
      warning: text,
      lastLine: described(count, 'No line of the upload after this one was written.'),
    },
    ['code', 'message', 'retriable', 'retryAfterMs', 'help'],
  ),
  ConnectError: object({ code: text, message: text, details: list(object({ type: text, value: text, debug: ref('Error') })) }),
}

export function openApi(version: string): object {
  const { calls, schemas } = schemasOf(new ApiDescriptors(), isForClients)
  return {
    openapi: '3.1.0',
    info: { title: 'tidemark', version, description: 'A distributed commit log. Any node accepts requests.' },
    security: [{}, { basic: [] }, { bearer: [] }],
    paths: {
      ...Object.fromEntries(
        [...Map.groupBy(ROUTES, ({ path }) => path)].map(([path, routes]) => [
          path,
          Object.fromEntries(routes.map((route) => [route.method.toLowerCase(), operationOf(route)])),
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

function operationOf({ path, operationId, summary, query = {}, headers = {}, request, response }: Route): object {
  const parameters = (location: string, schemas: Fields) =>
    Object.entries(schemas).map(([name, schema]) => ({ name, in: location, schema, ...(location === 'path' && { required: true }) }))
  const [, name] = /\{(\w+)\}/.exec(path) ?? []
  const inPath = name === undefined ? [] : parameters('path', { [name]: text })
  return {
    operationId,
    summary,
    tags: [TAGS[path.split('/')[1] ?? '']],
    parameters: [...inPath, ...parameters('query', query), ...parameters('header', headers)],
    ...(request !== undefined && { requestBody: { required: true, content: contentOf(request) } }),
    responses: {
      200: { description: 'Success.', content: contentOf(response) },
      default: { description: 'An error.', content: contentOf(json(ref('Error'))) },
    },
  }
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

function contentOf(schemas: Fields): object {
  return Object.fromEntries(Object.entries(schemas).map(([type, schema]) => [type, { schema }]))
}
