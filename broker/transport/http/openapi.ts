/** `/openapi.json`: all that can be asked over HTTP, for tools that make clients. The calls of the contract come from its descriptors. */
import type { Contract } from '../../../protocol/contract.ts'
import { ERRORS } from '../../../protocol/errors.ts'
import { type CallSchema, type JsonSchema, schemasOf } from '../../../protocol/json-schema.ts'
import { isForClients } from './contract-calls.ts'

const text: JsonSchema = { type: 'string' }
const whole: JsonSchema = { type: 'integer', minimum: 0 }
const list = (items: JsonSchema): JsonSchema => ({ type: 'array', items })
const ref = (name: string): JsonSchema => ({ $ref: `#/components/schemas/${name}` })
const object = (properties: Readonly<Record<string, JsonSchema>>, required: readonly string[] = Object.keys(properties)): JsonSchema => ({
  type: 'object',
  properties,
  ...(required.length > 0 && { required }),
})
const about = (schema: JsonSchema, description: string): JsonSchema => ({ ...schema, description })

const duration = about({ type: ['string', 'integer'] }, 'A time such as 500ms, 30s or 15m; a number is in milliseconds.')
const anything = about({}, 'Text, or any JSON.')
const headers: JsonSchema = {
  type: 'object',
  additionalProperties: { type: ['string', 'null', 'array'], items: { type: ['string', 'null'] } },
}

/** What a record has, wherever it comes from. */
const CONTENT = {
  key: anything,
  keyBase64: about(text, 'A key that is not UTF-8.'),
  value: about({}, 'Text, any JSON, or null for none.'),
  valueBase64: about(text, 'A value that is not UTF-8.'),
  headers,
  headersBase64: headers,
}

const OWN_SCHEMAS: Readonly<Record<string, JsonSchema>> = {
  NewRecord: object(
    {
      ...CONTENT,
      partition: about(whole, 'Default: that of the key, or any.'),
      timestamp: about({ type: ['integer', 'string'] }, 'Milliseconds since 1970, or a date. Default: now.'),
    },
    [],
  ),
  StoredRecord: object({ partition: whole, offset: whole, timestamp: whole, valueBytes: whole, ...CONTENT }, [
    'partition',
    'offset',
    'timestamp',
    'headers',
  ]),
  WrittenRecord: object({ partition: whole, offset: whole }),
  ReceivedJob: object(
    {
      receipt: about(text, 'Stands for the job in this attempt.'),
      partition: whole,
      offset: whole,
      timestamp: whole,
      attempt: whole,
      leaseMs: whole,
      ...CONTENT,
    },
    ['receipt', 'partition', 'offset', 'timestamp', 'attempt', 'leaseMs', 'headers'],
  ),
  Error: object(
    {
      code: { type: 'string', enum: Object.keys(ERRORS) },
      message: text,
      retriable: { type: 'boolean' },
      retryAfterMs: whole,
      help: text,
      outcome: about({ type: 'string', enum: ['failed', 'indeterminate'] }, 'Whether a write may have happened all the same.'),
      index: about(whole, 'Which of the records is meant.'),
      line: about(whole, 'Which of the lines is meant.'),
      written: about(whole, 'How many records are known to be written.'),
      notWritten: about(list(whole), 'Lines of an upload that were not written.'),
      indeterminate: about(list(whole), 'Lines of an upload that may have been written.'),
      lastLine: about(whole, 'No line of the upload after this one was written.'),
    },
    ['code', 'message', 'retriable', 'retryAfterMs', 'help'],
  ),
  ConnectError: object({ code: text, message: text, details: list(object({ type: text, value: text, debug: ref('Error') })) }),
}

interface Operation {
  readonly summary: string
  readonly tag: 'Records' | 'Jobs'
  readonly query?: Readonly<Record<string, JsonSchema>>
  readonly headers?: Readonly<Record<string, JsonSchema>>
  /** By media type. */
  readonly request?: Readonly<Record<string, JsonSchema>>
  readonly response: Readonly<Record<string, JsonSchema>>
}

const json = (schema: JsonSchema) => ({ 'application/json': schema })
const receipts = { receipt: text, receipts: list(text) }
const settled = json(object({ settled: whole }))

