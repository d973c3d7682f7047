/** The Avro format: parsing, resolution, encoding and conversion to JSON. */
import avsc from 'avsc'
import { describe, expect, it } from 'vitest'
import { avroFormat } from '../../../schemas/avro/format.ts'
import { parseAvro } from '../../../schemas/avro/parser.ts'
import { encodePayload, payloadDecoder } from '../../../schemas/avro/payload.ts'
import { fc } from '../../support/properties.ts'
import { array, encode, enumOf, field, hex, LONG_MAX, logical, map, read, record, source } from './support.ts'

const list = (type: string) => record('List', field('next', ['null', 'List']), field('n', type))

describe('Avro schemas', () => {
  it('normalizes spelling, and keeps defaults exact', () => {
    const id = { default: 'LONG_MAX' }
    const one = avroFormat.prepare(source(record('a.R', field('id', { type: 'long' }, id), field('next', ['null', 'a.R']))))
    const other = source({ namespace: 'a', ...record('R', field('id', 'long', id), field('next', ['null', 'R'], { order: 'ascending' })) })
    expect(avroFormat.prepare(other).normalized).toBe(one.normalized)
    expect(avroFormat.prepare({ ...other, text: ` ${one.normalized}` })).toEqual({ text: one.normalized, normalized: one.normalized })
    for (const text of [one.text, one.normalized]) expect(text).toContain(`"default":${LONG_MAX}`)
  })

  it('resolves references that repeat a definition or have a hyphen in the namespace', () => {
    const references = ['db-1.A', 'db-1.B'].map((name) => record(name, field('e', enumOf('X', 'Y'))))
    expect(avroFormat.jsonDecoder(source(['db-1.A', { type: 'db-1.B' }], ...references))(hex('0202'))).toBe('{"e":"Y"}')
  })

  it.each<[unknown, string]>([
    [record('R', field('a', 'constructor')), 'undefined type name: constructor'],
    [record('R', field('a', 'int'), field('a', 'int')), 'R.a is declared twice'],
    [record('R', { name: 'a' }), 'R.a has no "type"'],
    [record('R', field('a;b', 'int')), 'invalid field name'],
    [record('R', field('__proto__', 'int')), 'not supported'],
    [record('R', field('a', 'R', { default: {} })), 'the default of R.a contains itself'],
    [{ type: 'record', fields: [] }, 'needs a "name"'],
  ])('refuses %j', (schema, problem) => {
    const error = expect.objectContaining({ code: 'INVALID_SCHEMA', message: expect.stringContaining(problem) })
    expect(() => avroFormat.prepare(source(schema))).toThrow(error)
  })
})

describe('Avro resolution', () => {
  it.each<[string, unknown, unknown, unknown, unknown]>([
    ['a promotion', map('double'), map('long'), { a: 3 }, { a: 3 }],
    ['the exact branch', ['double', 'long'], 'long', LONG_MAX, { long: LONG_MAX }],
    ['reordered branches', ['string', 'null'], ['null', 'string'], 'a', 'a'],
    ['top-level bytes', 'string', 'bytes', hex('61'), 'a'],
    ['an enum default', { ...enumOf('A'), default: 'A' }, enumOf('B', 'A'), 'B', 'A'],
    ['a recursive type', list('double'), list('int'), { n: 1, next: { n: 2, next: null } }, { n: 1, next: { n: 2, next: null } }],
    ['another namespace', record('a.R'), record('b.R', field('x', 'int')), { x: 1 }, {}],
    [
      'aliases',
      { ...record('N', field('y', 'int', { aliases: ['x'] })), aliases: ['O'] },
      record('O', field('x', 'int')),
      { x: 1 },
      { y: 1 },
    ],
    ['a long default', record('R', field('valueOf', array('long'), { default: ['LONG_MAX'] })), record('R'), {}, { valueOf: [LONG_MAX] }],
    ['the default of a later branch', record('R', field('x', ['string', 'null'], { default: null })), record('R'), {}, { x: null }],
  ])('reads %s', (_title, reader, writer, value, expected) => {
    expect(avroFormat.incompatibilities(source(reader), source(writer))).toEqual([])
    expect(read(reader, writer, value)).toStrictEqual(expected)
  })

  it('reports every incompatibility with its path', () => {
    const [cents, mills] = [2, 3].map((scale) => field('price', logical('bytes', 'decimal', { precision: 9, scale })))
    const added = [field('a', 'int'), field('b', 'string', { default: null })]
    const reader = record('R', field('items', array(list('int'))), field('e', map(enumOf('A'))), { ...cents }, ...added)
    const writer = record('R', field('items', array(list('long'))), field('e', map(enumOf('A', 'B'))), { ...mills })
    expect(avroFormat.incompatibilities(source(reader), source(writer))).toEqual([
      "R.items[].n: the writer's long cannot be read as int",
      "R.e.*: the reader's enum E lacks the symbol B and has no default",
      "R.price: the writer's decimal with scale 3 would be misread as decimal with scale 2",
      'R.a: the writer lacks this field, and the reader has no default',
      'R.b: the writer lacks this field, and the reader has a default that is not a valid string',
    ])
  })

  it('refuses only the values that the reader cannot represent', () => {
    expect(read(enumOf('A'), enumOf('B', 'A'), 'A')).toBe('A')
    expect(() => read(enumOf('A'), enumOf('B', 'A'), 'B')).toThrow('lacks the symbol B')
    expect(() => read('double', 'long', LONG_MAX)).toThrow('would round')
  })
})

