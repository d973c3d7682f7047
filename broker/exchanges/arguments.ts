/** Validates and compares the arguments of declarations. As in RabbitMQ, an argument without a rule is ignored. Pure. */
import { isUtf8 } from 'node:buffer'
import { DELAY_MAX_MS } from '../../protocol/records/delays.ts'
import { PRIORITY_MAX } from '../../protocol/records/priorities.ts'
import { integerOf, isSameField, itemsOf, scalarText } from './fields.ts'
import { textOf } from './operations/text-fields.ts'
import type { FieldTable, FieldValue } from './message.ts'
import { ExchangeError } from './operations/exchange-error.ts'
import { SHORT_STRING_BYTES_MAX } from './operations/field-codec.ts'

export const EXCHANGE_TYPES: readonly string[] = ['direct', 'fanout', 'topic', 'headers']
export const DELAYED_TYPE = 'x-delayed-message'
/** Lists the arguments that a redeclaration does not compare, because they replace a RabbitMQ policy that applications do not know. */
export const OPERATOR_ARGUMENTS = 'x-operator-arguments'

interface Rule {
  readonly expected: string
  readonly accepts: (field: FieldValue) => boolean
}

type Rules = ReadonlyMap<string, Rule>

const NAME: Rule = {
  expected: 'a name in UTF-8',
  accepts: ({ type, value }) => type === 'S' && value.length <= SHORT_STRING_BYTES_MAX && isUtf8(value),
}
const NAMES: Rule = { expected: 'a list of names', accepts: (field) => field.type === 'A' && field.value.every(NAME.accepts) }
/** Tunes RabbitMQ's storage or replication, and does not affect clients. */
const HINT: Rule = { expected: '', accepts: () => true }
/** Changes the delivery in RabbitMQ or one of its plugins, so ignoring it would break the application silently. */
export const UNSUPPORTED: Rule = { expected: '', accepts: () => false }

export const QUEUE_RULES: Rules = new Map([
  ['x-message-ttl', integer(0, DELAY_MAX_MS)],
  ['x-expires', integer(1, DELAY_MAX_MS)],
  ['x-dead-letter-exchange', NAME],
  ['x-dead-letter-routing-key', NAME],
  ['x-dead-letter-strategy', oneOf('at-most-once', 'at-least-once')],
  ['x-max-length', integer(0, Number.MAX_SAFE_INTEGER)],
  ['x-overflow', oneOf('drop-head', 'reject-publish')],
  ['x-delivery-limit', integer(-1, Number.MAX_SAFE_INTEGER)],
  ['x-max-priority', integer(0, PRIORITY_MAX)],
  ['x-single-active-consumer', { expected: 'a boolean', accepts: ({ type }) => type === 't' }],
  ['x-queue-type', oneOf('classic', 'quorum')],
  [OPERATOR_ARGUMENTS, NAMES],
  ['x-queue-mode', HINT],
  ['x-queue-version', HINT],
  ['x-queue-leader-locator', HINT],
  ['x-queue-master-locator', HINT],
  ['x-quorum-initial-group-size', HINT],
  ['x-ha-policy', HINT],
  ['x-max-length-bytes', UNSUPPORTED],
  ['x-consumer-timeout', UNSUPPORTED],
  ['x-delayed-retry-type', UNSUPPORTED],
  ['x-message-deduplication', UNSUPPORTED],
  ['x-max-age', UNSUPPORTED],
  ['x-stream-max-segment-size-bytes', UNSUPPORTED],
])

export const EXCHANGE_RULES: Rules = new Map([
  ['alternate-exchange', NAME],
  [OPERATOR_ARGUMENTS, NAMES],
  ['x-delayed-type', oneOf(...EXCHANGE_TYPES)],
])

export const CONSUMER_RULES: Rules = new Map([
  ['x-priority', { expected: '0, because consumer priorities are not supported', accepts: (field) => integerOf(field) === 0 }],
  ['x-stream-offset', UNSUPPORTED],
  ['x-stream-filter', UNSUPPORTED],
  ['x-stream-match-unfiltered', UNSUPPORTED],
])

export const MATCH_RULE: Rule = oneOf('all', 'any', 'all-with-x', 'any-with-x')

