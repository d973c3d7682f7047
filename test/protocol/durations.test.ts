/** The spellings of durations and sizes that are refused as ambiguous, and those that are respelled before they are stored. */
import { expect, it } from 'vitest'
import { loadNodeConfig } from '../../broker/config/config.ts'
import { workSettings } from '../../client/queue/settings.ts'
import { durationOf } from '../../cli/terminal/arguments.ts'
import { parseTopicConfig } from '../../protocol/settings/topic-config.ts'
import { parseTime } from '../../protocol/text/times.ts'
import { parseDuration, parseSize } from '../../protocol/text/units.ts'

const ALTERNATIVES = /ambiguous: write 6m for minutes or 180d for months/

it.for(['delay', 'after', '--expires', '--delay', 'an option that is added later'])('refuses 6M for %s', (name) => {
  expect(() => parseDuration('6M', name)).toThrow(ALTERNATIVES)
  expect(() => durationOf(' 6 M', name)).toThrow(ALTERNATIVES)
})

it('refuses -6M as a relative time', () => {
  expect(() => parseTime('-6M', 1e12)).toThrow(ALTERNATIVES)
})

it('reads M as minutes where months make no sense, and other units in any case', () => {
  const names = ['requestTimeout', '--timeout', 'maxWait', 'maxBlock', 'linger', 'commit.interval', 'the lease', '--answer-within']
  expect(names.map((name) => parseDuration('5M', name))).toEqual(names.map(() => 300_000))
  const options = { lease: '5M', timeout: '5M', closeTimeout: '5M', retry: { backoff: '5M', backoffMax: '5M' } }
  expect(workSettings(options)).toMatchObject({ leaseMs: 300_000, timeoutMs: 300_000, backoffMaxMs: 300_000 })
  expect(['500MS', '30S', '1H', '7D', '0M'].map((text) => parseDuration(text, 'delay'))).toEqual([500, 30_000, 3_600_000, 604_800_000, 0])
})

it('accepts years, Kubernetes sizes and exponents', () => {
  expect(['1y', '6.048e+08', '6.048E8'].map((text) => parseDuration(text, 'x'))).toEqual([365 * 86_400_000, 604_800_000, 604_800_000])
  expect(['10Gi', '512Ki', '1.073741824e+09'].map((text) => parseSize(text, 'x'))).toEqual([10 * 2 ** 30, 2 ** 19, 2 ** 30])
  expect(() => parseSize('10G', 'x')).toThrow('expected a size')
})

it.for([{ file: { archive: { kept: '6M' } } }, { environment: { TIDEMARK_ARCHIVE_KEPT: '6M' } }, { flags: { 'archive.kept': '6M' } }])(
  'a node refuses %j',
  (sources) => expect(() => loadNodeConfig(sources)).toThrow(ALTERNATIVES),
)

it('a stored 6M deletes nothing, and means minutes in other settings', () => {
  const keys = ['retention.ms', 'local.retention.ms', 'jobs.retention.ms', 'delete.retention.ms', 'min.compaction.lag.ms', 'segment.ms']
  const { retentionMs, localRetentionMs, jobRetentionMs, deleteRetentionMs, minCompactionLagMs, segmentMs } = parseTopicConfig(
    Object.fromEntries(keys.map((key) => [key, '6M'])),
  )
  expect(Math.min(retentionMs, localRetentionMs, jobRetentionMs, deleteRetentionMs, minCompactionLagMs)).toBe(parseDuration('1000y', 'x'))
  expect(segmentMs).toBe(360_000)
})
