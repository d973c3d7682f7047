/** Lag history of consumer groups and queues, and the jobs per minute of queues, over the last hour. */
import { httpRequest, pathAt } from './call.ts'
import { reportTruncation } from './gaps.ts'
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
  /** Earlier versions do not return it. */
  readonly rates?: readonly JobRates[]
}

/** The completions and the failed attempts in the minute before each time. */
type JobRates = Curve<'completed' | 'failed'>
type Curve<Series extends string> = Pick<LagCurve, 'times'> & Readonly<Record<Series, readonly (number | null)[]>>

const add = (a: number, b: number): number => a + b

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
  const responses = await historiesOf(query, signal)
  return readers.map((_, at) => mergeCurves(responses, ({ curves }) => curves[at], { records: add, ms: Math.max }))
}

export async function jobRatesOf(queue: Required<Reader>, signal: AbortSignal): Promise<JobRates> {
  const responses = await historiesOf(new URLSearchParams({ ...queue, rates: 'true' }), signal)
  if (responses.some(({ rates }) => rates === undefined)) reportTruncation(signal, 'Nodes of an earlier version report no jobs per minute.')
  return mergeCurves(responses, ({ rates }) => rates?.[0], { completed: add, failed: add })
}

function historiesOf(query: URLSearchParams, signal: AbortSignal): Promise<readonly LagResponse[]> {
  return queryAllNodes(signal, async (node, own) => (await httpRequest(pathAt(node, `/console/lags?${query}`), { signal: own })).json())
}

/** Merges the curves of several nodes by timestamp, with one operator for each series. All nodes sample at the same instants. */
function mergeCurves<Series extends string>(
  responses: readonly LagResponse[],
  curveOf: (response: LagResponse) => Curve<NoInfer<Series>> | undefined,
  operators: Record<Series, typeof add>,
): Curve<Series> {
  const aheadS = (responses[0]?.now ?? 0) - Date.now() / 1000
  const curves = responses.map(curveOf).filter((curve) => curve !== undefined)
  const times = [...new Set(curves.flatMap((curve) => curve.times))].sort((a, b) => a - b)
  const valueAt = (name: Series, time: number): number | null =>
    curves
      .map((curve) => curve[name][curve.times.indexOf(time)])
      .reduce<number | null>((all, one = 0) => (all === null || one === null ? null : operators[name](all, one)), 0)
  const series = Object.keys(operators).map((name) => [name, times.map((time) => valueAt(name as Series, time))])
  return { ...Object.fromEntries(series), times: times.map((time) => time - aheadS) }
}
