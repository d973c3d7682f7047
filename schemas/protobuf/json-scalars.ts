/** Validates the JSON of scalars and enums, and converts it to the wire format. */
import { type DescEnum, ScalarType } from '@bufbuild/protobuf'
import type { BinaryWriter } from '@bufbuild/protobuf/wire'
import { canonicalDecimal } from '../../protocol/json/decimal.ts'
import { numberText } from '../exact-json.ts'

export type Scalar = string | boolean | number | bigint | Buffer

export function check(isValid: boolean, path: string, expected: string): asserts isValid {
  if (!isValid) throw new Error(`${path}: expected ${expected}`)
}

/** As in ProtoJSON, a number can be quoted. */
export function scalarOf(type: ScalarType, json: unknown, path: string): Scalar {
  if (type === ScalarType.BYTES) return base64Bytes(json, path)
  if (type === ScalarType.STRING) {
    check(typeof json === 'string' && json.isWellFormed(), path, 'a string of valid Unicode')
    return json
  }
  if (type === ScalarType.BOOL) {
    check(typeof json === 'boolean', path, 'true or false')
    return json
  }
  const text = typeof json === 'string' ? json : (numberText(json) ?? '')
  const decimal = canonicalDecimal(text, 3)
  if (type !== ScalarType.FLOAT && type !== ScalarType.DOUBLE) return integerOf(ScalarType[type], decimal ?? '', path)
  const number = type === ScalarType.FLOAT ? Math.fround(Number(text)) : Number(text)
  const isValid = decimal === undefined ? /^(NaN|-?Infinity)$/.test(text) : Number.isFinite(number)
  check(isValid, path, `a number in the range of a ${ScalarType[type].toLowerCase()}`)
  return number
}

function integerOf(typeName: string, decimal: string, path: string): number | bigint {
  const count = 1n << BigInt(typeName.slice(-2))
  const min = /^(UINT|FIXED)/.test(typeName) ? 0n : -count / 2n
  const [, digits, exponent = '0'] = /^(-?\d{1,20})(?:e(\d\d?))?$/.exec(decimal) ?? []
  const value = digits === undefined ? undefined : BigInt(digits) * 10n ** BigInt(exponent)
  if (value === undefined || value < min || value >= min + count)
    throw new Error(`${path}: expected an integer from ${min} to ${min + count - 1n}`)
  return typeName.endsWith('32') ? Number(value) : value
}

export function base64Bytes(json: unknown, path: string): Buffer {
  check(typeof json === 'string', path, 'base64')
  const bytes = Buffer.from(json, 'base64')
  check(bytes.toString('base64url') === json.replace(/==?$/, '').replaceAll('+', '-').replaceAll('/', '_'), path, 'base64')
  return bytes
}

/** With `isOpen`, any 32-bit number is accepted. */
export function enumNumber(type: DescEnum, isOpen: boolean, json: unknown, path: string): number {
  if (json === null && type.typeName === 'google.protobuf.NullValue') return 0
  const declared = type.values.find(({ name, number }) => json === name || json === number)
  if (declared !== undefined) return declared.number
  if (isOpen && typeof json === 'number' && json === (json | 0)) return json
  throw new Error(`${path}: expected one of ${type.values.map(({ name }) => name).join(', ')}`)
}

/** A negative zero is not the default. */
export function isZero(value: Scalar): boolean {
  return typeof value === 'object' ? value.length === 0 : typeof value === 'number' ? Object.is(value, 0) : !value
}

export function writeScalar(writer: BinaryWriter, type: ScalarType, value: Scalar): void {
  writer[ScalarType[type].toLowerCase() as Lowercase<keyof typeof ScalarType>](value as never)
}
