/** Checks that the target of a route has exactly one copy of each matching committed record, in order, and nothing else. */
import type { Anomaly } from '../anomalies.ts'
import type { Entry } from '../history.ts'
import type { WorkloadResult } from './counts.ts'
import { ROUTES } from './topics.ts'

type Routed = Extract<Entry, { readonly op: 'routed' }>

export function checkRoutes(history: readonly Entry[]): WorkloadResult {
  const routes = history.filter((entry) => entry.op === 'routed')
  const copiesOf = (name: string): number => routes.find(({ route }) => route === name)?.copies.length ?? 0
  return {
    anomalies: routes.flatMap(checkRoute),
    counts: Object.fromEntries(ROUTES.map(({ name, from }) => [`copies from ${from}`, copiesOf(name)])),
  }
}

function checkRoute({ route, inputs, copies }: Routed): Anomaly[] {
  const anomalies: Anomaly[] = []
  const report = (kind: Anomaly['kind'], what: string): void => void anomalies.push({ kind, what: `${route}: ${what}` })
  const byOrigin = new Map(inputs.map(([origin, value, isMatch]) => [origin, { value, isMatch }]))
  const copied = new Set<string>()
  /** The source offset of the latest copy, for each pair of source and target partition. */
  const latest = new Map<string, number>()
  for (const [origin, value, targetPartition] of copies) {
    const input = byOrigin.get(origin)
    const [, sourcePartition, offset] = origin.split('/')
    const pair = `${sourcePartition} ${targetPartition}`
    const previous = latest.get(pair) ?? -1
    if (input === undefined) report('aborted-read', `${origin} was copied, but is not a committed record`)
    else if (!input.isMatch) report('wrong-copy', `${origin} was copied, but does not match the filter`)
    else if (input.value !== value) report('wrong-copy', `${origin} is "${input.value}", but its copy is "${value}"`)
    else if (copied.has(origin)) report('duplicate', `${origin} was copied twice`)
    else if (Number(offset) < previous) report('reordered-copy', `${origin} was copied after offset ${previous}`)
    copied.add(origin)
    latest.set(pair, Number(offset))
  }
  for (const [origin, , isMatch] of inputs) if (isMatch && !copied.has(origin)) report('lost-copy', `${origin} was not copied`)
  return anomalies
}
