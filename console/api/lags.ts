/** How far groups and queues were behind in the last hour. */
import { ask, pathAt } from './call.ts'
import { askAll } from './nodes.ts'

/** One value for each time; null: not known. */
export interface LagCurve {
  /** Seconds since 1970, by the clock of who looks. */
  readonly times: readonly number[]
  readonly records: readonly (number | null)[]
  readonly ms: readonly (number | null)[]
}

export interface Reader {
  readonly group: string
  /** Undefined: a consumer group. Otherwise the workers of that queue. */
  readonly topic?: string
}

interface Answer {
  /** By the clock of the node. */
  readonly now: number
  readonly curves: readonly LagCurve[]
}

/**
 * One curve for each of them. Several nodes keep a queue together, and a group moves to another node when its own one is gone: so all are asked.
 */
export async function lagsOf(readers: readonly Reader[], signal: AbortSignal): Promise<readonly LagCurve[]> {
  if (readers.length === 0) return []
  const query = new URLSearchParams()
  for (const { group, topic = '' } of readers) {
    query.append('group', group)
    query.append('topic', topic)
  }
  const answers = await askAll(
    signal,
    async (node, own): Promise<Answer> => (await ask(pathAt(node, `/console/lags?${query}`), { signal: own })).json(),
  )
  const aheadS = (answers[0]?.now ?? 0) - Date.now() / 1000
  return readers.map((_, at) => {
    const { times, ...values } = together(answers.flatMap(({ curves }) => curves[at] ?? []))
    return { ...values, times: times.map((time) => time - aheadS) }
  })
}

/** All nodes look at the same times. */
function together(curves: readonly LagCurve[]): LagCurve {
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
