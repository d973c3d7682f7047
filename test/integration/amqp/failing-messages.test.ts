/** Messages that consumers requeue or reject. */
import type { Message } from 'amqplib'
import { describe, expect, it } from 'vitest'
import { shareCluster, TOPOLOGIES } from '../topologies.ts'
import { bodiesOf, channelTo, collect, readyIn, send } from './channel-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const cluster = shareCluster(deploy)

  it('delivers the messages behind one that a quorum queue keeps requeuing', async () => {
    const channel = await channelTo(cluster())
    await channel.assertQueue('orders', { arguments: { 'x-queue-type': 'quorum' } })
    await send(channel, 'orders', ['bad', 'good'])
    const next = async () => (await channel.get('orders')) as Message
    for (let delivery = 0; delivery < 21; delivery++) channel.nack(await next())
    expect(bodiesOf([await next(), await next()])).toEqual(['good', 'bad*'])
  })

  it('retries only the dead letter of a rejected message, and needs no permission for a bound queue', async () => {
    const app = await channelTo(cluster())
    const rules = ['payments', 'refused'].map((topic) => ({ operation: 'all', topic }) as const)
    const owner = await channelTo(cluster(), cluster().isSecured ? { user: await cluster().createUser('owner', rules) } : {})
    await app.assertExchange('refused', 'fanout')
    await owner.assertQueue('payments', { deadLetterExchange: 'refused', arguments: { 'x-dead-letter-strategy': 'at-least-once' } })
    await send(app, 'payments', ['a'])
    app.reject((await app.get('payments')) as Message, false)
    expect(await readyIn(app, 'payments')).toBe(0)
    const redelivered = await collect(app, 'payments')
    await app.assertQueue('dead')
    await app.bindQueue('dead', 'refused', '')
    await expect.poll(() => readyIn(app, 'dead')).toBe(1)
    expect(redelivered).toEqual([])
  })
})
