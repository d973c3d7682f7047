/** Lag history of consumer groups and queues over the last hour. */
import { httpRequest, pathAt } from './call.ts'
import { queryAllNodes } from './nodes.ts'

/** The lag over time, in records and in milliseconds. Each series has one value per entry of `times`, or null if the value is unknown. */
export interface LagCurve {
  /** Unix time in seconds, on the browser's clock. */
  readonly times: readonly number[]
  readonly records: readonly (number | null)[]
  readonly ms: readonly (number | null)[]
}

export interface Reader {
  readonly group: string
  /** The topic of a queue. Undefined for a consumer group. */
  readonly topic?: string
}

interface LagResponse {
  /** Unix time in seconds, on the node's clock. */
  readonly now: number
  readonly curves: readonly LagCurve[]
}

/**
 * Returns the lag history of each consumer group or queue in `readers`. It queries every node, because a queue's partitions are spread over
 * several nodes and a group changes its coordinator on failover.
 */
export async function lagsOf(readers: readonly Reader[], signal: AbortSignal): Promise<readonly LagCurve[]> {
  if (readers.length === 0) return []
  const query = new URLSearchParams()
  for (const { group, topic = '' } of readers) {
    query.append('group', group)
    query.append('topic', topic)
  }
  const responses = await queryAllNodes(
    signal,
    async (node, own): Promise<LagResponse> => (await httpRequest(pathAt(node, `/console/lags?${query}`), { signal: own })).json(),
  )
  const aheadS = (responses[0]?.now ?? 0) - Date.now() / 1000
  return readers.map((_, at) => {
    const { times, ...values } = mergeCurves(responses.flatMap(({ curves }) => curves[at] ?? []))
    return { ...values, times: times.map((time) => time - aheadS) }
  })
}

/** Merges the curves of several nodes by timestamp. All nodes sample at the same instants. */
function mergeCurves(curves: readonly LagCurve[]): LagCurve {
  const points = new Map<number, readonly [records: number | null, ms: number | null]>()
  for (const { times, records, ms } of curves)
    times.forEach((time, at) => {
      const [recordsHere, msHere] = [records[at] ?? null, ms[at] ?? null]
      const [others, othersMs] = points.get(time) ?? [0, 0]
      points.set(time, [
        others === null || recordsHere === null ? null : others + recordsHere,
        othersMs === null || msHere === null ? null : Math.max(othersMs, msHere),
      ])
    })
  const sorted = [...points].sort(([a], [b]) => a - b)
  return { times: sorted.map(([time]) => time), records: sorted.map(([, [one]]) => one), ms: sorted.map(([, [, one]]) => one) }
}
