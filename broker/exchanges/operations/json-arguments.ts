/** Converts the arguments of declarations to JSON and back. Only the width of integers is lost, which routing ignores. Pure. */
import { thrownMessage } from '../../../runtime/identity.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { integerOf } from '../fields.ts'
import { textField } from './text-fields.ts'
import type { FieldTable, FieldValue } from '../message.ts'
import { decodeTable, encodeTable } from './field-codec.ts'

/** The only key of an object that stands for a value without a JSON equivalent, such as a timestamp. */
const ENCODED = '$amqp'
/** An AMQP client must fit its arguments into one frame. */
const JSON_BYTES_MAX = 128 * 1024

export function formatArguments(table: FieldTable): string {
  return JSON.stringify(Object.fromEntries(Array.from(table, ([name, field]) => [name, exactJsonOf(field)])))
}

export function parseArguments(json = '{}'): FieldTable {
  try {
    if (Buffer.byteLength(json) > JSON_BYTES_MAX) throw invalidRequest(`they exceed ${JSON_BYTES_MAX} bytes`)
    const parsed: unknown = JSON.parse(json)
    if (typeof parsed !== 'object' || parsed === null || Array.isArray(parsed)) throw invalidRequest('expected a JSON object')
    // Applies the codec's limits. Otherwise no node could read the stored table.
    return decodeTable(encodeTable(tableOf(parsed)))
  } catch (error) {
    throw invalidRequest(`the arguments are invalid: ${thrownMessage(error)}`)
  }
}

function exactJsonOf(field: FieldValue): unknown {
  if (Number.isSafeInteger(integerOf(field))) return integerOf(field)
  const encode = (one: FieldValue): Buffer => encodeTable(new Map([['', one]]))
  const [json, bytes] = [nearestJsonOf(field), encode(field)]
  return encode(fieldOf(json)).equals(bytes) ? json : { [ENCODED]: bytes.toString('base64') }
}

function nearestJsonOf(field: FieldValue): unknown {
  const { type, value } = field
  if (type === 'A') return value.map(nearestJsonOf)
  if (type === 'F' && !value.has(ENCODED)) return Object.fromEntries(Array.from(value, ([name, one]) => [name, nearestJsonOf(one)]))
  if (type === 'S') return value.toString()
  if (type === 't') return value
  const number = type === 'd' ? value : integerOf(field)
  return number !== undefined && Math.abs(number) <= Number.MAX_SAFE_INTEGER ? number : null
}

function tableOf(json: object): FieldTable {
  return new Map(Object.entries(json).map(([name, value]) => [name, fieldOf(value)]))
}

function fieldOf(value: unknown): FieldValue {
  if (typeof value === 'string') return textField(value)
  if (typeof value === 'boolean') return { type: 't', value }
  if (typeof value === 'number') {
    if (Math.abs(value) > Number.MAX_SAFE_INTEGER) throw invalidRequest(`${value} is too large to be exact`)
    return Number.isInteger(value) ? { type: 'l', value: BigInt(value) } : { type: 'd', value }
  }
  if (typeof value !== 'object' || value === null) return { type: 'V', value: null }
  if (Array.isArray(value)) return { type: 'A', value: value.map(fieldOf) }
  if (!(ENCODED in value)) return { type: 'F', value: tableOf(value) }
  const field = decodeTable(Buffer.from(String(value[ENCODED]), 'base64')).get('')
  if (field === undefined) throw invalidRequest(`${ENCODED} has no value`)
  return field
}
