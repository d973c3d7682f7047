import { describe, expect, it } from 'vitest'
import type { StoredOffset } from '../../../broker/groups/group-state.ts'
import { lagOf } from '../../../broker/groups/lag.ts'

const NOW_MS = 1_000_000

function stored(offset: number, progressTimeMs = NOW_MS - 500): StoredOffset {
  return { offset, leaderEpoch: -1, metadata: '', commitTimeMs: NOW_MS, progressTimeMs, metadataVersion: 1, topic: 'orders' }
}

function at(logStartOffset: number, highWatermark: number, timestampMs?: number) {
  return {
    logStartOffset,
    stableOffset: highWatermark,
    highWatermark,
    found: timestampMs === undefined ? undefined : { offset: 0, timestampMs },
  }
}

describe('the lag of a group', () => {
  it('is zero at the end of a partition, however long the partition has been idle', () => {
    expect(lagOf(stored(10, 5), at(0, 10), NOW_MS)).toMatchObject({ lagRecords: 0, lagMs: 0, noProgressMs: 0 })
  })

  it('is the number of unread records, and the age of the oldest', () => {
    expect(lagOf(stored(4), at(0, 10, NOW_MS - 3000), NOW_MS)).toMatchObject({ lagRecords: 6, lagMs: 3000, noProgressMs: 500 })
  })

  it('excludes idle time during which there was nothing to read', () => {
    expect(lagOf(stored(4, 5), at(0, 10, NOW_MS - 3000), NOW_MS).noProgressMs).toBe(3000)
  })

  it('counts from the log start if there is no committed offset, or its record was deleted', () => {
    expect(lagOf(undefined, at(3, 10, NOW_MS - 3000), NOW_MS)).toMatchObject({ lagRecords: 7, lagMs: 3000, noProgressMs: 3000 })
    expect(lagOf(stored(1), at(3, 10, NOW_MS - 3000), NOW_MS).lagRecords).toBe(7)
  })

  it('is never negative, even with an offset beyond the log end or a clock that is ahead', () => {
    expect(lagOf(stored(12), at(0, 10), NOW_MS)).toMatchObject({ lagRecords: 0, lagMs: 0 })
    expect(lagOf(stored(4), at(0, 10, NOW_MS + 9000), NOW_MS)).toMatchObject({ lagRecords: 6, lagMs: 0, noProgressMs: 0 })
  })
})
