/** Job ids and option headers. */
import { expect, it } from 'vitest'
import { parseJobHeaders, tokenOf, withJobHeaders } from '../../protocol/jobs/job-headers.ts'
import { formatJobId, newToken, parseJobId } from '../../protocol/jobs/job-ids.ts'
import { nodeRandom } from '../../runtime/node.ts'
import { fc } from '../support/properties.ts'

it('an id is URL-safe, and gives back any group, partition and offset', async () => {
  const fields = {
    group: fc.string({ unit: 'grapheme', minLength: 1, maxLength: 20 }),
    partition: fc.nat(999_999),
    offset: fc.maxSafeNat(),
  }
  await fc.assert(
    fc.property(fc.record(fields), (given) => {
      const ref = { ...given, topic: '-a.b_c', token: newToken(nodeRandom, 'immediate', 0) }
      const id = formatJobId(ref)
      formatJobId({ ...ref, group: 'other' })
      expect(encodeURIComponent(id)).toBe(id)
      expect(parseJobId(id)).toEqual(ref)
    }),
    { seed: 1 },
  )
})

it.each([
  '',
  'j~t~g~0~aAAAAAAAAAAAA',
  'j~t~g~0~d000000001AAAAAAAAAAAA~1',
  'j~t~g~0~aAAAAAAAAAAAA~9007199254740993',
  'j~t~g~00~aAAAAAAAAAAAA~1',
  'j~t~.67~0~aAAAAAAAAAAAA~1',
  `j~t~${'g'.repeat(250)}~0~aAAAAAAAAAAAA~1`,
  'j~t~.ff~0~aAAAAAAAAAAAA~1',
  'j~t~g~0~aAAAAAAAAAAAA~1\n',
])('refuses %j', (id) => {
  expect(() => parseJobId(id)).toThrow(/is not a job id/)
})

it('10,000 dependencies with the longest names fit into half of the default batch', () => {
  const queue = { topic: 't'.repeat(249), group: 'ü'.repeat(249), partition: 999, offset: 1e15 }
  const after = Array.from({ length: 10_000 }, () => formatJobId({ ...queue, token: newToken(nodeRandom, 'immediate', 0) }))
  const token = newToken(nodeRandom, 'delayed', 1e12)
  const job = { after, dedupe: Buffer.from('x'), expiresMs: 2e12, runsAfterFailure: true }
  const headers = withJobHeaders([], 'joins', token, job)
  expect(new Set(after).size).toBe(10_000)
  expect(Buffer.concat(headers.map(([, value]) => value as Buffer)).length).toBeLessThan(512 * 1024)
  expect(parseJobHeaders(headers, 'joins')).toEqual({ ...job, token })
  expect([tokenOf(headers, 'joins'), tokenOf(headers, 'copies'), parseJobHeaders(headers, 'copies')]).toEqual([token, undefined, undefined])
})
