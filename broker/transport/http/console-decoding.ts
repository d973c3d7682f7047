/** `POST /console/decode`: decodes keys and values that the console has from the gRPC API, such as those of jobs and delayed records. */
import { type Frame, frameOf, schemaNote } from '../../../schemas/framing.ts'
import type { Broker } from '../../broker.ts'
import { checkCount, invalidRequest } from '../../limits/request-checks.ts'
import type { Decoded } from '../../records/framed-records.ts'
import { accessOf, replyJson } from './exchange.ts'
import { isObject } from './json.ts'
import { parseBody } from './json-body.ts'
import { characterStart } from './record-text.ts'
import type { BodyExchange } from './request-body.ts'

const BODY_BYTES_MAX = 4 * 1024 * 1024
const FIELDS_MAX = 200
/** The fields of a request share this many bytes of JSON text equally. */
const PREVIEW_BYTES = 400_000
const SCHEMA_WAIT_MS = 2000

export async function decodeFields(exchange: BodyExchange, broker: Broker): Promise<void> {
  broker.checkServing()
  const access = await accessOf(broker, exchange)
  const { topic, fields } = (await parseBody(exchange, ['topic', 'fields'], BODY_BYTES_MAX)).json
  if (typeof topic !== 'string' || !Array.isArray(fields)) throw invalidRequest('expected a topic and a list of fields')
  // Subject ACLs do not protect an external registry.
  access.check('read', 'topic', topic)
  checkCount('fields', fields.length, FIELDS_MAX)
  const frames = fields.map(frameOfField)
  const framed = frames.filter((frame) => frame !== undefined)
  const decoding = broker.decoder.decode(framed, { access, waitMs: SCHEMA_WAIT_MS, namesBranches: true })
  const bytesMax = Math.floor(PREVIEW_BYTES / frames.length)
  const results: object[] = []
  for (const frame of frames) results.push(frame === undefined ? {} : previewOf(frame, (await decoding.next()).value as Decoded, bytesMax))
  replyJson(exchange, 200, { results })
}

/** `header` is the value of the record header that can name the schema. */
function frameOfField(field: unknown): Frame | undefined {
  const { bytes, header = '' } = isObject(field) ? field : {}
  if (typeof bytes !== 'string' || typeof header !== 'string') throw invalidRequest('the bytes and the header of a field must be base64')
  return frameOf(Buffer.from(bytes, 'base64'), Buffer.from(header, 'base64'))
}

function previewOf({ id }: Frame, decoded: Decoded, bytesMax: number): object {
  const schema = schemaNote(id, decoded)
  if ('error' in decoded) return { schema }
  // Copy the text, because a substring would keep all of it in memory.
  const start = Buffer.from(decoded.json.slice(0, bytesMax + 1))
  return { schema, text: start.toString('utf8', 0, characterStart(start, bytesMax)) }
}
