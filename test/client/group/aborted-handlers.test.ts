/** A handler that rejects because its abort signal fired does not make the group member fail. Runs on virtual time. */
import { expect, it } from 'vitest'
import { join, outcomeOf, send, type World, world } from './sim-support.ts'

/** Resolves after `ms`, or rejects when the signal aborts. */
function work({ cluster }: World, ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve, reject) => {
    signal.addEventListener('abort', () => reject(signal.reason as Error), { once: true })
    cluster.time.after(ms, resolve)
  })
}

it('a member rejoins after a network partition that outlasts its session', async () => {
  const w = await world()
  await send(w, 1)
  const { client, member } = join(w, 'member')
  let begun = 0
  const run = outcomeOf(
    member.run((_, { signal }) => {
      begun++
      return work(w, 40_000, signal)
    }),
  )
  await w.cluster.until(() => begun === 1, 5000)
  w.cluster.split([client.process.host], ['n1'])
  await w.cluster.advance(60_000)
  w.cluster.network.heal()
  await w.cluster.until(() => begun === 2, 60_000)
  expect(run).toEqual({ isOver: false })
})

it('a member whose handler exceeds the rebalance timeout keeps its other partitions', async () => {
  const w = await world(2)
  await send(w, 1, 0)
  await send(w, 1, 1)
  const { member } = join(w, 'member', { rebalanceTimeout: '30s' })
  const run = outcomeOf(member.run((_, { signal }) => work(w, 120_000, signal), { concurrency: 2 }))
  await w.cluster.advance(5000)
  const handled: number[] = []
  void join(w, 'other').member.run(({ partition }) => void handled.push(partition))
  await w.cluster.advance(60_000)
  expect([handled, run]).toEqual([[1], { isOver: false }])
})

it('a member that closes before its handlers finish does not fail', async () => {
  const w = await world()
  await send(w, 1)
  const stop = new AbortController()
  const run = outcomeOf(join(w, 'member').member.run((_, { signal }) => work(w, 60_000, signal), { signal: stop.signal }))
  await w.cluster.advance(5000)
  stop.abort()
  await w.cluster.until(() => run.isOver, 20_000)
  expect(run.error).toBeUndefined()
})
