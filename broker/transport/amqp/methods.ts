/** The methods of AMQP 0-9-1 with RabbitMQ's extensions. Their types and codecs derive from one table. */
import type { FieldReader, FieldTypes, FieldWriter } from '../../exchanges/operations/field-codec.ts'
import { AmqpError } from './errors.ts'

type Types = FieldTypes & { bit: boolean }
type Definition = readonly [classId: number, methodId: number, fields: Readonly<Record<string, keyof Types>>]

const text = 'shortString'
const TUNE = { channelMax: 'short', frameMax: 'long', heartbeat: 'short' } as const
const CLOSE = { replyCode: 'short', replyText: text, classId: 'short', methodId: 'short' } as const
const NAMED = { reserved: 'short', name: text } as const
const BINDING = { reserved: 'short', destination: text, source: text, routingKey: text } as const
const OPTIONS = { noWait: 'bit', arguments: 'table' } as const
const ROUTE = { exchange: text, routingKey: text } as const

export const METHODS = {
  'connection.start': [10, 10, { major: 'octet', minor: 'octet', properties: 'table', mechanisms: 'longString', locales: 'longString' }],
  'connection.start-ok': [10, 11, { properties: 'table', mechanism: text, response: 'longString', locale: text }],
  'connection.tune': [10, 30, TUNE],
  'connection.tune-ok': [10, 31, TUNE],
  'connection.open': [10, 40, { virtualHost: text, reserved: text, insist: 'bit' }],
  'connection.open-ok': [10, 41, { reserved: text }],
  'connection.close': [10, 50, CLOSE],
  'connection.close-ok': [10, 51, {}],
  'connection.blocked': [10, 60, { reason: text }],
  'connection.unblocked': [10, 61, {}],
  'connection.update-secret': [10, 70, { secret: 'longString', reason: text }],
  'connection.update-secret-ok': [10, 71, {}],
  'channel.open': [20, 10, { reserved: text }],
  'channel.open-ok': [20, 11, { reserved: 'long' }],
  'channel.flow': [20, 20, { active: 'bit' }],
  'channel.flow-ok': [20, 21, { active: 'bit' }],
  'channel.close': [20, 40, CLOSE],
  'channel.close-ok': [20, 41, {}],
  'access.request': [30, 10, { realm: text, exclusive: 'bit', passive: 'bit', active: 'bit', write: 'bit', read: 'bit' }],
  'access.request-ok': [30, 11, { ticket: 'short' }],
  'exchange.declare': [40, 10, { ...NAMED, type: text, passive: 'bit', durable: 'bit', autoDelete: 'bit', internal: 'bit', ...OPTIONS }],
  'exchange.declare-ok': [40, 11, {}],
  'exchange.delete': [40, 20, { ...NAMED, ifUnused: 'bit', noWait: 'bit' }],
  'exchange.delete-ok': [40, 21, {}],
  'exchange.bind': [40, 30, { ...BINDING, ...OPTIONS }],
  'exchange.bind-ok': [40, 31, {}],
  'exchange.unbind': [40, 40, { ...BINDING, ...OPTIONS }],
  'exchange.unbind-ok': [40, 51, {}],
  'queue.declare': [50, 10, { ...NAMED, passive: 'bit', durable: 'bit', exclusive: 'bit', autoDelete: 'bit', ...OPTIONS }],
  'queue.declare-ok': [50, 11, { name: text, messageCount: 'long', consumerCount: 'long' }],
  'queue.bind': [50, 20, { ...BINDING, ...OPTIONS }],
  'queue.bind-ok': [50, 21, {}],
  'queue.purge': [50, 30, { ...NAMED, noWait: 'bit' }],
  'queue.purge-ok': [50, 31, { messageCount: 'long' }],
  'queue.delete': [50, 40, { ...NAMED, ifUnused: 'bit', ifEmpty: 'bit', noWait: 'bit' }],
  'queue.delete-ok': [50, 41, { messageCount: 'long' }],
  'queue.unbind': [50, 50, { ...BINDING, arguments: 'table' }],
  'queue.unbind-ok': [50, 51, {}],
  'basic.qos': [60, 10, { prefetchSize: 'long', prefetchCount: 'short', global: 'bit' }],
  'basic.qos-ok': [60, 11, {}],
  'basic.consume': [60, 20, { ...NAMED, consumerTag: text, noLocal: 'bit', noAck: 'bit', exclusive: 'bit', ...OPTIONS }],
  'basic.consume-ok': [60, 21, { consumerTag: text }],
  'basic.cancel': [60, 30, { consumerTag: text, noWait: 'bit' }],
  'basic.cancel-ok': [60, 31, { consumerTag: text }],
  'basic.publish': [60, 40, { reserved: 'short', ...ROUTE, mandatory: 'bit', immediate: 'bit' }],
  'basic.return': [60, 50, { replyCode: 'short', replyText: text, ...ROUTE }],
  'basic.deliver': [60, 60, { consumerTag: text, tag: 'longLong', redelivered: 'bit', ...ROUTE }],
  'basic.get': [60, 70, { ...NAMED, noAck: 'bit' }],
  'basic.get-ok': [60, 71, { tag: 'longLong', redelivered: 'bit', ...ROUTE, messageCount: 'long' }],
  'basic.get-empty': [60, 72, { reserved: text }],
  'basic.ack': [60, 80, { tag: 'longLong', multiple: 'bit' }],
  'basic.reject': [60, 90, { tag: 'longLong', requeue: 'bit' }],
  'basic.recover-async': [60, 100, { requeue: 'bit' }],
  'basic.recover': [60, 110, { requeue: 'bit' }],
  'basic.recover-ok': [60, 111, {}],
  'basic.nack': [60, 120, { tag: 'longLong', multiple: 'bit', requeue: 'bit' }],
  'confirm.select': [85, 10, { noWait: 'bit' }],
  'confirm.select-ok': [85, 11, {}],
  'tx.select': [90, 10, {}],
  'tx.select-ok': [90, 11, {}],
  'tx.commit': [90, 20, {}],
  'tx.commit-ok': [90, 21, {}],
  'tx.rollback': [90, 30, {}],
  'tx.rollback-ok': [90, 31, {}],
} as const satisfies Record<string, Definition>

