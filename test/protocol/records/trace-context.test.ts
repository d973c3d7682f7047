import { expect, it } from 'vitest'
import { headerText, validTraceHeaders } from '../../../protocol/records/trace-context.ts'

const IDS = `${'a1'.repeat(16)}-${'b2'.repeat(8)}`
const VALID = `00-${IDS}-01`

it.each([VALID, `00-${IDS}-00`, `01-${IDS}-09`, `cc-${IDS}-01-future`])('accepts the traceparent %s', (traceparent) => {
  expect(validTraceHeaders(traceparent, undefined)).toEqual({ traceparent })
})

it.each([
  undefined,
  '',
  VALID.toUpperCase(),
  `ff-${IDS}-01`,
  `${VALID}-more`,
  `${VALID}\n`,
  `00-${IDS}-1`,
  `00-${'0'.repeat(32)}-${'b2'.repeat(8)}-01`,
  `00-${'a1'.repeat(16)}-${'0'.repeat(16)}-01`,
  `cc-${IDS}-01-x, cc-${IDS}-01`,
])('ignores the traceparent %j and its tracestate', (traceparent) => {
  expect(validTraceHeaders(traceparent, 'a=1')).toBeUndefined()
})

const entries = (count: number, length: number): string[] => Array.from({ length: count }, (_, at) => `k${at}=`.padEnd(length, 'v'))

it.each([
  ['whitespace and empty entries', 'a=1 ,\t, t@v=x y', 'a=1,t@v=x y'],
  ['32 entries', entries(32, 6).join(), entries(32, 6).join()],
  ['33 entries', entries(33, 6).join(), undefined],
  ['an invalid key', 'a=1,B=2', undefined],
  ['an invalid value', 'a=ä', undefined],
  ['too many characters', entries(6, 100).join(), entries(5, 100).join()],
  ['too many characters and a long entry', [`long=${'v'.repeat(200)}`, ...entries(4, 100)].join(), entries(4, 100).join()],
])('normalizes a tracestate with %s', (_, given, tracestate) => {
  expect(validTraceHeaders(VALID, given)).toEqual({ traceparent: VALID, tracestate })
})

it('reads the last value of a header, in any case', () => {
  const headers = ['traceparent', 'TraceParent', 'other'].map((name) => [name, Buffer.from(name)] as const)
  expect(headerText(headers, 'traceparent')).toBe('TraceParent')
  expect(headerText([['traceparent', null]], 'traceparent')).toBeUndefined()
})
