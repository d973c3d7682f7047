/** When a Raft store counts as slow. */
import { expect, it } from 'vitest'
import { StoreLatency } from '../../controller/quorum/store-latency.ts'

it.each([
  { title: 'ignores one slow write', writesMs: [5, 9000], expected: undefined },
  { title: 'reports two slow writes', writesMs: [1000, 1700], laterMs: 59_999, expected: 1700 },
  { title: 'forgets them after a minute', writesMs: [1000, 1700], laterMs: 60_000, expected: undefined },
  { title: 'forgets them after a fast write', writesMs: [1700, 1700, 999], expected: undefined },
  { title: 'ignores a write that has just started', writesMs: [], hangs: true, laterMs: 4999, expected: undefined },
  { title: 'reports a write that hangs', writesMs: [], hangs: true, laterMs: 5000, expected: 5000 },
])('$title', async ({ writesMs, hangs, laterMs = 0, expected }) => {
  let nowMs = 0
  const latency = new StoreLatency({ monotonic: () => nowMs })
  for (const ms of writesMs) await latency.time(Promise.resolve().then(() => void (nowMs += ms)))
  if (hangs) void latency.time(new Promise(() => {}))
  nowMs += laterMs
  expect(latency.slowWriteMs).toBe(expected)
})
