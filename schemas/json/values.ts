/** The types and the equality of JSON values, whose numbers can be raw JSON. */
import { canonicalDecimal } from '../../protocol/json/decimal.ts'
import { isJsonObject, numberText, sortedJson } from '../exact-json.ts'
import { isMultiple } from './numbers.ts'

/** JSON's types, made disjoint. */
export const KINDS = ['null', 'boolean', 'integer', 'non-integer number', 'string', 'array', 'object'] as const
export type Kind = (typeof KINDS)[number]

const EXPONENT_DIGITS_MAX = 20

export function kindOf(value: unknown): Kind {
  if (typeof value === 'string') return 'string'
  if (typeof value === 'number') return Number.isInteger(value) ? 'integer' : 'non-integer number'
  if (typeof value === 'boolean') return 'boolean'
  if (value === null) return 'null'
  if (Array.isArray(value)) return 'array'
  const number = numberText(value)
  if (number === undefined) return 'object'
  return isMultiple(number, '1') ? 'integer' : 'non-integer number'
}

export function isNumeric(kind: Kind): boolean {
  return kind === 'integer' || kind === 'non-integer number'
}

/** Equal for equal values, whatever the order of their properties and the spelling of their numbers. */
export function valueKey(value: unknown): string {
  if (Array.isArray(value)) return `[${value.map(valueKey).join()}]`
  if (isJsonObject(value)) {
    const members = Object.keys(value).map((name) => `${JSON.stringify(name)}:${valueKey(value[name])}`)
    return `{${members.sort().join()}}`
  }
  const number = numberText(value)
  return number === undefined ? JSON.stringify(value) : (canonicalDecimal(number, EXPONENT_DIGITS_MAX) ?? number)
}

export function excerpt(value: unknown): string {
  const text = sortedJson(value)
  return text.length > 80 ? `${text.slice(0, 80)}…` : text
}
