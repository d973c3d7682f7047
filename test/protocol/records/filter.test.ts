/** The filter language. */
import { expect, it } from 'vitest'
import { Filter } from '../../../protocol/records/filter.ts'
import { FILTER_CASES, INVALID_FILTERS, RECORD_NAMES, RECORDS } from '../../support/filter-cases.ts'

const record = (value: unknown, headers: Record<string, string> = {}, key: string | null = null) => ({
  key: key === null ? null : Buffer.from(key),
  value: value === null ? null : Buffer.from(typeof value === 'string' ? value : JSON.stringify(value)),
  headers: Object.entries(headers).map(([name, text]) => [name, Buffer.from(text)] as const),
})

function matches(conditions: string[], ...of: Parameters<typeof record>): boolean {
  return new Filter(conditions).matches(record(...of))
}

it('a condition matches the key, the value, a header or a field of a JSON value', () => {
  expect(matches([], null)).toBe(true)
  expect(matches(['key=c1'], 'x', {}, 'c1')).toBe(true)
  expect(matches(['key=c1'], 'x', {}, 'c12')).toBe(false)
  expect(matches(['key=*'], 'x')).toBe(false)
  expect(matches(['value=a=b'], 'a=b')).toBe(true)
  expect(matches(['header.type=order.*'], 'x', { type: 'order.paid' })).toBe(true)
  expect(matches(['header.x.y=1'], 'x', { 'x.y': '1' })).toBe(true)
  expect(matches(['value.total=9'], { total: 9 })).toBe(true)
  expect(matches(['value.a.b=true'], { a: { b: true } })).toBe(true)
  expect(matches(['value.tags=new'], { tags: ['old', 'new'] })).toBe(true)
  expect(matches(['value.total=9'], 'no JSON')).toBe(false)
  expect(matches(['value.a=*'], { a: {} })).toBe(false)
  expect(matches(['value.constructor=*'], {})).toBe(false)
})

it('conditions on the same field are ORed, and different fields are ANDed', () => {
  const conditions = ['header.type=a', 'header.type=b', 'key=c*']
  expect(matches(conditions, 'x', { type: 'b' }, 'c1')).toBe(true)
  expect(matches(conditions, 'x', { type: 'c' }, 'c1')).toBe(false)
  expect(matches(conditions, 'x', { type: 'a' }, 'd1')).toBe(false)
})

it('a star matches any text, including empty text, and parts do not overlap', () => {
  expect(matches(['value=*b*'], 'abc')).toBe(true)
  expect(matches(['value=a*c'], 'ac')).toBe(true)
  expect(matches(['value=ab*ba'], 'aba')).toBe(false)
  expect(matches(['value=a*b*b'], 'ab')).toBe(false)
  expect(matches([`value=${'*a'.repeat(400)}b`], 'a'.repeat(100_000))).toBe(false)
})

it.each([
  ['1541815603606036481', '1541815603606036481', true],
  ['1541815603606036481', '1541815603606036482', false],
  ['1541815603606036500', '1541815603606036481', false],
  ['99999999999999.98', '99999999999999.99', false],
  ['1', '1.0', true],
  ['19.90', '1.99e1', true],
  ['100', '1E+002', true],
  ['0.05', '5e-2', true],
  ['10', '1', false],
  ['-1', '1', false],
  ['0', '-0.0e7', true],
  ['0', '1e-400', false],
  ['1e400', '1e401', false],
  ['10e9007199254740992', '1e9007199254740993', true],
  ['1e9007199254740992', '1e9007199254740993', false],
  ['007', '7', false],
  ['1', '"1.0"', false],
  ['1.0', '"1.0"', true],
  ['*481', '1541815603606036481', true],
  ['*.90', '19.90', true],
  ['9007199254740993', '[null, "x", 9007199254740993]', true],
  ['9007199254740992', '[null, "x", 9007199254740993]', false],
])('value.a.n=%s on the JSON value %s matches: %s', (operand, value, expected) => {
  expect(matches([`value.a.n=${operand}`], `{"s": "\\"1", "a": {"n": ${value}}}`)).toBe(expected)
})

it('compares numbers with millions of digits without expanding them', () => {
  const zeros = '0'.repeat(2_000_000)
  expect(matches(['value.n=1e2000000'], `{"n":1${zeros}}`)).toBe(true)
  expect(matches(['value.n=1'], `{"n":1.${zeros}1}`)).toBe(false)
  expect(matches(['value.n=10'], `{"n":1e${zeros}1}`)).toBe(true)
  expect(matches(['value.n=1', 'value.n=text'], `{"n":1e1${zeros}}`)).toBe(false)
  expect(matches(['value.n=0'], `{"n":0e1${zeros}}`)).toBe(true)
})

it('finds a number next to deeply nested JSON, and under __proto__', () => {
  expect(matches(['value.n=1'], `{"deep":${'['.repeat(100_000)}${']'.repeat(100_000)},"n":1.0}`)).toBe(true)
  expect(matches(['value.__proto__.n=1'], '{"__proto__":{"n":1.0}}')).toBe(true)
})

it.for(FILTER_CASES)('$filter matches $matches', ({ filter, matches: expected }) => {
  const parsed = Filter.from(filter)
  expect(RECORD_NAMES.filter((name) => parsed.matches(RECORDS[name]))).toEqual(expected)
})

it('an invalid filter is rejected with a syntax hint, but a stored filter of an earlier version still parses', () => {
  for (const { filter, error, wasValid } of INVALID_FILTERS) {
    expect(() => Filter.from(filter), filter[0]).toThrow(error)
    if (wasValid) expect(new Filter(filter).conditions).toEqual(filter)
    else expect(() => new Filter(filter), filter[0]).toThrow(error)
  }
  expect(matches(['key==c1'], 'x', {}, '=c1')).toBe(true)
})

it('accepts text that only resembles a mistake', () => {
  const conditions = ['value=*=SUM(*', 'value=<html>*', 'key="c1"', 'key=YQ==', 'value=*&key=1*', 'value=* and *', 'value.first name=a b']
  expect(Filter.from(conditions).conditions).toEqual(conditions)
})

it('the filter option is a string or an array of strings', () => {
  expect([Filter.from(undefined).isEmpty, Filter.from([]).isEmpty, Filter.from('key=a').conditions]).toEqual([true, true, ['key=a']])
  for (const option of [() => true, { key: 'a' }, [1]]) expect(() => Filter.from(option as never)).toThrow('filter must be a string')
})

it('a value that starts like JSON but is not valid is malformed, unless another condition excludes its record', () => {
  const verdictOf = (value: string, ...others: string[]) =>
    new Filter(['value.a=1', ...others]).evaluate({ key: null, value: Buffer.from(value), headers: [] })
  for (const value of ['{"a":1,"b":NaN}', ' [{"a":1}', '\ufeff{', `{"a":1,"b":"${'x'.repeat(1_100_000)}`]) {
    expect(verdictOf(value)).toBe('malformed')
    expect(verdictOf(value, 'key=k')).toBe(false)
  }
})

it('reports a value that is not JSON only if a condition on a field decides about its record', () => {
  const undecodableOf = (...conditions: string[]) =>
    RECORD_NAMES.filter((name) => new Filter(conditions).evaluate(RECORDS[name]) === 'text')
  expect(undecodableOf('value.city=Berlin')).toEqual(['repeated', 'empty', 'binary'])
  expect(undecodableOf('value.city=Berlin', 'key=c*')).toEqual(['repeated'])
  expect(undecodableOf('value=*Berlin*')).toEqual([])
})
