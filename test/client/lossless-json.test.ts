/** The `lossless` option of the JSON codec. */
import { expect, it } from 'vitest'
import { json, JsonNumber, type StandardSchema } from '../../client/index.ts'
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

it('rounds by default', () => {
  for (const rounding of [json(), json({ lossless: false })])
    expect(rounding.decode(Buffer.from('[9007199254740993,19.90]'))).toEqual([9007199254740992, 19.9])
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
