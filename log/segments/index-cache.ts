/** An LRU cache of sealed segments' indexes, with one size limit for the whole data directory. */
import { LRUCache } from 'lru-cache'
import type { OffsetIndex } from './offset-index.ts'
import type { TimeIndex } from './time-index.ts'

export interface SegmentIndexes {
  readonly offsets: OffsetIndex
  readonly times: TimeIndex
}

/** Keyed by segment path. */
export type IndexCache = LRUCache<string, SegmentIndexes>

export function createIndexCache(maxBytes: number): IndexCache {
  return new LRUCache({
    maxSize: maxBytes,
    // The library refuses a size of 0, and would not keep indexes above the limit, which every read would then load again.
    sizeCalculation: ({ offsets, times }) => Math.min(maxBytes, Math.max(1, offsets.bytes.length + times.bytes.length)),
  })
}
