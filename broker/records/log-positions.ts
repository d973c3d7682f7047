/** Queries partition leaders for the offset ranges of logs, record timestamps and record counts. */
import { TidemarkError } from '../../protocol/errors.ts'
import { countOffsets } from '../../protocol/records/offset-gaps.ts'
import type { PartitionServices } from '../partitions/services.ts'
import type { LogPosition } from './log-position.ts'
import type { LogsDeps } from './operations/logs.ts'
import { findOffsets, type ListOffsetsPartition, type ListOffsetsResult, type OffsetTarget } from './operations/logs.ts'
import type { Router } from './router.ts'
import { THIS_NODE } from './router.ts'

export type LogPositionsDeps = LogsDeps & Pick<PartitionServices, 'view'> & { readonly router: Router }

/** Timeout of the lookup at each leader. If one leader times out, the results from the others are still returned. */
const LOOKUP_TIMEOUT_MS = 2000

/** Maximum partitions per request. Each partition needs three offset lookups. */
const PARTITIONS_PER_CALL = 3000

export interface PositionQuery {
  readonly topic: string
  readonly partition: number
  /** The position to look up in addition to the offset range. */
  readonly target: OffsetTarget
  /** Whether `target` may resolve to a record of an open or aborted transaction. */
  readonly isUncommitted?: boolean
}

/**
 * Looks up the offset range and the target position of each queried partition at its leader. Returns one result per
 * query, in order. A result is an error if the lookup failed or the leader did not respond.
 */
export async function lookUpPositions(
  broker: LogPositionsDeps,
  queries: readonly PositionQuery[],
): Promise<(LogPosition | TidemarkError)[]> {
  const positions = new Array<LogPosition | TidemarkError>(queries.length)
  const byLeader = broker.router.byLeader(queries.map((query, index) => ({ ...query, index })))
  await Promise.all(
    [...byLeader].flatMap(([leader, all]) =>
      Array.from({ length: Math.ceil(all.length / PARTITIONS_PER_CALL) }, async (_, call) => {
        const chunk = all.slice(call * PARTITIONS_PER_CALL, (call + 1) * PARTITIONS_PER_CALL)
        const found = await lookUpAtLeader(broker, leader, chunk)
        chunk.forEach((query, at) => {
          const position = found[at] as LogPosition | TidemarkError
          positions[query.index] = TidemarkError.is(position) ? broker.router.explain(query, position) : position
        })
      }),
    ),
  )
  return positions
}

/** The records of a partition from `from` to its last stable offset. `end` is the result of an earlier lookup in that partition. */
export interface UnreadRange {
  readonly topic: string
  readonly partition: number
  readonly from: number
  readonly end: LogPosition | TidemarkError | undefined
}

/**
 * Counts the committed records in each range. Only partitions that have had transactions need a request to their leader. If that request
 * fails, the result is the number of offsets, which is an upper bound. The result is NaN if `end` is not known.
 */
export async function countRecords(broker: LogPositionsDeps, ranges: readonly UnreadRange[]): Promise<number[]> {
  const queries: (PositionQuery & { readonly index: number })[] = []
  const counts = ranges.map(({ topic, partition, from, end }, index) => {
    if (end === undefined || TidemarkError.is(end)) return Number.NaN
    const offsetCount = countOffsets(end.gaps, Math.max(from, end.logStartOffset), end.stableOffset)
    if (offsetCount > 0 && end.hasTransactions === true) queries.push({ topic, partition, target: { kind: 'offset', offset: from }, index })
    return offsetCount
  })
  if (queries.length === 0) return counts
  const positions = await lookUpPositions(broker, queries)
  for (const [at, { index }] of queries.entries()) {
    const position = positions[at]
    if (!TidemarkError.is(position) && position?.recordCount !== undefined) counts[index] = position.recordCount
  }
  return counts
}

async function lookUpAtLeader(
  broker: LogPositionsDeps,
  leader: number,
  queries: readonly PositionQuery[],
): Promise<(LogPosition | TidemarkError)[]> {
  const partitions = queries.flatMap(({ topic, partition, target, isUncommitted = false }): ListOffsetsPartition[] => {
    const place = { topic, topicId: broker.view.image.topics.get(topic)?.topicId, partition, leaderEpoch: undefined }
    return [
      { ...place, target: { kind: 'earliest' } },
      { ...place, target: { kind: 'latest' } },
      { ...place, target, isUncommitted },
    ]
  })
  try {
    const results = await broker.router.toNode(THIS_NODE, leader, {
      kind: 'read',
      partitions,
      timeoutMs: LOOKUP_TIMEOUT_MS,
      local: () => findOffsets(broker, partitions),
      remote: (node) => node.listOffsets(partitions),
    })
    return queries.map(({ target }, at) => positionOf(target, results.slice(at * 3, at * 3 + 3)))
  } catch (error) {
    const failure = TidemarkError.from(error)
    return queries.map(() => failure)
  }
}

function positionOf(target: OffsetTarget, results: readonly ListOffsetsResult[]): LogPosition | TidemarkError {
  const [earliest, latest, atTarget] = results
  // The lag in offsets needs no record, and must not disappear during an outage of the object store.
  const archiveError = target.kind === 'offset' && atTarget?.error?.code.startsWith('ARCHIVE_') ? atTarget.error : undefined
  const failed = earliest?.error ?? latest?.error ?? (archiveError ? undefined : atTarget?.error)
  if (failed !== undefined) return failed
  if (earliest?.found === undefined || latest?.found === undefined || atTarget === undefined)
    return new TidemarkError('INTERNAL', 'the leader returned an incomplete response')
  return {
    logStartOffset: earliest.found.offset,
    stableOffset: latest.found.offset,
    highWatermark: latest.highWatermark ?? latest.found.offset,
    hasTransactions: latest.highWatermark !== undefined,
    gaps: latest.gaps,
    archiveError,
    recordCount: atTarget.recordCount,
    found: atTarget.found && { offset: atTarget.found.offset, timestampMs: Math.max(0, atTarget.found.timestampMs ?? 0) },
  }
}
