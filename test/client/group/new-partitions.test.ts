/**
 * Partitions that are created while a group is active are read from the beginning, whatever the `start` option is. Runs on virtual time.
 */
import { expect, it } from 'vitest'
import { join, type Member, send, world } from './sim-support.ts'

const LATEST = { start: 'latest' } as const

/** Runs the member and returns a live array of the values it receives. */
function valuesOf(member: Member): string[] {
  const values: string[] = []
  void member.run(({ value }) => void values.push(String(value)))
  return values
}

it('a topic that is deleted and recreated is treated as a new topic', async () => {
  const w = await world()
  const { client, member } = join(w, 'member', LATEST)
  const values = valuesOf(member)
  await w.cluster.advance(5000)
  await send(w, 2)
  await w.cluster.advance(1000)
  // Suspend the member, so that it discovers the new topic only after the topic has records.
  client.process.pause()
  const { admin } = w.outside.tm
  await w.cluster.run(admin.deleteTopic('orders'))
  await w.cluster.run(admin.createTopic('orders'))
  await send(w, 3, 0, 10)
  client.process.resume()
  await w.cluster.advance(10_000)
  expect(values).toEqual(['0', '1', '10', '11', '12'])
})

it('a new partition that the first member never read is read from the beginning by the next member', async () => {
  const w = await world()
  const { client, member } = join(w, 'first', LATEST)
  valuesOf(member)
  await w.cluster.advance(5000)
  client.process.kill()
  await w.cluster.run(w.outside.tm.admin.growTopic('orders', 2))
  await send(w, 3, 1)
  const values = valuesOf(join(w, 'second', LATEST).member)
  await w.cluster.advance(60_000)
  expect(values).toEqual(['0', '1', '2'])
})

it('an unread new partition is also read from the beginning when the application stores the offsets', async () => {
  const w = await world()
  const options = { ...LATEST, delivery: 'effectively-once', offsets: { load: () => undefined } } as const
  const { client, member } = join(w, 'first', options)
  valuesOf(member)
  await w.cluster.advance(5000)
  client.process.kill()
  await w.cluster.run(w.outside.tm.admin.growTopic('orders', 2))
  await send(w, 3, 1)
  const values = valuesOf(join(w, 'second', options).member)
  await w.cluster.advance(60_000)
  expect(values).toEqual(['0', '1', '2'])
})

it('a topic that existed before the group started is not treated as new, even if the coordinator has stale metadata', async () => {
  const w = await world(1, 1, 3)
  const { cluster, outside } = w
  const { admin } = outside.tm
  const { member } = join(w, 'earlier')
  valuesOf(member)
  await cluster.advance(10_000)
  const { coordinatorId } = await cluster.run(admin.groups.describe('billing'))
  await cluster.run(member.close())
  const others = [1, 2, 3].filter((id) => id !== coordinatorId).map((id) => `n${id}`)
  cluster.split([`n${coordinatorId}`], others)
  await cluster.run(admin.createTopic('later', { partitions: 3, replicas: 1 }))
  const partition = [0, 1, 2].find((one) => cluster.leaderOf('later', one)?.nodeId !== coordinatorId) ?? -1
  await cluster.run(outside.tm.producer().send('later', { value: 'early', partition }))
  cluster.network.heal()
  const values = valuesOf(cluster.openClient('later').tm.consumer('later', { group: 'billing', start: 'latest' }))
  await cluster.advance(10_000)
  await cluster.run(outside.tm.producer().send('later', { value: 'late', partition }))
  await cluster.advance(1000)
  expect(values).toEqual(['late'])
})

it('an older partition without an offset begins at `start`, and a reset does not hide an added partition', async () => {
  const w = await world(2)
  const { admin } = w.outside.tm
  const reset = () => w.cluster.run(admin.groups.resetOffsets('billing', 'earliest', { topics: [{ topic: 'orders', partitions: [0] }] }))
  await reset()
  await w.cluster.run(admin.growTopic('orders', 3))
  for (const partition of [1, 2]) await send(w, 1, partition, partition)
  await reset()
  const values = valuesOf(join(w, 'member', LATEST).member)
  await w.cluster.advance(5000)
  expect(values).toEqual(['2'])
})
