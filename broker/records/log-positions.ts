/** Queries partition leaders for log start offsets, high watermarks and record timestamps. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { LogPosition } from './log-position.ts'
import type { LogsDeps } from './operations/logs.ts'
import { findOffsets, type ListOffsetsResult, type OffsetTarget } from './operations/logs.ts'
import type { Router } from './router.ts'
import { THIS_NODE } from './router.ts'

export type LogPositionsDeps = LogsDeps & { readonly router: Router }

/** Timeout of the lookup at each leader. If one leader times out, the results from the others are still returned. */
const LOOKUP_TIMEOUT_MS = 2000

/** Maximum partitions per request. Each partition needs three offset lookups. */
const PARTITIONS_PER_CALL = 3000

export interface PositionQuery {
  readonly topic: string
  readonly partition: number
  /** The position to look up in addition to the log start offset and high watermark. */
  readonly target: OffsetTarget
}

/**
 * Looks up the log start offset, the high watermark and the target position of each queried partition at its leader. Returns one result per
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

async function lookUpAtLeader(
  broker: LogPositionsDeps,
  leader: number,
  queries: readonly PositionQuery[],
): Promise<(LogPosition | TidemarkError)[]> {
  const partitions = queries.flatMap(({ topic, partition, target }) =>
    [{ kind: 'earliest' } as const, { kind: 'latest' } as const, target].map((lookup) => ({
      topic,
      partition,
      leaderEpoch: undefined,
      target: lookup,
    })),
  )
  try {
    const results = await broker.router.toNode(THIS_NODE, leader, {
      kind: 'read',
      timeoutMs: LOOKUP_TIMEOUT_MS,
      local: () => findOffsets(broker, partitions),
      remote: (node) => node.listOffsets(partitions),
    })
    return queries.map((_, at) => positionOf(results.slice(at * 3, at * 3 + 3)))
  } catch (error) {
    const failure = TidemarkError.from(error)
    return queries.map(() => failure)
  }
}

function positionOf(results: readonly ListOffsetsResult[]): LogPosition | TidemarkError {
  const failed = results.find(({ error }) => error !== undefined)?.error
  if (failed !== undefined) return failed
  const [earliest, latest, atTarget] = results
  if (earliest?.found === undefined || latest?.found === undefined || atTarget === undefined)
    return new TidemarkError('INTERNAL', 'the leader returned an incomplete response')
  return {
    logStartOffset: earliest.found.offset,
    highWatermark: latest.found.offset,
    found: atTarget.found && { offset: atTarget.found.offset, timestampMs: Math.max(0, atTarget.found.timestampMs ?? 0) },
  }
}
