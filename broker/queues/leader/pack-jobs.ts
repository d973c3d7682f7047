/** Fits the jobs that were leased to one worker into its response. Pure. */
import { readBaseOffset, readLastOffset } from '../../../protocol/records/batch-header.ts'
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import type { DeliveredJob, JobResponse } from './job-request.ts'
import type { FoundRecords } from './record-reader.ts'
import type { DecidedLease, Settlement } from '../state/round.ts'

export interface PackedJobs extends Omit<JobResponse, 'lost' | 'waitedMs'> {
  /** Jobs to release, because they do not fit into the response or into the node's read memory. */
  readonly excess: readonly DecidedLease[]
  /** Settlements for the jobs whose records have been deleted. */
  readonly gone: readonly Settlement[]
}

/**
 * Separates the jobs whose expiry time has passed since they were leased, for example while the coordinator failed over. They must be
 * released, and the coordinator then finishes them.
 */
export function splitOverdue(leased: readonly DecidedLease[], elapsedMs: number): Record<'timely' | 'overdue', readonly DecidedLease[]> {
  const isOverdue = ({ startWithinMs }: DecidedLease): boolean => startWithinMs !== undefined && startWithinMs <= elapsedMs
  const overdue = leased.filter(isOverdue)
  return { timely: overdue.length === 0 ? leased : leased.filter((lease) => !isOverdue(lease)), overdue }
}

/**
 * Builds a worker's response from its leased jobs and their records, up to `maxBytes`. `elapsedMs` has already passed since the jobs were
 * leased, and is subtracted from their lease durations.
 */
export function packRecords(
  leased: readonly DecidedLease[],
  { records, upTo, from = 0 }: FoundRecords,
  maxBytes: number,
  elapsedMs: number,
): PackedJobs {
  const jobs: DeliveredJob[] = []
  const gone: Settlement[] = []
  let bytes = 0
  for (const [at, { offset, attempt, leaseMs, isSuspect, isLast, uncountedAttempts, isReserved, isAhead }] of leased.entries()) {
    const record = records.get(offset)
    if (record === undefined && (offset >= upTo || offset < from)) return { jobs, bytes, excess: leased.slice(at), gone }
    if (record === undefined) {
      gone.push({ offset, attempt, outcome: { kind: 'gone' } })
      continue
    }
    const recordBytes = encodedBytesOf(record)
    if (jobs.length > 0 && bytes + recordBytes > maxBytes) return { jobs, bytes, excess: leased.slice(at), gone }
    bytes += recordBytes
    jobs.push({
      attempt,
      leaseMs: Math.max(0, Math.floor(leaseMs - elapsedMs)),
      record,
      isSuspect,
      isLast,
      uncountedAttempts,
      isReserved,
      isAhead,
    })
  }
  return { jobs, bytes, excess: [], gone }
}

/**
 * Builds a worker's response from the whole log batches that contain its leased jobs, up to `maxBytes`. `batches` must be in offset order,
 * and may include batches for other workers.
 */
export function packBatches(unsorted: readonly DecidedLease[], batches: readonly Buffer[], maxBytes: number): PackedJobs {
  const leased = unsorted.toSorted((a, b) => a.offset - b.offset)
  const packed: DecidedLease[] = []
  const gone: Settlement[] = []
  const included: Buffer[] = []
  let bytes = 0
  let next = 0
  for (const [at, job] of leased.entries()) {
    const { offset, attempt } = job
    while (next < batches.length && readLastOffset(batches[next] as Buffer) < offset) next++
    const batch = batches[next]
    if (batch === undefined || readBaseOffset(batch) > offset) {
      gone.push({ offset, attempt, outcome: { kind: 'gone' } })
      continue
    }
    if (included.at(-1) !== batch) {
      if (included.length > 0 && bytes + batch.length > maxBytes)
        return { jobs: [], leased: packed, batches: included, bytes, excess: leased.slice(at), gone }
      included.push(batch)
      bytes += batch.length
    }
    packed.push(job)
  }
  return { jobs: [], leased: packed, batches: included, bytes, excess: [], gone }
}

/** Estimates the size of a record in a response, including the message framing. */
function encodedBytesOf({ key, value, headers }: RecordView): number {
  const headerBytes = headers.reduce((sum, [name, data]) => sum + name.length * 3 + (data?.length ?? 0) + 10, 0)
  return 50 + (key?.length ?? 0) + (value?.length ?? 0) + headerBytes
}
