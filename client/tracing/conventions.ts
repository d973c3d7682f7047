/** Span names and attributes. They follow the OpenTelemetry semantic conventions for messaging, which are not stable yet. */
import { TidemarkError } from '../../protocol/errors.ts'
import { isError } from '../../runtime/identity.ts'
import type { Receipt } from '../types.ts'
import type { ProcessEvent, SendEvent } from './events.ts'
import { type Attributes, SPAN_KIND, type SpanOptions } from './opentelemetry.ts'

export interface SpanDescription extends SpanOptions {
  readonly name: string
}

export function sendSpan({ topic, count }: SendEvent, clientId: string): SpanDescription {
  const attributes = operationAttributes('send', topic, clientId)
  if (count !== 1) attributes['messaging.batch.message_count'] = count
  return { name: `send ${topic}`, kind: SPAN_KIND.producer, attributes }
}

export function processSpan({ topic, partition, offset, count, group, attempt }: ProcessEvent, clientId: string): SpanDescription {
  const attributes = operationAttributes('process', topic, clientId)
  attributes['messaging.destination.partition.id'] = String(partition)
  if (count === undefined) attributes['messaging.kafka.offset'] = Number(offset)
  else attributes['messaging.batch.message_count'] = count
  if (group !== undefined) attributes['messaging.consumer.group.name'] = group
  if (attempt !== undefined) attributes['messaging.tidemark.attempt'] = attempt
  return { name: `process ${topic}`, kind: SPAN_KIND.consumer, attributes }
}

export function transactionSpan(clientId: string): SpanDescription {
  return { name: 'transaction', kind: SPAN_KIND.client, attributes: systemAttributes('transaction', clientId) }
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

function operationAttributes(operation: 'send' | 'process', topic: string, clientId: string): Attributes {
  const attributes = systemAttributes(operation, clientId)
  attributes['messaging.operation.type'] = operation
  attributes['messaging.destination.name'] = topic
  return attributes
}

/** The system is `kafka`, because tracing backends then show topics, partitions and consumer groups. */
function systemAttributes(operation: string, clientId: string): Attributes {
  const attributes: Attributes = { 'messaging.system': 'kafka', 'messaging.operation.name': operation }
  if (clientId !== '') attributes['messaging.client.id'] = clientId
  return attributes
}
