/** The start position of group members, and failures to resolve it. */
import { expect, it } from 'vitest'
import { committedOf, join, outcomeOf, send, world } from './sim-support.ts'

it('a partition that is reassigned before it was read starts at the `start` position', async () => {
  const w = await world(2)
  for (const partition of [0, 1]) await send(w, 5, partition)
  const asked = Promise.withResolvers<undefined>()
  let isAsking = false
  const load = (): Promise<undefined> => {
    isAsking = true
    return asked.promise
  }
  const options = { start: 'latest', delivery: 'effectively-once' } as const
  void join(w, 'first', { ...options, offsets: { load } }).member.run(() => {})
  await w.cluster.until(() => isAsking, 5000)
  const begun: bigint[] = []
  const { member } = join(w, 'second', { ...options, offsets: { load: () => undefined } })
  member.on('assigned', ({ partitions }) => void begun.push(...partitions.map(({ offset }) => offset)))
  void member.run(() => {})
  await w.cluster.until(() => begun.length > 0, 10_000)
  asked.resolve(undefined)
  await w.cluster.advance(5000)
  expect([begun, await committedOf(w, 0), await committedOf(w, 1)]).toEqual([[5n], 5, 5])
})

it('a partition without a leader does not block the others, and is reported', async () => {
  const { cluster, outside } = await world(1, 1, 3)
  const { tm } = outside
  await cluster.run(tm.admin.createTopic('single', { partitions: 3, replicas: 1 }))
  const partitions = [0, 1, 2]
  await cluster.run(
    tm.producer().send(
      'single',
      partitions.map((partition) => ({ value: `${partition}`, partition })),
    ),
  )
  const away = partitions.find((partition) => cluster.leaderOf('single', partition) !== cluster.node(1)) as number
  cluster.leaderOf('single', away)?.kill()
  await cluster.until(() => cluster.stateOf('single', away)?.leader === -1, 10_000)
  const member = cluster.openClient('member').tm.consumer('single', { group: 'billing', start: 'earliest', stallTimeout: '2m' })
  const seen: string[] = []
  const run = outcomeOf(member.run(({ value }) => void seen.push(String(value))))
  await cluster.advance(5000)
  expect([seen.sort(), run.isOver]).toEqual([partitions.filter((partition) => partition !== away).map(String), false])
  await cluster.advance(180_000)
  expect(run.error).toMatchObject({ code: 'STALLED', message: expect.stringContaining(`single-${away} has no leader`) as unknown })
})

it('an offset store that never responds is reported', async () => {
  const w = await world()
  const { member } = join(w, 'member', {
    delivery: 'effectively-once',
    offsets: { load: () => new Promise<undefined>(() => {}) },
    stallTimeout: '2m',
  })
  const run = outcomeOf(member.run(() => {}))
  await w.cluster.advance(180_000)
  expect(run.error).toMatchObject({
    code: 'STALLED',
    message: 'could not start reading orders-0 for more than 2m: no response from `offsets.load` or the cluster',
  })
})
