/** Encoding JSON as Avro, and the logical types. */
import { expect, it } from 'vitest'
import { avroFormat } from '../../../schemas/avro/format.ts'
import { array, encode, enumOf, field, hex, LONG_MAX, logical, map, read, record, source } from './support.ts'

const PRICE = logical('bytes', 'decimal', { precision: 5, scale: 2 })
const BIG_DECIMAL = logical('bytes', 'big-decimal')
const TIMESTAMP = logical('long', 'timestamp-millis')
const EVENTS = [record('Credited', field('n', 'int')), record('Debited', field('n', 'int'))]
const encodeJson = (schema: unknown, json: string) => avroFormat.jsonEncoder(source(schema))(json)

it.each<[string, unknown, unknown]>([
  ['{"@type":"Debited","n":1}', EVENTS, { Debited: { n: 1 } }],
  ['{"n":"a"}', [...EVENTS, record('C', field('n', 'string'))], { C: { n: 'a' } }],
  ['{}', [record('A', field('n', 'int', { default: 0 })), record('B')], { B: {} }],
  ['{"@type":"R","int":1}', ['int', record('R', field('int', 'int'))], { int: 1 }],
  ['{"map":{"int":1}}', ['int', map('int')], { int: 1 }],
  ['{"map":1}', ['null', map('int')], { map: 1 }],
  [`[5,{"long":5},${LONG_MAX},5.0]`, array(['double', 'long', 'int']), [{ int: 5 }, { long: 5 }, { long: LONG_MAX }, { double: 5 }]],
  ['["A",{"string":"A"},"B"]', array(['string', enumOf('A')]), [{ E: 'A' }, { string: 'A' }, { string: 'B' }]],
  ['["AA==",{"bytes":"AA=="}]', array(['bytes', 'string']), ['AA==', hex('00')]],
  ['["1.00",1.00]', array([PRICE, 'string']), ['1.00', hex('64')]],
  ['[12.50,1e3]', array(BIG_DECIMAL), [hex('0404e204'), hex('020105')]],
  ['-1.28', PRICE, hex('80')],
  ['1', logical('long', 'date'), 1],
  ['"ZA=="', { ...PRICE, scale: 6 }, hex('64')],
])('decodes %s and writes it back', (json, schema, value) => {
  expect(avroFormat.jsonDecoder(source(schema), true)(encode(schema, value))).toBe(json)
  expect(encodeJson(schema, json)).toEqual(encode(schema, value))
})

it.each<[string, unknown, unknown]>([
  ['{"Debited":{"n":1}}', EVENTS, { Debited: { n: 1 } }],
  ['{"string":"a"}', ['null', 'string'], 'a'],
  ['{}', record('R', field('valueOf', 'int', { default: 3 })), { valueOf: 3 }],
  ['[1,"1.000",1e0]', array(PRICE), Array(3).fill(hex('64'))],
  ['["1970-01-01T01:00:00.5+01:00",7]', array(TIMESTAMP), [500, 7]],
])('accepts %s', (json, schema, value) => expect(encodeJson(schema, json)).toEqual(encode(schema, value)))

it.each<[string, unknown, string]>([
  ['{"n":1}', EVENTS, ': the value matches both Credited and Debited; name the branch'],
  ['{"Debited":{}}', EVENTS, '.n: the field is missing'],
  ['[{"n":1,"m":1}]', array(EVENTS), '[0].m: the schema has no such field'],
  ['1.0000000000000000001', 'int', ': expected int'],
  ['9223372036854775808', 'long', ': expected long'],
  ['1e999999999', 'int', ': expected int'],
  ['9007199254740993', 'double', ': expected double'],
  ['1e39', 'float', ': expected float'],
  ['"not base64"', 'bytes', ': expected bytes in base64'],
  ['0.001', ['null', PRICE], ': expected a number with at most 3 digits before the point and 2 after it'],
  ['1000', PRICE, ': expected a number'],
  ['""', PRICE, ': expected a number'],
  ['"2027-02-30"', logical('int', 'date'), ': expected a date'],
  ['"2027-01-01T00:00:00"', TIMESTAMP, ': expected a timestamp-millis'],
  ['"2027-01-01T00:00:00.0001Z"', TIMESTAMP, ': expected a timestamp-millis'],
])('refuses %s with its path', (json, schema, problem) => {
  expect(() => encodeJson(record('R', field('x', schema)), `{"x":${json}}`)).toThrow(`R.x${problem}`)
})

it('converts nested unions of similar records without trying every combination', () => {
  const schema = record('A', field('x', ['null', 'A', record('B', field('x', ['null', 'A', 'B']), field('y', 'int'))]), field('y', 'null'))
  const json = `${'{"x":'.repeat(60)}null${',"y":null}'.repeat(60)}`
  expect(avroFormat.jsonDecoder(source(schema), true)(encodeJson(schema, json) as Buffer)).toBe(json)
})

it.each<[unknown, unknown, unknown]>([
  ['string', PRICE, hex('3039')],
  [PRICE, 'string', '1.00'],
  [BIG_DECIMAL, PRICE, hex('3039')],
])('refuses to read %j from %j', (reader, writer, value) => {
  expect(avroFormat.incompatibilities(source(reader), source(writer))).toHaveLength(1)
  expect(() => read(reader, writer, value)).toThrow('would be misread')
})

it.each<[unknown, unknown]>([
  [logical('int', 'date'), new Date(1)],
  [logical('long', 'local-timestamp-millis'), new Date(0)],
  [TIMESTAMP, new Date(Number.NaN)],
  [['null', PRICE], '0.001'],
  [PRICE, 19.9],
])('does not let the codec write %j from %j', (schema, value) =>
  expect(() => encode(schema, value)).toThrow(/^\$: expected .* or a (date|local|timestamp|decimal)/),
)