describe('Avro payloads', () => {
  it('preserves longs of every magnitude', () => {
    const powers = Array.from({ length: 63 }, (_, bits) => 2n ** BigInt(bits))
    const longs = [LONG_MAX, ...powers.flatMap((power) => [power - 1n, power, power + 1n])].flatMap((long) => [long, -long - 1n])
    const schema = array(['null', 'long'])
    expect(avroFormat.jsonDecoder(source(schema))(encode(schema, longs))).toBe(`[${longs.join()}]`)
    expect(encode('long', LONG_MAX)).toEqual(hex('feffffffffffffffff01'))
  })

  it('writes the same bytes as unmodified avsc, and reads them back', async () => {
    const schema = array(record('R', field('s', ['null', 'string']), field('m', map('double')), field('n', 'long')))
    const items = fc.record({ s: fc.option(fc.string({ unit: 'binary' })), m: fc.dictionary(fc.string(), fc.double()), n: fc.integer() })
    for (const length of [63, 64, 100_000]) {
      const value = [
        { s: 'a'.repeat(length), m: {}, n: 0 },
        ...(await fc.sample(items, { seed: length, numRuns: 50, noGlobalPlugins: true })),
      ]
      expect(encode(schema, value).equals(avsc.Type.forSchema(schema as avsc.Schema).toBuffer(value))).toBe(true)
      expect(read(schema, schema, value)).toEqual(value)
    }
  })

  it('writes top-level bytes without a length, and reads blocks with a size', () => {
    expect(encode('bytes', hex('0102'))).toEqual(hex('0102'))
    expect(avroFormat.jsonDecoder(source(array('int')))(hex('03040204020600'))).toBe('[1,2,3]')
  })

  it.each<[unknown, unknown, string]>([
    [[record('A'), record('B', field('country', ['null', 'string']))], { B: { country: 'DE' } }, '{"country":"DE"}'],
    [record('R', field('a', 'long', { default: 'LONG_MAX' })), { b: undefined }, `{"a":${LONG_MAX}}`],
    [map('int'), JSON.parse('{"__proto__":1}'), '{"__proto__":1}'],
    [array('float'), [0.1, Number.NaN, -0], '[0.1,"NaN",-0]'],
    ['string', '\ufffd', '"\ufffd"'],
    ['bytes', hex('ff'), '"/w=="'],
    [logical('bytes', 'decimal', { precision: 4, scale: 2 }), hex('fb'), '-0.05'],
    [logical('int', 'date'), -1, '"1969-12-31"'],
    [logical('int', 'time-millis'), 1001, '"00:00:01.001"'],
    [logical('long', 'timestamp-nanos'), LONG_MAX, '"2262-04-11T23:47:16.854775807Z"'],
    [logical('long', 'local-timestamp-micros'), -1, '"1969-12-31T23:59:59.999999"'],
    [logical('long', 'timestamp-millis'), LONG_MAX, String(LONG_MAX)],
    [logical('fixed', 'uuid', { name: 'U', size: 16 }), Buffer.alloc(16, 0xab), '"abababab-abab-abab-abab-abababababab"'],
    [logical('fixed', 'duration', { name: 'D', size: 12 }), hex('010000000200000003000000'), '{"months":1,"days":2,"milliseconds":3}'],
  ])('converts %j to JSON', (schema, value, json) => {
    expect(avroFormat.jsonDecoder(source(schema))(encode(schema, value))).toBe(json)
  })

  it.each<[unknown, string, string]>([
    ['int', '0200', 'trailing bytes'],
    ['int', '8080808010', 'exceeds 32 bits'],
    ['long', 'ffffffffffffffffff02', 'exceeds 64 bits'],
    ['boolean', '02', 'neither 0 nor 1'],
    ['string', '0461', 'truncated'],
    ['string', '01', 'negative length'],
    ['string', '02ff', 'not valid UTF-8'],
    [array('null'), 'feffffff0f00', 'declares more than'],
    [array(array('null')), `14${'c09a0c00'.repeat(10)}00`, 'declares more than'],
    [map('null'), 'feffffff0f00', 'truncated'],
  ])('refuses to read %j from %s, even in a field that is skipped', (schema, bytes, problem) => {
    expect(() => avroFormat.jsonDecoder(source(schema))(hex(bytes))).toThrow(problem)
    const skip = payloadDecoder(parseAvro(source(record('R'))), parseAvro(source(record('R', field('x', schema)))))
    expect(() => skip(hex(bytes), 0)).toThrow(problem)
  })

  it.each<[unknown, unknown, string]>([
    ['long', 2 ** 53, ': expected long'],
    ['long', LONG_MAX + 1n, ': expected long'],
    ['float', 1e39, ': expected float'],
    ['string', '\ud800', ': expected string'],
    [enumOf('A'), 'toString', ': expected enum E'],
    [map('int'), new Map([['a', 1]]), ': expected map'],
    [['int', 'long'], 1, ': expected an object whose only key is one of [int, long]'],
    [array(list('int')), [{ n: 1, next: { next: null } }], '[0].next.n: expected int, got undefined'],
    [record('Empty'), { typo: 1 }, '.typo: the schema has no such field'],
  ])('refuses to write an invalid %j', (schema, x, problem) => {
    expect(() => encode(record('R', field('x', schema)), { x })).toThrow(`R.x${problem}`)
  })
})

it.each<[unknown, unknown, number]>([
  ['null', null, 100_064],
  [record('R', field('a', 'null')), { a: null }, 50_032],
])('writes no more items of %j than it can read', (items, item, most) => {
  expect(read(array(items), array(items), Array(most).fill(item))).toHaveLength(most)
  const write = () => encodePayload(parseAvro(source(array(items))), Array(most + 1).fill(item), hex('0000000001'))
  expect(write).toThrow('more than 100064 values in 4 bytes')
})
