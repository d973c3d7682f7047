/** What ordinary clients send although it has no effect, or not the intended one. */
import { describe, expect, it } from 'vitest'
import { shareCluster, TOPOLOGIES } from '../topologies.ts'
import { method, publishHead, RawClient } from './amqp-support.ts'
import { bodiesOf, channelTo, collect, send } from './channel-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const cluster = shareCluster(deploy, { settings: { autoCreateTopics: true } })

  it('ignores the arguments that have no effect on an exchange, a queue or a consumer', async () => {
    const channel = await channelTo(cluster())
    const table = { 'x-dead-letter-exchange': 'dead', 'x-max-in-memory-length': 0, 'x-priority': 0 }
    await channel.assertExchange('bus', 'fanout', { arguments: { 'x-expires': 60_000 } })
    await channel.assertQueue('jobs', { arguments: table })
    await channel.assertQueue('jobs', { arguments: { ...table, 'x-max-in-memory-length': 1 } })
    const messages = await collect(channel, 'jobs', { arguments: table })
    await send(channel, 'jobs', ['a'])
    await expect.poll(() => bodiesOf(messages)).toEqual(['a'])
    const { exchanges, queues } = await cluster().tm.admin.amqp.list()
    expect([...exchanges, ...queues].map((one) => one.arguments)).toEqual([{}, { 'x-dead-letter-exchange': 'dead' }])
  })

  it("refuses an operator's misspelled argument", async () => {
    const declared = cluster().tm.admin.amqp.declare({ kind: 'queue', name: 'typo', arguments: { 'x-mesage-ttl': 1 } })
    await expect(declared).rejects.toThrow("invalid arg 'x-mesage-ttl'")
  })

  it('grants access.request', async () => {
    const flags = { exclusive: false, passive: true, active: true, write: true, read: true }
    const client = RawClient.open(cluster()).send(method({ is: 'access.request', realm: '/data', ...flags }), publishHead(0))
    expect(await client.next('access.request-ok')).toMatchObject({ ticket: 1 })
    await client.next('basic.return')
  })

  it('refuses the empty virtual host, although it creates others', async () => {
    await RawClient.open(cluster(), {}, 'new').next('channel.open-ok')
    await expect(RawClient.open(cluster(), {}, '').next('channel.open-ok')).rejects.toThrow(/NOT_ALLOWED - vhost '' not found.*%2F/)
    const queue = { kind: 'queue', vhost: '', name: 'q' } as const
    await expect(cluster().tm.admin.amqp.declare(queue)).rejects.toThrow('needs a vhost')
    await expect(cluster().tm.admin.amqp.delete(queue)).rejects.toMatchObject({ code: 'UNKNOWN_AMQP_RESOURCE' })
  })
})
