/** Logs the parameters that the API ignores, once per name and node. Clients choose the names, so their number and length are bounded. */
import type { Broker } from '../../broker.ts'

const NAMES_MAX = 100
const LENGTH_MAX = 100

const loggedNames = new WeakMap<Broker, Set<string>>()

export function logUnknownParameter(broker: Broker, action: string, name: string): void {
  const names = loggedNames.get(broker) ?? new Set()
  if (names.size >= NAMES_MAX || names.has(name.slice(0, LENGTH_MAX))) return
  // A slice would keep the whole name in memory.
  const parameter = name.slice(0, LENGTH_MAX).split('').join('')
  loggedNames.set(broker, names.add(parameter))
  broker.runtime.log.warn('sqs.unknown-parameter', { action, parameter, hint: 'the parameter is ignored' })
}
