/** The memory that messages take on their way to many queues, or from many connections. */
import type { Message } from 'amqplib'
import { afterEach, describe, expect, it, vi } from 'vitest'
import { Publisher } from '../../../broker/exchanges/session/publisher.ts'
import { TopicWriter } from '../../../broker/records/topic-writer.ts'
import { ReceiveBudget, type ReceiveShare } from '../../../broker/transport/receive-budget.ts'
import { stompTo } from '../stomp/stomp-support.ts'
import { shareCluster, TOPOLOGIES } from '../topologies.ts'
import { amqpTo } from './amqp-support.ts'
import { channelTo, drain, numbered, readyIn, send, tx } from './channel-support.ts'

const KIB = 1024
const LIMIT_BYTES = 2048 * KIB
/** Two of these fit into the budget for copies. */
const LARGE = 'x'.repeat(200 * KIB)
const QUEUES = numbered(6).map((at) => `copy${at}`)

/** Records the peak of the large bodies that are being written. These writes wait for `gate`. */
function watchWrites(gate?: Promise<void>): { count: number; peak: number } {
  const writing = { count: 0, peak: 0 }
  const { write } = TopicWriter.prototype
  vi.spyOn(TopicWriter.prototype, 'write').mockImplementation(async function (this: TopicWriter, records, options) {
    const count = records.filter(({ value }) => (value?.length ?? 0) >= LARGE.length).length
    writing.peak = Math.max(writing.peak, (writing.count += count))
    if (count > 0) await gate
    return write.call(this, records, options).finally(() => (writing.count -= count))
  })
  return writing
}

/** The requests that wait for receive memory. */
function watchWaiters(): ReadonlySet<ReceiveShare> {
  const waiters = new Set<ReceiveShare>()
  const { whenGrown } = ReceiveBudget.prototype
  vi.spyOn(ReceiveBudget.prototype, 'whenGrown').mockImplementation(function (this: ReceiveBudget, share, size, finalSize, admitted) {
    const ending = (then: () => void) => (): void => {
      waiters.delete(share)
      then()
    }
    waiters.add(share)
    return ending(whenGrown.call(this, share, size, finalSize, ending(admitted)))
  })
  return waiters
}

afterEach(() => void vi.restoreAllMocks())

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const cluster = shareCluster(deploy, { limits: { produceInflightBytesMax: LIMIT_BYTES } })

  async function declareAll() {
    const channel = await channelTo(cluster())
    for (const queue of QUEUES) await channel.assertQueue(queue).then(() => channel.bindQueue(queue, 'amq.fanout', ''))
    return channel
  }

  const bodies = ['a', LARGE, 'b']
  const senders: Record<string, () => Promise<unknown>> = {
    confirms: async () => send(await channelTo(cluster()), '', bodies, { exchange: 'amq.fanout' }),
    async 'a transaction'() {
      const channel = await (await amqpTo(cluster())).createChannel()
      await tx(channel, 'select')
      for (const body of bodies) channel.publish('amq.fanout', '', Buffer.from(body))
      await tx(channel, 'commit')
    },
    async STOMP() {
      const client = await stompTo(cluster())
      await Promise.all(bodies.map((body) => client.call('SEND', { destination: '/exchange/amq.fanout' }, body)))
    },
    async 'dead letters'() {
      const channel = await channelTo(cluster())
      await channel.assertQueue('source', { exclusive: true, deadLetterExchange: 'amq.fanout' })
      await send(channel, 'source', bodies)
      for (const _ of bodies) channel.reject((await channel.get('source')) as Message, false)
      for (const queue of QUEUES) await expect.poll(() => readyIn(channel, queue)).toBe(bodies.length)
    },
  }

  it.each(Object.entries(senders))('writes few copies at a time, and keeps the order: %s', async (_, sendAll) => {
    const channel = await declareAll()
    const writing = watchWrites()
    await sendAll()
    expect([1, 2]).toContain(writing.peak)
    for (const queue of QUEUES) expect((await drain(channel, queue)).map((body) => body[0])).toEqual(['a', 'x', 'b'])
  })

  it('stores small messages while large ones are stalled', async () => {
    const [channel, other] = [await declareAll(), await channelTo(cluster())]
    await other.assertQueue('healthy')
    const gate = Promise.withResolvers<void>()
    const writing = watchWrites(gate.promise)
    const stalled = send(channel, '', [LARGE], { exchange: 'amq.fanout' })
    await expect.poll(() => writing.count).toBeGreaterThan(1)
    await send(other, 'healthy', ['a'])
    gate.resolve()
    await stalled
    for (const queue of QUEUES) await channel.purgeQueue(queue)
  })

  it('refuses a transaction whose copies do not fit, and writes none', async () => {
    const channel = await (await amqpTo(cluster())).createChannel()
    channel.on('error', () => {})
    const app = await declareAll()
    await tx(channel, 'select')
    for (const body of numbered(1500)) channel.publish('amq.fanout', '', Buffer.from(body))
    await channel.checkExchange('amq.fanout')
    await expect(tx(channel, 'commit')).rejects.toThrow('does not fit into limits.produce_inflight_bytes')
    expect(await readyIn(app, 'copy0')).toBe(0)
  })

  it.each(['AMQP', 'STOMP'])('stops reading large %s messages from further connections at the limit', async (protocol) => {
    const [queue, body, count] = [`many-${protocol}`, 'x'.repeat(LIMIT_BYTES / 4), 12]
    const app = await channelTo(cluster())
    await app.assertQueue(queue)
    const connect = async (): Promise<() => Promise<unknown>> => {
      if (protocol === 'AMQP') return channelTo(cluster()).then((channel) => () => send(channel, queue, [body]))
      const client = await stompTo(cluster())
      return () => client.call('SEND', { destination: `/amq/queue/${queue}`, 'content-length': String(body.length) }, body)
    }
    const clients = await Promise.all(numbered(count).map(connect))
    const gate = Promise.withResolvers<void>()
    watchWrites(gate.promise)
    const [waiters, accepted] = [watchWaiters(), vi.spyOn(Publisher.prototype, 'publish')]
    const sent = Promise.all(clients.map((sendOne) => sendOne()))
    await expect.poll(() => accepted.mock.calls.length + waiters.size).toBe(count)
    const acceptedCount = accepted.mock.calls.length
    gate.resolve()
    await sent
    // The limit applies once to unwritten messages, and once to those being received.
    expect(acceptedCount).toBeLessThanOrEqual(8)
    expect(await readyIn(app, queue)).toBe(count)
  })
})
