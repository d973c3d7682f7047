/** What went through the cluster in the last hour. */
import { ask, pathAt } from './call.ts'
import { askAll } from './nodes.ts'

export interface Rates {
  /** Seconds since 1970. */
  readonly times: readonly number[]
  /** Each a second. */
  readonly recordsIn: readonly number[]
  readonly bytesIn: readonly number[]
  readonly bytesOut: readonly number[]
}

/** All nodes together. The moments in which they look differ by less than a point is wide. */
export async function ratesOf(signal: AbortSignal): Promise<Rates> {
  const answers = await askAll(
    signal,
    async (node, own): Promise<Rates> => (await ask(pathAt(node, '/console/rates'), { signal: own })).json(),
  )
  const longest = answers.reduce((a, b) => (b.times.length > a.times.length ? b : a))
  const sum = (read: (rates: Rates) => readonly number[]): number[] =>
    longest.times.map((_, at) => answers.reduce((total, one) => total + (read(one).at(at - longest.times.length) ?? 0), 0))
  return {
    times: longest.times,
    recordsIn: sum(({ recordsIn }) => recordsIn),
    bytesIn: sum(({ bytesIn }) => bytesIn),
    bytesOut: sum(({ bytesOut }) => bytesOut),
  }
}
