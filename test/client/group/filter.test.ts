/** Records that a consumer's filter skips count as consumed. Runs on virtual time. */
import { expect, it } from 'vitest'
import { type GroupConsumerOptions, json, type OffsetStore, topic } from '../../../client/index.ts'
import { committedOf, join, outcomeOf, type Received, type World, world } from './sim-support.ts'

const filter = 'key=y'

/** Sends each argument as one batch, with one record per character. The character is the record's key, so only `y` matches. */
async function send({ cluster, outside }: World, ...batches: string[]): Promise<void> {
  const producer = outside.tm.producer({ batchBytes: '1MiB' })
  for (const keys of batches) {
    const records = Array.from(keys, (key) => ({ key, value: key === 'y' ? '1' : 'not JSON' }))
    await cluster.run(producer.send('orders', records))
  }
  await cluster.advance(2000)
}

it('a consumer without a group skips records before decoding, and reaches its end position with every reading API', async () => {
  const w = await world()
  await send(w, 'nnn', 'nynyn', 'nn')
  const orders = topic('orders', { value: json<number>() })
  const open = () => w.outside.tm.consumer(orders, { start: 'earliest', end: 'now', filter })
  const offsetsOf = (messages: readonly { offset: bigint }[]): bigint[] => messages.map(({ offset }) => offset)
  const handled: bigint[] = []
  await w.cluster.run(open().run(({ offset }) => void handled.push(offset)))
  expect(handled).toEqual([4n, 6n])
  expect(offsetsOf(await w.cluster.run(Array.fromAsync(open())))).toEqual([4n, 6n])
  expect(offsetsOf(await w.cluster.run(Array.fromAsync(open().readable())))).toEqual([4n, 6n])
  expect(await w.cluster.run(Array.fromAsync(open().batches(), ({ messages }) => offsetsOf(messages)))).toEqual([[4n, 6n]])
})

it('finds a match in a batch that is decoded in several parts, although the first part has none', async () => {
  const w = await world()
  await send(w, `${'n'.repeat(42_000)}yn`)
  const consumer = w.outside.tm.consumer('orders', { start: 'earliest', end: 'now', filter })
  expect(await w.cluster.run(Array.fromAsync(consumer, ({ offset }) => offset))).toEqual([42_000n])
})

it('a consumer without a group has no lag and does not stall while nothing matches', async () => {
  const w = await world()
  const consumer = w.outside.tm.consumer('orders', { start: 'earliest', filter, stallTimeout: '1s' })
  const run = outcomeOf(consumer.run(() => {}))
  await send(w, 'nyn', 'nn')
  await w.cluster.advance(20_000)
  expect([await w.cluster.run(consumer.lag()), run.isOver]).toMatchObject([[{ position: 5n, lag: 0n }], false])
})

it.each<Partial<GroupConsumerOptions>>([
  { commit: 'handled' },
  { commit: { interval: '1s' } },
  { commit: 'manual' },
  { delivery: 'at-most-once' },
  { delivery: 'effectively-once' } as Partial<GroupConsumerOptions>,
])('a member with %j commits skipped records before, between and after the matches', async (options) => {
  const w = await world()
  const { member } = join(w, 'member', { filter, stallTimeout: '5s', ...options })
  const handled: bigint[] = []
  const run = outcomeOf(
    member.run(async (message) => {
      handled.push(message.offset)
      if (options.commit === 'manual') await message.commit()
    }),
  )
  await send(w, 'nn', 'n')
  expect(await committedOf(w)).toBe(3)
  await send(w, 'nynyn')
  expect(await committedOf(w)).toBe(8)
  await send(w, 'n', 'nn')
  await w.cluster.advance(20_000)
  expect([await committedOf(w), handled, run.isOver]).toEqual([11, [4n, 6n], false])
})

async function collecting(options: Partial<GroupConsumerOptions> = {}) {
  const w = await world()
  const { client, member } = join(w, 'member', { filter, commit: 'manual', ...options })
  const received: Received[] = []
  outcomeOf(member.run((message) => void received.push(message)))
  return { w, client, member, received }
}

it('with manual commits, skipped records are committed only after the last message before them', async () => {
  const { w, received } = await collecting()
  await send(w, 'nn', 'yn', 'nn', 'y', 'nn')
  await w.cluster.advance(11_000)
  expect(await committedOf(w)).toBe(2)
  await w.cluster.run((received[0] as Received).commit())
  await send(w, 'n')
  expect(await committedOf(w)).toBe(4)
  await w.cluster.run((received[1] as Received).commit())
  expect(await committedOf(w)).toBe(10)
})

it('skipped records are committed after a transaction has acknowledged the last message', async () => {
  const { w, client, received } = await collecting()
  await send(w, 'y', 'nn')
  await w.cluster.run(client.tm.transaction((tx) => tx.ack(received[0] as Received)))
  await w.cluster.advance(11_000)
  expect(await committedOf(w)).toBe(3)
})

it('commits of skipped records resume after a commit of an explicit offset', async () => {
  const { w, member } = await collecting()
  await send(w, 'yn')
  await w.cluster.run(member.commit([{ topic: 'orders', partition: 0, offset: 1n }]))
  await send(w, 'nn')
  expect(await committedOf(w)).toBe(4)
})

it('with key ordering, a running handler holds back the commit of later skipped records', async () => {
  const w = await world()
  const { member } = join(w, 'member', { filter })
  const handler = Promise.withResolvers<void>()
  outcomeOf(member.run(() => handler.promise, { ordering: 'key', concurrency: 4 }))
  await send(w, 'nn', 'ny', 'nnn')
  expect(await committedOf(w)).toBe(2)
  handler.resolve()
  await w.cluster.advance(1000)
  expect(await committedOf(w)).toBe(7)
})

function recordingStore(): OffsetStore & { readonly saved: bigint[] } {
  const saved: bigint[] = []
  return { saved, load: () => undefined, advance: (_, offset) => void saved.push(offset) }
}

it('an offset store is told about skipped records periodically and on close, but not ahead of a running handler', async () => {
  const w = await world()
  const offsets = recordingStore()
  const { member } = join(w, 'member', { filter, delivery: 'effectively-once', offsets })
  const handler = Promise.withResolvers<void>()
  outcomeOf(member.run(() => handler.promise, { ordering: 'key' }))
  await send(w, 'nn', 'n')
  await w.cluster.advance(21_000)
  await send(w, 'y', 'nn')
  await w.cluster.advance(11_000)
  expect(offsets.saved).toEqual([3n])
  handler.resolve()
  await w.cluster.run(member.close())
  expect(offsets.saved).toEqual([3n, 6n])
})

it('with manual commits, an offset store does not advance past an uncommitted message', async () => {
  const offsets = recordingStore()
  const { w, received } = await collecting({ delivery: 'effectively-once', offsets })
  await send(w, 'y', 'nn')
  await w.cluster.advance(11_000)
  expect(offsets.saved).toEqual([])
  await w.cluster.run((received[0] as Received).commit())
  await w.cluster.advance(11_000)
  expect(offsets.saved).toEqual([3n])
})

it('an error of the offset store fails the consumer', async () => {
  const w = await world()
  const offsets = { load: () => undefined, advance: () => Promise.reject(new Error('disk full')) }
  const run = outcomeOf(join(w, 'member', { filter, delivery: 'effectively-once', offsets }).member.run(() => {}))
  await send(w, 'n')
  await w.cluster.advance(11_000)
  expect(String(run.error)).toContain('disk full')
})
