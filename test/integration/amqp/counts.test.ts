/** Message counts and length limits in queues whose logs have transaction markers and aborted records. */
import { describe, expect, it } from 'vitest'
import { shareCluster, TOPOLOGIES } from '../topologies.ts'
import { amqpTo } from './amqp-support.ts'
import { channelTo, numbered, readyIn, send, tx } from './channel-support.ts'

const COUNT = 20
const BODY_BYTES = 100_000

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const cluster = shareCluster(deploy)

  it('counts only committed messages in a backlog of several MiB', async () => {
    const [channel, transacted] = [await channelTo(cluster()), await (await amqpTo(cluster())).createChannel()]
    const queues = { dropping: { maxLength: COUNT + 2 }, purged: {}, deleted: {} }
    await channel.assertExchange('all', 'fanout')
    for (const [name, options] of Object.entries(queues))
      await channel.assertQueue(name, options).then(() => channel.bindQueue(name, 'all', ''))
    await tx(transacted, 'select')
    for (const id of numbered(COUNT)) {
      transacted.publish('all', '', Buffer.from(id.padEnd(BODY_BYTES)))
      await tx(transacted, 'commit')
    }
    await expect.poll(() => Promise.all(Object.keys(queues).map((name) => readyIn(channel, name)))).toEqual([COUNT, COUNT, COUNT])
    expect((await cluster().tm.admin.amqp.list()).queues.map(({ ready }) => ready)).toEqual([COUNT, COUNT, COUNT])
    expect([await channel.purgeQueue('purged'), await channel.deleteQueue('deleted')]).toEqual([
      { messageCount: COUNT },
      { messageCount: COUNT },
    ])
    expect(await channel.deleteQueue('purged', { ifEmpty: true })).toEqual({ messageCount: 0 })

    await send(channel, 'dropping', ['a', 'b', 'c'])
    const head = await channel.get('dropping', { noAck: true })
    expect(head && [head.content.toString().trim(), head.fields.messageCount]).toEqual(['1', COUNT + 1])
  })

  it('reject-publish admits messages up to its limit behind an aborted transaction', async () => {
    const channel = await channelTo(cluster())
    await channel.assertQueue('rejecting', { maxLength: 14, overflow: 'reject-publish' })
    for (const id of numbered(12)) await send(channel, 'rejecting', [id.padEnd(BODY_BYTES)])
    const { tm } = cluster()
    const aborted = tm.transaction(
      async (transaction) => {
        for (const value of numbered(10)) await transaction.send('rejecting', { value })
        throw new RangeError('abort')
      },
      { bufferBytes: 1 },
    )
    await expect(aborted).rejects.toThrow('abort')
    await send(channel, 'rejecting', ['a', 'b'])
    await expect.poll(() => readyIn(channel, 'rejecting')).toBe(14)
    await expect(send(channel, 'rejecting', ['c'])).rejects.toThrow('nacked')
  })
})
