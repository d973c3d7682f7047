/** The rate limit of the client's warnings. */
import { expect, it } from 'vitest'
import { Warnings } from '../../client/warnings.ts'

const CODE = 'TIDEMARK_TABLE_ERROR'

function setUp() {
  const time = { nowMs: 0 }
  const emitted: string[] = []
  return { time, emitted, warnings: new Warnings({ monotonic: () => time.nowMs }, (message) => void emitted.push(message)) }
}

it('emits five warnings a minute for each code and subject, and counts the others', () => {
  const { time, emitted, warnings } = setUp()
  for (let n = 0; n < 100; n++) warnings.warn(CODE, 'a', `${n}`)
  warnings.warn(CODE, 'b', 'other subject')
  warnings.warn('TIDEMARK_QUEUE_SETTINGS', 'a', 'other code')
  expect(emitted.splice(0)).toEqual(['a: 0', 'a: 1', 'a: 2', 'a: 3', 'a: 4', 'b: other subject', 'a: other code'])
  time.nowMs = 60_000
  warnings.warn(CODE, 'a', '0')
  expect(emitted).toEqual(['a: 95 similar warnings were suppressed', 'a: 0'])
})

it('suppresses a repeated warning, and reports it once when flushed', () => {
  const { emitted, warnings } = setUp()
  for (let n = 0; n < 2; n++) warnings.warn(CODE, 'a', 'first\nsecond')
  for (let n = 0; n < 2; n++) warnings.flush()
  expect(emitted).toEqual(['a: first second', 'a: 1 similar warning was suppressed'])
})

it('bounds the number of subjects and the length of a warning', () => {
  const { emitted, warnings } = setUp()
  for (let n = 0; n < 1000; n++) warnings.warn(CODE, `${n}`, 'x'.repeat(5000))
  warnings.flush()
  expect([emitted.length, emitted[0]?.length, emitted.at(-1)]).toEqual([106, 1500, 'this client: 895 similar warnings were suppressed'])
})
