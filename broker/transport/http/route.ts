/** What a route consists of, and the JSON Schemas that several routes use to describe their fields. */
import type { JsonSchema } from '../../../protocol/json/json-schema.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { group, type RequiredPermission, topic } from '../../access/required-permissions.ts'
import type { Broker } from '../../broker.ts'
import type { BodyExchange } from './request-body.ts'

export type Fields<Name extends string = string> = Readonly<Record<Name, JsonSchema>>

/** The router, `/openapi.json` and the reference pages all read this. A handler accepts the fields that its route describes. */
export interface Route {
  readonly method: 'GET' | 'POST'
  /** The value of the `{topic}` or `{workflow}` segment is passed to `handle`. */
  readonly path: string
  readonly operationId: string
  readonly summary: string
  /** The operations check these. */
  readonly permissions: readonly RequiredPermission[]
  readonly query?: Fields
  readonly headers?: Fields
  /** The schemas of the body, keyed by media type. */
  readonly request?: Fields
  readonly response: Fields
  handle(exchange: BodyExchange, broker: Broker, context: RequestContext, name: string): Promise<void>
}

export const READ_TOPIC = [topic('read')]
export const WRITE_TOPIC = [topic('write')]
export const WORK = [group('read'), ...READ_TOPIC]
export const DESCRIBE_JOB = [group('describe'), ...READ_TOPIC]

export const text: JsonSchema = { type: 'string' }
export const count: JsonSchema = { type: 'integer', minimum: 0 }
export const list = (items: JsonSchema): JsonSchema => ({ type: 'array', items })
export const ref = (name: string): JsonSchema => ({ $ref: `#/components/schemas/${name}` })
export const object = (properties: Fields, required: readonly string[] = Object.keys(properties)): JsonSchema => ({
  type: 'object',
  properties,
  ...(required.length > 0 && { required }),
})
export const described = (schema: JsonSchema, description: string): JsonSchema => ({ ...schema, description })
export const flag = (description: string): JsonSchema => ({ type: 'boolean', description })
export const json = (schema: JsonSchema): Fields => ({ 'application/json': schema })

export const duration = described({ type: ['string', 'integer'] }, 'A duration such as 500ms, 30s or 15m, or a number of milliseconds.')
const anything = described({}, 'A string, or any JSON value.')
const headers: JsonSchema = {
  type: 'object',
  additionalProperties: { type: ['string', 'null', 'array'], items: { type: ['string', 'null'] } },
}

/** The fields that written and returned records have in common. */
export const CONTENT = {
  key: anything,
  keyBase64: described(text, 'The key in base64, if it is not UTF-8.'),
  value: described({}, 'A string, any JSON value, or null for a tombstone.'),
  valueBase64: described(text, 'The value in base64, if it is not UTF-8.'),
  headers,
  headersBase64: headers,
  keySchema: ref('SchemaNote'),
  valueSchema: ref('SchemaNote'),
}

export const DECODE = flag('Returns keys and values that are framed with a schema id as JSON.')
export const ENCODE = {
  encode: flag(
    "By default, JSON is encoded with the topic's subjects or refused. true also encodes after plain records. false writes it unchanged.",
  ),
}
export const writeResult = (properties: Fields): JsonSchema =>
  object(
    { ...properties, warning: described(text, "Present if a key or value was not encoded with its subject's latest version.") },
    Object.keys(properties),
  )

export const PLACEMENT = {
  partition: described(count, 'Default: chosen from the key, or any partition if there is no key.'),
  timestamp: described({ type: ['integer', 'string'] }, 'Milliseconds since 1970, or a date. Default: now.'),
}

export const DELAY = {
  delay: described({ type: ['number', 'string'] }, 'Writes the record after this delay: milliseconds, or a duration such as "15m".'),
  deliverAt: described({ type: ['number', 'string'] }, 'Writes the record at this time: milliseconds since 1970, or a date.'),
}

export const RESULT = { result: anything, resultBase64: described(text, 'The result in base64, if it is not UTF-8.') }

export const TRACE_HEADERS = {
  traceparent: described(
    text,
    'W3C trace context. It is added to each record that has no traceparent header. An invalid value is ignored.',
  ),
  tracestate: described(text, 'W3C trace state. It is added together with traceparent.'),
}
