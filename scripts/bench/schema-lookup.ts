/** The cost of a lookup in a large schema registry, compared with a small one. */
import type { Tidemark } from '../../client/index.ts'
import { registryOf } from '../../client/schemas/registry.ts'
import { mapConcurrently } from '../../runtime/concurrently.ts'
import type { RegistryClient } from '../../schemas/registry-client.ts'
import { type Case, cpuSeconds, median, type Result, ratioResult, residentMib, timed, withNode } from './harness.ts'

const [FEW, MANY] = [100, 100_000]
const ROUNDS = 9
const LOOKUPS_PER_ROUND = 2000

type Lookup = (registry: RegistryClient, number: number) => Promise<unknown>

const LOOKUPS: Readonly<Record<string, Lookup>> = {
  id: (registry, number) => registry.call('GET', `/schemas/ids/${number + 1}`),
  subject: (registry, number) => registry.call('GET', `/subjects/s${number}/versions/latest`),
  content: register,
}

export const schemaLookup: Case = {
  name: 'schema lookup',
  run: () =>
    withNode((small, smallNode) =>
      withNode(async (large, largeNode) => {
        await repeat(small, FEW, FEW, register)
        const fillMs = await timed(() => repeat(large, MANY, MANY, register))
        const note = `${Math.round((MANY * 1000) / fillMs)} registrations/s, ${Math.round(residentMib(largeNode.pid))} MiB resident`
        const results: Result[] = []
        for (const [kind, lookup] of Object.entries(LOOKUPS)) {
          // The large node's code is already optimized.
          await repeat(small, FEW, 10 * LOOKUPS_PER_ROUND, lookup)
          const [few, many]: [number[], number[]] = [[], []]
          for (let round = 0; round < ROUNDS; round++) {
            few.push(await costOf(smallNode.pid, () => repeat(small, FEW, LOOKUPS_PER_ROUND, lookup)))
            many.push(await costOf(largeNode.pid, () => repeat(large, MANY, LOOKUPS_PER_ROUND, lookup)))
          }
          const name = `node CPU time of a lookup by ${kind} among ${MANY.toLocaleString('en')} schemas`
          const costs = { ours: median(many), baseline: median(few), unit: 'µs' }
          results.push(ratioResult({ name, ...costs, against: `${FEW} schemas`, budget: '≤ 2 ×', atMost: 2, note }))
        }
        return results
      }),
    ),
}

function register(registry: RegistryClient, number: number): Promise<unknown> {
  const schema = JSON.stringify({ type: 'record', name: `R${number}`, fields: [{ name: 'id', type: 'string' }] })
  return registry.call('POST', `/subjects/s${number}/versions`, { schema })
}

/** The prime step spreads the requests over all schemas. */
async function repeat(tm: Tidemark, schemaCount: number, requestCount: number, lookup: Lookup): Promise<void> {
  const registry = registryOf(tm)
  const numbers = Array.from({ length: requestCount }, (_, at) => (at * 7919) % schemaCount)
  await mapConcurrently(numbers, 16, (number) => lookup(registry, number))
}

async function costOf(pid: number, work: () => Promise<void>): Promise<number> {
  const before = cpuSeconds(pid)
  await work()
  return ((cpuSeconds(pid) - before) * 1e6) / LOOKUPS_PER_ROUND
}
