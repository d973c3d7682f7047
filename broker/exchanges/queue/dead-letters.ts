/** Builds a dead letter, with RabbitMQ's `x-death` headers. Pure. */
import type { StoredQueue } from '../../../protocol/gen/tidemark/v1/topology.ts'
import type { QueueOptions } from '../arguments.ts'
import { integerOf, itemsOf } from '../fields.ts'
import { textField, textOf } from '../operations/text-fields.ts'
import type { FieldTable, FieldValue } from '../message.ts'
import { decodeProperties, encodeProperties } from '../operations/field-codec.ts'
import { routingKeysOf } from '../routing.ts'
import type { QueuedMessage } from '../stores/store.ts'
import type { DeathReason } from './queue-parts.ts'

export function deadLetterOf(
  { stored, options }: { readonly stored: StoredQueue; readonly options: QueueOptions },
  message: QueuedMessage,
  reason: DeathReason,
  nowMs: number,
): { readonly letter: QueuedMessage; readonly headers: FieldTable } {
  const { expiration, ...properties } = decodeProperties(message.properties)
  const headers = new Map(properties.headers)
  const cause = Object.entries({ reason, queue: stored.name, exchange: message.exchange })
  const deaths = itemsOf(headers.get('x-death')).filter((item) => item.type === 'F')
  const earlier = deaths.find(({ value }) => textOf(value.get('queue')) === stored.name && textOf(value.get('reason')) === reason)
  const death = new Map<string, FieldValue>(earlier?.value)
  death.set('count', { type: 'l', value: BigInt((integerOf(death.get('count')) ?? 0) + 1) })
  if (earlier === undefined) {
    for (const [name, text] of cause) death.set(name, textField(text))
    death.set('time', { type: 'T', value: BigInt(Math.floor(nowMs / 1000)) })
    death.set('routing-keys', { type: 'A', value: routingKeysOf(message.routingKey, headers).map(textField) })
    if (expiration !== undefined) death.set('original-expiration', textField(expiration))
  }
  headers.set('x-death', { type: 'A', value: [{ type: 'F', value: death }, ...deaths.filter((other) => other !== earlier)] })
  for (const [name, text] of cause) {
    if (!headers.has(`x-first-death-${name}`)) headers.set(`x-first-death-${name}`, textField(text))
    headers.set(`x-last-death-${name}`, textField(text))
  }
  const letter = {
    exchange: options.deadLetterExchange ?? '',
    routingKey: options.deadLetterKey ?? message.routingKey,
    properties: encodeProperties({ ...properties, headers }),
    body: message.body,
    ttlMs: undefined,
    delayMs: 0,
    path: reason === 'rejected' ? [] : [...message.path, stored.resource],
  }
  // The letter keeps the header, but is not routed by it.
  if (options.deadLetterKey !== undefined) headers.delete('CC')
  return { letter, headers }
}