/** A limit that is not set is infinite. */
export interface QueueOptions {
  readonly ttlMs: number
  readonly expiresMs: number
  readonly lengthMax: number
  readonly redeliveriesMax: number
  /** After this many redeliveries, a requeued message moves to the back. RabbitMQ would drop it at its default limit of 20. */
  readonly headRedeliveriesMax: number
  readonly rejectsPublish: boolean
  readonly deadLetterExchange: string | undefined
  readonly deadLetterKey: string | undefined
  /** A dead letter stays in the queue while a target is full or missing. */
  readonly keepsDeadLetters: boolean
  readonly hasSingleConsumer: boolean
  readonly isQuorum: boolean
  /** 0 unless the queue has `x-max-priority`. */
  readonly priorityMax: number
}

export function queueOptionsOf(table: FieldTable): QueueOptions {
  const limit = (name: string): number => {
    const value = integerOf(table.get(name)) ?? -1
    return value < 0 ? Number.POSITIVE_INFINITY : value
  }
  const isQuorum = textOf(table.get('x-queue-type')) === 'quorum'
  const deliveryLimit = integerOf(table.get('x-delivery-limit'))
  const quorumHeadMax = deliveryLimit === undefined ? 20 : deliveryLimit < 0 ? 0 : Number.POSITIVE_INFINITY
  return {
    ttlMs: limit('x-message-ttl'),
    expiresMs: limit('x-expires'),
    lengthMax: limit('x-max-length'),
    redeliveriesMax: limit('x-delivery-limit'),
    headRedeliveriesMax: isQuorum ? quorumHeadMax : Number.POSITIVE_INFINITY,
    rejectsPublish: table.has('x-max-length') && textOf(table.get('x-overflow')) === 'reject-publish',
    deadLetterExchange: textOf(table.get('x-dead-letter-exchange')),
    deadLetterKey: textOf(table.get('x-dead-letter-routing-key')),
    keepsDeadLetters: textOf(table.get('x-dead-letter-strategy')) === 'at-least-once',
    hasSingleConsumer: table.get('x-single-active-consumer')?.value === true,
    isQuorum,
    // RabbitMQ treats 0 like 1.
    priorityMax: table.has('x-max-priority') ? integerOf(table.get('x-max-priority')) || 1 : 0,
  }
}

export function checkArguments(title: string, rules: Rules, table: FieldTable): void {
  for (const [name, field] of table) {
    const rule = rules.get(name)
    if (rule === UNSUPPORTED) throw invalidArgument(title, name, 'tidemark does not support it')
    if (rule?.accepts(field) === false) throw invalidArgument(title, name, `expected ${rule.expected}`)
  }
}

/** Omits the unknown `x-` arguments, so that a later version that supports one does not find a value that nobody has validated. */
export function withoutUnknown(rules: Rules, table: FieldTable): FieldTable {
  return new Map([...table].filter(([name]) => !isUnknown(rules, name)))
}

/** Refuses the arguments that `withoutUnknown` would omit. */
export function checkKnownArguments(title: string, rules: Rules, table: FieldTable): void {
  for (const name of table.keys()) if (isUnknown(rules, name)) throw invalidArgument(title, name, 'tidemark does not support it')
}

export function invalidArgument(title: string, name: string, problem: string): ExchangeError {
  return new ExchangeError('PRECONDITION_FAILED', `invalid arg '${name}' for ${title}: ${problem}`)
}

export function checkSameArguments(title: string, rules: Rules, received: FieldTable, current: FieldTable): void {
  const exempt = [OPERATOR_ARGUMENTS, ...itemsOf(current.get(OPERATOR_ARGUMENTS)).map(textOf)]
  for (const [name, rule] of rules) {
    if (rule === HINT || exempt.includes(name) || isSameField(received.get(name), current.get(name))) continue
    const absent = name === 'x-queue-type' ? 'classic' : 'none'
    checkSame(title, name, scalarText(received.get(name)) ?? absent, scalarText(current.get(name)) ?? absent)
  }
}

export function checkSame(title: string, name: string, received: string | boolean, current: string | boolean): void {
  if (received === current) return
  throw new ExchangeError(
    'PRECONDITION_FAILED',
    `inequivalent arg '${name}' for ${title}: received '${received}' but current is '${current}'`,
  )
}

function isUnknown(rules: Rules, name: string): boolean {
  return name.startsWith('x-') && !rules.has(name)
}

function integer(min: number, max: number): Rule {
  const isInRange = (value: number | undefined): boolean => value !== undefined && value >= min && value <= max
  return { expected: `an integer from ${min} to ${max}`, accepts: (field) => isInRange(integerOf(field)) }
}

function oneOf(...values: readonly string[]): Rule {
  return { expected: `one of ${values.join(', ')}`, accepts: (field) => values.includes(textOf(field) ?? '') }
}
