/** The built-in codecs keep numbers and contents, or refuse the value. */
import { expect, it } from 'vitest'
import { json, JsonNumber, type StandardSchema, stringCodec } from '../../client/index.ts'
import { fc } from '../support/properties.ts'

const codec = json({ lossless: true })

it('writes every number back as it was read', async () => {
  const numbers = fc.array(fc.stringMatching(/^-?(0|[1-9]\d{0,25})(\.\d{1,25})?([eE][+-]?\d{1,4})?$/))
  await fc.assert(
    fc.property(numbers, async (list) => {
      const text = `{"first":1.0,"name":"€ 1.0","__proto__":{"list":[${['-0', ...list].join()}]}}`
      expect(String(await codec.encode(codec.decode(Buffer.from(text))))).toBe(text)
    }),
    { seed: 1, numRuns: 200 },
  )
})

it('reads a number, a bigint or a JsonNumber, depending on the digits', () => {
  const read = codec.decode(Buffer.from('[42,0.1,9007199254740991,9007199254740992,-1541815603606036481,19.90,1e400]')) as unknown[]
  const decimals = [new JsonNumber('19.90'), new JsonNumber('1e400')]
  expect(read).toStrictEqual([42, 0.1, 9007199254740991, 9007199254740992n, -1541815603606036481n, ...decimals])
  expect(read.slice(4).map(String)).toEqual(['-1541815603606036481', '19.90', '1e400'])
})

it('by default reads a bigint only if a number would change the digits, and rounds on request', async () => {
  const bytes = Buffer.from('{"a":[9007199254740993,{"id":-1541815603606036481}],"b":19.90,"c":1e300,"d":"1541815603606036481"}')
  const rest = { b: 19.9, c: 1e300, d: '1541815603606036481' }
  expect(json().decode(bytes)).toStrictEqual({ a: [9007199254740993n, { id: -1541815603606036481n }], ...rest })
  expect(json({ lossless: false }).decode(bytes)).toStrictEqual({ a: [2 ** 53, { id: -1541815603606036500 }], ...rest })
  expect(json().decode(Buffer.from('['.repeat(100_000) + ']'.repeat(100_000)))).toBeInstanceOf(Array)
  await fc.assert(
    fc.asyncProperty(fc.bigInt(), fc.double({ noNaN: true, noDefaultInfinity: true }), async (id, double) => {
      const text = `["${'1'.repeat(Number(BigInt.asUintN(6, id)))}",${id},9007199254740993]`
      for (const one of [text, text.replace(',9007199254740993', ''), text.replace(`,${id},`, ','), `${id}`])
        expect(String(await json().encode(json().decode(Buffer.from(one))))).toBe(one)
      for (const number of [double + 0, Number(id)]) expect(json().decode(await json().encode(number))).toBe(number)
    }),
    { seed: 1, numRuns: 200 },
  )
})

it.for([undefined, true, false])('refuses a value whose contents JSON would drop, unless it has toJSON (lossless: %s)', (lossless) => {
  const strict = json({ lossless })
  class Box {
    readonly #content: unknown
    constructor(content: unknown) {
      this.#content = content
    }
    toJSON(): unknown {
      return this.#content
    }
  }
  const coded = Object.assign(new Error('declined'), { code: 402 })
  for (const lost of [new Map(), new Set([1]), coded, Promise.resolve(1), Number.NaN, -Infinity, /a/, new Headers(), new ArrayBuffer(1)])
    for (const value of [lost, [lost], { a: { lost } }, new Box([lost]), { toJSON: () => lost }])
      expect(() => strict.encode(value)).toThrow(expect.objectContaining({ code: 'SERIALIZATION_FAILED' }))
  expect(() => strict.encode({ at: new Date('never') })).toThrow('an invalid Date in "at"')
  const converted = Object.assign(new Map(), { toJSON: () => [] })
  const kept = [
    {},
    null,
    undefined,
    new Date(0),
    converted,
    { map: new Map(), toJSON: () => 1 },
    new Box(1),
    Buffer.of(1),
    new Uint8Array(),
  ]
  for (const value of kept) expect(strict.encode({ value })).toEqual(Buffer.from(JSON.stringify({ value })))
})

it('refuses text that UTF-8 would replace, but not the replacement character itself', () => {
  for (const text of [json(), codec, stringCodec]) {
    expect(() => text.decode(Buffer.from('"Köln"', 'latin1'))).toThrow('not UTF-8')
    expect(text.decode(Buffer.from('"\ufffd"'))).toContain('\ufffd')
  }
  expect(() => stringCodec.encode('😀'.slice(0, 1))).toThrow('surrogate')
  expect(() => stringCodec.encode(['a'] as never)).toThrow('expected a string')
})

it('passes exact numbers to a schema, including one that is a function', () => {
  const validate = (value: unknown) => (typeof value === 'bigint' ? { value } : { issues: [{ message: 'expected a bigint' }] })
  const schema: StandardSchema<bigint> = Object.assign(() => {}, { '~standard': { version: 1 as const, vendor: 'test', validate } })
  const ids = json(schema, { lossless: true })
  expect(ids.decode(Buffer.from('9007199254740993'))).toBe(9007199254740993n)
  expect(ids.encode(9007199254740993n)).toEqual(Buffer.from('9007199254740993'))
  expect(() => ids.decode(Buffer.from('1.50'))).toThrow('expected a bigint')
})

it('rejects non-finite numbers, invalid number text and unknown options', () => {
  expect(() => codec.encode({ total: Number.NaN })).toThrow('JSON cannot represent NaN in "total"')
  expect(() => codec.encode(Number.POSITIVE_INFINITY)).toThrow('JSON cannot represent Infinity')
  for (const text of ['1,5', '01', '"1"', '', 19.9]) expect(() => new JsonNumber(text as string)).toThrow('JsonNumber expects a string')
  expect(() => json({ losless: true } as never)).toThrow('did you mean lossless?')
})
