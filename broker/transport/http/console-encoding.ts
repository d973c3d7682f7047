/** `POST /console/encode`: encodes a key and a value without writing them, so that the console can show the warnings first. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { TOPIC_NAME_MAX_LENGTH } from '../../../protocol/naming/names.ts'
import { textContent } from '../../../protocol/json/record-input.ts'
import type { Broker } from '../../broker.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { accessOf, replyJson } from './exchange.ts'
import { parseBody } from './json-body.ts'
import { BODY_BYTES_MAX } from './record-writes.ts'
import type { BodyExchange } from './request-body.ts'
import { hasRegistry, RequestEncoding } from './request-encoding.ts'

/** Without a key and a value, responds with the subjects of the topic. A key alone is that of a tombstone. */
export async function encodeFields(exchange: BodyExchange, broker: Broker): Promise<void> {
  broker.checkServing()
  const access = await accessOf(broker, exchange)
  const { json } = await parseBody(exchange, ['topic', 'key', 'value', 'message'], BODY_BYTES_MAX)
  const { topic, key, value, message } = json as Readonly<Record<string, string | undefined>>
  if (Object.values(json).some((field) => typeof field !== 'string') || topic === undefined || topic.length > TOPIC_NAME_MAX_LENGTH)
    throw invalidRequest('expected a topic, and optionally a key, a value and a message, all as text')
  access.check('write', 'topic', topic)
  if (key === undefined && value === undefined) {
    const found = hasRegistry(broker) ? await broker.encoder.subjects.find(topic, false) : {}
    const readable = Object.entries(TidemarkError.is(found) ? {} : found).flatMap(([part, subject]) =>
      subject !== undefined && (broker.config.schemaRegistryUrl !== '' || access.allows('read', 'subject', subject.name))
        ? { part, subject }
        : [],
    )
    const subjects = await Promise.all(readable.map(async ({ part, subject }) => ({ part, ...(await subject.latest.load()) })))
    return replyJson(exchange, 200, { subjects })
  }
  const encoding = new RequestEncoding(exchange, broker, access)
  const content = value === undefined ? { ...textContent({ key, value: '' }), value: null } : textContent({ key, value }, message)
  const { records, refusal, warnings } = await encoding.encode(topic, [content], String, true)
  if (refusal !== undefined) throw refusal
  replyJson(exchange, 200, { key: records[0]?.key?.toString('base64'), value: records[0]?.value?.toString('base64'), warnings })
}
