/** Span names and attributes. They follow the OpenTelemetry semantic conventions for messaging, which are not stable yet. */
import { splitAddress } from '../../protocol/naming/addresses.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { isError } from '../../runtime/identity.ts'
import type { Receipt } from '../types.ts'
import type { ProcessEvent, SendEvent } from './events.ts'
import { type Attributes, SPAN_KIND, type SpanOptions } from './opentelemetry.ts'

export interface SpanDescription extends SpanOptions {
  readonly name: string
}

/** The attribute of a span for a single record whose value is null. */
export const TOMBSTONE: Readonly<Attributes> = { 'messaging.kafka.message.tombstone': true }

/**
 * The attributes of every span of a client. The system is `kafka`, because tracing backends then show topics, partitions and consumer groups.
 * The server is a bootstrap address, because one operation can involve several nodes.
 */
export function clientAttributes(clientId: string, bootstrapAddress: string): Attributes {
  const server = splitAddress(bootstrapAddress)
  return {
    'messaging.system': 'kafka',
    ...(clientId !== '' && { 'messaging.client.id': clientId }),
    ...(server !== undefined && { 'server.address': server.host, 'server.port': server.port }),
  }
}

export function sendSpan({ topic, count }: SendEvent, client: Attributes): SpanDescription {
  const attributes = operationAttributes('send', topic, client)
  if (count !== 1) attributes['messaging.batch.message_count'] = count
  return { name: `send ${topic}`, kind: SPAN_KIND.producer, attributes }
}

export function processSpan({ topic, partition, offset, count, group, attempt }: ProcessEvent, client: Attributes): SpanDescription {
  const attributes = operationAttributes('process', topic, client)
  attributes['messaging.destination.partition.id'] = String(partition)
  if (count === undefined) attributes['messaging.kafka.offset'] = Number(offset)
  else attributes['messaging.batch.message_count'] = count
  if (group !== undefined) attributes['messaging.consumer.group.name'] = group
  if (attempt !== undefined) attributes['messaging.tidemark.attempt'] = attempt
  return { name: `process ${topic}`, kind: SPAN_KIND.consumer, attributes }
}

export interface TracedStep {
  readonly topic: string
  readonly runId: string
  readonly name: string
  readonly attempt: number
}

/** The name of the step is an attribute, because such names can be as many as the items of a loop. */
export function stepSpan({ topic, runId, name, attempt }: TracedStep, client: Attributes): SpanDescription {
  const step = { 'messaging.message.conversation_id': runId, 'messaging.tidemark.step': name, 'messaging.tidemark.attempt': attempt }
  return { name: `process ${topic}`, kind: SPAN_KIND.consumer, attributes: { ...operationAttributes('process', topic, client), ...step } }
}

export function transactionSpan(client: Attributes): SpanDescription {
  return { name: 'transaction', kind: SPAN_KIND.client, attributes: { ...client, 'messaging.operation.name': 'transaction' } }
}

/** The position of a record that was sent. A delayed record has none yet, and a send with `acks: 'none'` has no offset. */
export function receiptAttributes({ partition, offset }: Receipt): Attributes {
  return {
    ...(partition >= 0 && { 'messaging.destination.partition.id': String(partition) }),
    ...(offset >= 0n && { 'messaging.kafka.offset': Number(offset) }),
  }
}

export function errorAttributes(error: unknown): Attributes {
  return { 'error.type': TidemarkError.is(error) ? error.code : isError(error) ? error.name : '_OTHER' }
}

function operationAttributes(operation: 'send' | 'process', topic: string, client: Attributes): Attributes {
  return { ...client, 'messaging.operation.name': operation, 'messaging.operation.type': operation, 'messaging.destination.name': topic }
}