export type MethodName = keyof typeof METHODS
type Values<Fields extends Definition[2]> = { readonly [Field in keyof Fields]: Types[Fields[Field]] }
export type Method<Name extends MethodName = MethodName> = { [One in Name]: { readonly is: One } & Values<(typeof METHODS)[One][2]> }[Name]

const DEFINITIONS = Object.entries<Definition>(METHODS)
const NAMES = new Map(DEFINITIONS.map(([name, [classId, methodId]]) => [(classId << 16) + methodId, name]))
const FIELDS = new Map(DEFINITIONS.map(([name, [, , fields]]) => [name, Object.entries(fields)]))

/** The bits of a method are adjacent, and share one octet. */
export function readMethod(reader: FieldReader): Method {
  const [classId, methodId] = [reader.short(), reader.short()]
  const name = NAMES.get((classId << 16) + methodId)
  if (name === undefined) throw new AmqpError('NOT_IMPLEMENTED', `method ${methodId} of class ${classId} is not supported`)
  const method: Record<string, unknown> = { is: name }
  let bits: number | undefined
  for (const [field, type] of FIELDS.get(name) ?? []) {
    if (type === 'bit') {
      bits = bits === undefined ? reader.octet() : bits >> 1
      method[field] = (bits & 1) === 1
      continue
    }
    const value = (method[field] = reader[type]())
    if (typeof value === 'string' && !value.isWellFormed()) throw new AmqpError('SYNTAX_ERROR', `the ${field} of ${name} is not UTF-8`)
  }
  reader.checkEnd()
  return method as Method
}

export function writeMethod(writer: FieldWriter, method: Method): void {
  const [classId, methodId] = METHODS[method.is]
  writer.short(classId)
  writer.short(methodId)
  if (method.is === 'basic.deliver') return writeDeliver(writer, method)
  const fields = FIELDS.get(method.is) ?? []
  let [bits, bitCount] = [0, 0]
  for (const [at, [field, type]] of fields.entries()) {
    const value = Reflect.get(method, field) as never
    if (type !== 'bit') writer[type](value)
    else {
      bits |= Number(value) << bitCount++
      if (fields[at + 1]?.[1] !== 'bit') writer.octet(bits)
    }
  }
}

/** Bypasses the table, because this runs for every message. */
function writeDeliver(writer: FieldWriter, method: Method<'basic.deliver'>): void {
  writer.shortString(method.consumerTag)
  writer.longLong(method.tag)
  writer.octet(Number(method.redelivered))
  writer.shortString(method.exchange)
  writer.shortString(method.routingKey)
}

/** `cause` is the client's method that has failed. */
export function closeMethod(is: 'channel.close' | 'connection.close', { replyCode, replyText }: AmqpError, cause?: MethodName): Method {
  const [classId, methodId] = cause === undefined ? [0, 0] : METHODS[cause]
  return { is, replyCode, replyText, classId, methodId }
}