/** The routes that are made by hand, by method and path. */
export const OPERATIONS: Readonly<Record<string, Operation>> = {
  'POST /topics/{topic}/records': {
    summary: 'Writes one record, several, or a line of JSON for each. Answers when they are durable.',
    tag: 'Records',
    headers: { 'if-match': about(text, 'Writes only if the partition ends at this offset.') },
    request: {
      'application/json': { anyOf: [object({ records: list(ref('NewRecord')) }), ref('NewRecord')] },
      'application/x-ndjson': ref('NewRecord'),
    },
    response: json({
      anyOf: [
        object({ records: list(ref('WrittenRecord')) }),
        ref('WrittenRecord'),
        object({
          written: whole,
          partitions: list(object({ partition: whole, records: whole, firstOffset: whole, lastOffset: whole })),
        }),
      ],
    }),
  },
  'GET /topics/{topic}/records': {
    summary:
      'Reads records, or waits for them. With `accept: text/event-stream` they come live, as server-sent events; with `accept: application/octet-stream` the value of one comes alone.',
    tag: 'Records',
    query: {
      from: about(text, 'earliest, latest, an offset, a time, or places such as 0:12,1:7. Default: earliest; of a live stream latest.'),
      partition: about(text, 'One partition, several such as 0,2, or all, which includes partitions that are added later.'),
      limit: { type: 'integer', minimum: 1, maximum: 10_000, default: 100 },
      wait: about(text, 'How long to wait while there is nothing, such as 20s.'),
      preview: about(
        whole,
        'So many bytes of each value, as text; valueBytes says how many there are. Default: values whole, and JSON as such.',
      ),
    },
    headers: { 'last-event-id': about(text, 'Where a live stream goes on.') },
    // Generated clients could not tell the answer from a stream if both stood here.
    response: json(object({ records: list(ref('StoredRecord')), next: about(text, 'The address to go on from.') })),
  },
  'POST /queues/{topic}/receive': {
    summary: 'Takes jobs. Nobody else of the group gets them until their lease ends.',
    tag: 'Jobs',
    request: json(
      object(
        {
          group: text,
          max: { type: 'integer', minimum: 1, maximum: 1000, default: 1 },
          wait: duration,
          lease: duration,
          attempts: about(whole, 'How often a job is handed out. Default: 5.'),
          ordering: { type: 'string', enum: ['none', 'key'] },
          start: { type: 'string', enum: ['earliest', 'latest'] },
        },
        ['group'],
      ),
    ),
    response: json(
      object(
        { jobs: list(ref('ReceivedJob')), warning: about({ type: 'string' }, 'Present if the workers of the group disagree on ordering.') },
        ['jobs'],
      ),
    ),
  },
  'POST /queues/{topic}/ack': { summary: 'The jobs are done.', tag: 'Jobs', request: json(object(receipts, [])), response: settled },
  'POST /queues/{topic}/retry': {
    summary: 'The jobs are to be tried again, after a pause.',
    tag: 'Jobs',
    request: json(object({ ...receipts, after: duration, reason: text }, [])),
    response: settled,
  },
  'POST /queues/{topic}/reject': {
    summary: 'The jobs are never to be tried again: they become dead letters.',
    tag: 'Jobs',
    request: json(object({ ...receipts, reason: text }, [])),
    response: settled,
  },
  'POST /queues/{topic}/extend': {
    summary: 'The jobs take longer.',
    tag: 'Jobs',
    request: json(object({ ...receipts, lease: duration }, ['lease'])),
    response: settled,
  },
}

export function openApi(contract: Contract, version: string): object {
  const { calls, schemas } = schemasOf(contract, isForClients)
  return {
    openapi: '3.1.0',
    info: { title: 'tidemark', version, description: 'A distributed commit log. Every node answers.' },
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
  const parameters = (place: string, schemas: Readonly<Record<string, JsonSchema>>) =>
    Object.entries(schemas).map(([name, schema]) => ({ name, in: place, schema, ...(place === 'path' && { required: true }) }))
  const name = route.split('/').at(-1) ?? ''
  return {
    operationId: tag === 'Jobs' ? `${name}Jobs` : route.startsWith('GET') ? 'readRecords' : 'writeRecords',
    summary,
    tags: [tag],
    parameters: [...parameters('path', { topic: text }), ...parameters('query', query), ...parameters('header', given)],
    ...(request !== undefined && { requestBody: { required: true, content: contentOf(request) } }),
    responses: {
      200: { description: 'Done.', content: contentOf(response) },
      default: { description: 'What is wrong.', content: contentOf(json(ref('Error'))) },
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
        description: 'The answer. It may have errors of its own for each thing that was asked about.',
        content: contentOf(json(ref(response))),
      },
      default: { description: 'What is wrong with the whole call.', content: contentOf(json(ref('ConnectError'))) },
    },
  }
}

function contentOf(schemas: Readonly<Record<string, JsonSchema>>): object {
  return Object.fromEntries(Object.entries(schemas).map(([type, schema]) => [type, { schema }]))
}
