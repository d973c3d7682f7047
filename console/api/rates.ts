/** Cluster throughput over the last hour. */
import { httpRequest, pathAt } from './call.ts'
import { queryAllNodes } from './nodes.ts'

export interface Rates {
  /** Unix time in seconds. */
  readonly times: readonly number[]
  /** Records written per second, for each entry of `times`. The two byte series are also per second. */
  readonly recordsIn: readonly number[]
  readonly bytesIn: readonly number[]
  readonly bytesOut: readonly number[]
}

/**
 * Sums the rates of all nodes. Samples are matched by position, counting back from the newest, because the nodes' sampling times differ by
 * less than one interval.
 */
export async function ratesOf(signal: AbortSignal): Promise<Rates> {
  const responses = await queryAllNodes(
    signal,
    async (node, own): Promise<Rates> => (await httpRequest(pathAt(node, '/console/rates'), { signal: own })).json(),
  )
  const longest = responses.reduce((a, b) => (b.times.length > a.times.length ? b : a))
  const sum = (read: (rates: Rates) => readonly number[]): number[] =>
    longest.times.map((_, at) => responses.reduce((total, one) => total + (read(one).at(at - longest.times.length) ?? 0), 0))
  return {
    times: longest.times,
    recordsIn: sum(({ recordsIn }) => recordsIn),
    bytesIn: sum(({ bytesIn }) => bytesIn),
    bytesOut: sum(({ bytesOut }) => bytesOut),
  }
}
