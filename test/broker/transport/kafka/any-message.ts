/** Generates arbitrary messages of a schema for property tests. */
import type { Field, Fields } from '../../../../broker/transport/kafka/schema.ts'
import { fc } from '../../../support/properties.ts'

/** Generates arbitrary values of `field`. Omits the members that `version` lacks, so that they decode to their defaults. */
export function anyMessage(field: Field, version: number): fc.Arbitrary<unknown> {
  if (typeof field === 'string') return anyScalar(field)
  if (Array.isArray(field)) {
    const elements = fc.array(anyMessage(field.at(-1) as Field, version), { maxLength: 3 })
    return field.length === 2 && String(field[0]).startsWith('?') ? fc.option(elements) : elements
  }
  const members = Object.entries(field as Fields).filter(([name, member]) => name !== '$' && isIn(member, version))
  return fc.record(Object.fromEntries(members.map(([name, member]) => [name, anyMessage(member, version)])))
}

function isIn(field: Field, version: number): boolean {
  const rule = typeof field === 'string' ? field : Array.isArray(field) ? (field.length === 2 ? field[0] : '') : (field as Fields)['$']
  const [, from = '0', open, to] = /(?:^| )(\d+)(?:(\+)|-(\d+))/.exec(String(rule ?? '')) ?? []
  return version >= Number(from) && (open !== undefined || to === undefined || version <= Number(to))
}

function anyScalar(rule: string): fc.Arbitrary<unknown> {
  const [, type, nullable] = /^([a-z]+\d*)(\?)?/.exec(rule) ?? []
  const values: Record<string, fc.Arbitrary<unknown>> = {
    bool: fc.boolean(),
    int8: fc.integer({ min: -(2 ** 7), max: 2 ** 7 - 1 }),
    int16: fc.integer({ min: -(2 ** 15), max: 2 ** 15 - 1 }),
    uint16: fc.integer({ min: 0, max: 2 ** 16 - 1 }),
    int32: fc.integer(),
    int64: fc.maxSafeInteger(),
    float64: fc.double(),
    string: fc.string({ unit: 'binary' }),
    uuid: fc.uint8Array({ minLength: 16, maxLength: 16 }).map((id) => Buffer.from(id).toString('base64url')),
    bytes: fc.uint8Array().map((bytes) => Buffer.from(bytes)),
    records: fc.array(fc.uint8Array({ maxLength: 3000 }).map((bytes) => Buffer.from(bytes))),
  }
  const value = values[type as string] as fc.Arbitrary<unknown>
  return nullable === undefined ? value : fc.option(value)
}
