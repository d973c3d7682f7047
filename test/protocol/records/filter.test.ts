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

it.each<readonly [value: string, operand: string, order: number]>([
  ['9', '10', -1],
  ['-9', '-10', 1],
  ['19.90', '1.99e1', 0],
  ['-0.0', '0', 0],
  ['9007199254740993', '9007199254740992', 1],
  ['-9007199254740993', '-9007199254740992', -1],
  ['99999999999999999999', '1e20', -1],
  ['1.00000000000000000001', '1', 1],
  ['1e400', '1e401', -1],
  ['1e-400', '0', 1],
  ['-1e-400', '1e-400', -1],
  ['"2027-01-09T23:59:59Z"', '2027-01-10', -1],
  ['"b"', 'b', 0],
  ['"\\u0063"', 'b', 1],
  ...['"7"', 'true', 'null', '{}', '[]'].map((value) => [value, '5', Number.NaN] as const),
  ...['7', 'true', 'null'].map((value) => [value, 'a', Number.NaN] as const),
])('the JSON value %s compared with %s has the order %d', (value, operand, order) => {
  for (const pad of ['', 'x'.repeat(1_100_000)]) {
    const results = ['<', '<=', '>', '>='].map((operator) => matches([`value.n${operator}${operand}`], `{"pad":"${pad}","n":${value}}`))
    expect(results).toEqual([order < 0, order <= 0, order > 0, order >= 0])
  }
})

it('every comparison must match, even on the same field', () => {
  const selected = (...conditions: string[]) => [1, 2, 3, undefined].filter((n) => matches(conditions, { n }))
  expect(selected('value.n>1', 'value.n<3')).toEqual([2])
  expect(selected('value.n=1', 'value.n=3', 'value.n>=2')).toEqual([3])
})

it('compares a key or a header with a number numerically', () => {
  expect(['10', '9', 'x', ''].filter((text) => matches(['header.n>9', 'key>9'], 'x', { n: text }, text))).toEqual(['10'])
})

it('< and > keep their literal meaning in the conditions of earlier versions', () => {
  expect(matches(['value.a>b=c', 'key=>5', 'header.h=<a>'], { 'a>b': 'c' }, { h: '<a>' }, '>5')).toBe(true)
})

it.each([
  ['value.n>', 'expected one number or text'],
  ['value.n>1|2', 'expected one number or text'],
  ['value.at>2027-*', 'expected one number or text'],
  ['value.n>1 AND value.n<5', 'pass each condition separately'],
  ['value.n>=1 AND key=a', 'pass each condition separately'],
  ['value.n>.5', 'write a number as in JSON'],
  ['value.n> 5', 'without spaces'],
  ['value.n>==5', 'the operators are'],
  ['value.at>"2027"', 'without quotes'],
  ['value.items[0]>5', 'write value.items.0'],
])('rejects the comparison %s', (condition, error) => {
  expect(() => Filter.from(condition)).toThrow(error)
})
