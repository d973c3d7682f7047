/** Finds the delayed jobs that have a deduplication value or a custom id, by hashes of that value and of their id header. Pure. */
import { JOB_HEADERS } from '../../protocol/jobs/job-headers.ts'
import type { HeaderEntry } from '../../protocol/records/batch-builder.ts'
import { crc32c } from '../../protocol/records/crc32c.ts'
import { DueIndex, type IndexRange, type Position } from './due-index.ts'

/** The number of possible hashes. A tag has two, and must be a safe integer. */
const HASHES = 2 ** 26

/** Undefined if the record has neither. */
export function dedupeTagOf(headers: readonly HeaderEntry[]): number | undefined {
  const dedupe = headers.find(([name]) => name === JOB_HEADERS.dedupe || name === JOB_HEADERS.customId)?.[1]
  if (!dedupe) return undefined
  const id = headers.find(([name]) => name === JOB_HEADERS.id)?.[1]
  return hashOf(dedupe) * HASHES + (id ? hashOf(id) : 0)
}

/** Hashes collide, so the caller must compare the stored headers. */
export class DedupeIndex extends DueIndex {
  withValue(range: IndexRange, dedupe: Buffer): Position[] {
    const hash = hashOf(dedupe)
    return this.find(range, this.size, (tag) => Math.floor(tag / HASHES) === hash)
  }

  withToken(range: IndexRange, token: string, topic: string): Position[] {
    const hash = hashOf(Buffer.from(`${token}~${topic}`))
    return this.find(range, this.size, (tag) => tag % HASHES === hash)
  }
}

function hashOf(bytes: Buffer): number {
  return (crc32c(bytes) >>> 0) % HASHES
}
