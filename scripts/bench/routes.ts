/** The rate at which a route copies a backlog on one node with fsync, compared with producing the same records. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Tidemark } from '../../client/index.ts'
import { type Case, median, type Result, ratioResult, timed, withNode } from './harness.ts'

const ROUNDS = 3
const RECORDS = 100_000
const SEND_RECORDS = 1000
const SENDS_IN_FLIGHT = 10

const VALUES = Array.from({ length: 100 }, (_, n) =>
  Buffer.from(JSON.stringify({ level: n === 0 ? 'error' : 'info', text: 'x'.repeat(175) })),
)

const VARIANTS = [
  { name: 'route, 1000 keys in 6 partitions', keyCount: 1000, filter: [] },
  { name: 'route, one key', keyCount: 1, filter: [] },
  { name: 'route, JSON filter that matches 1%', keyCount: 1000, filter: ['value.level=error'] },
] as const

export const routes: Case = {
  name: 'routes',
  run: () =>
    withNode(async (tm) => {
      const results: Result[] = []
      for (const [at, variant] of VARIANTS.entries()) {
        const rounds: Rates[] = []
        // The first round warms up.
        for (let round = 0; round <= ROUNDS; round++) rounds.push(await measure(tm, `route-${at}-${round}`, variant))
        const medianOf = (rate: keyof Rates): number => median(rounds.slice(1).map((rates) => rates[rate]))
        const { name } = variant
        results.push(ratioResult({ name, ours: medianOf('routed'), baseline: medianOf('produced'), unit: 'records/s', against: 'produce' }))
      }
      return results
    }),
}

interface Rates {
  readonly produced: number
  readonly routed: number
}

async function measure(tm: Tidemark, name: string, { keyCount, filter }: (typeof VARIANTS)[number]): Promise<Rates> {
  const { admin } = tm
  const [from, to] = [`${name}-in`, `${name}-out`]
  for (const topic of [from, to]) await admin.createTopic(topic, { partitions: 6 })
  await admin.routes.create(name, { from, to, filter })
  await admin.routes.pause(name)
  await using producer = tm.producer()
  const records = Array.from({ length: SEND_RECORDS }, (_, n) => ({ key: `key-${n % keyCount}`, value: VALUES[n % VALUES.length] ?? null }))
  const sender = async (): Promise<void> => {
    for (let sent = 0; sent < RECORDS / SENDS_IN_FLIGHT; sent += SEND_RECORDS) await producer.send(from, records)
  }
  const produceMs = await timed(() => Promise.all(Array.from({ length: SENDS_IN_FLIGHT }, sender)))
  const routeMs = await timed(async () => {
    await admin.routes.resume(name)
    while ((await admin.routes.describe(name)).lag !== 0) await sleep(10)
  })
  await admin.routes.delete(name)
  return { produced: (1000 * RECORDS) / produceMs, routed: (1000 * RECORDS) / routeMs }
}
