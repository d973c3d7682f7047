/** Quotas, auditing and revocation of STOMP connections. */
import { describe, expect, it } from 'vitest'
import { channelTo, readyIn, send } from '../amqp/channel-support.ts'
import { valuesIn } from '../cluster-support.ts'
import { SECURED_CLUSTER, shareCluster } from '../topologies.ts'
import { stompTo, textsOf, WIRES } from './stomp-support.ts'

/** Exhausts a quota of 1 KiB/s for minutes. */
const LARGE = 'x'.repeat(500_000)

const cluster = shareCluster(SECURED_CLUSTER.deploy)

describe.each(WIRES)('%s', (wire) => {
  /** Creates a user who may use only the queue with the same name. */
  async function owner(prefix: string) {
    const name = `${prefix}-${wire}`
    const user = await cluster().createUser(name, [
      { operation: 'all', topic: name },
      { operation: 'all', group: `amqp.${name}` },
    ])
    return { name, destination: `/queue/${name}`, connect: () => stompTo(cluster(), { user, wire, headers: { 'client-id': name } }) }
  }

  it.each(['same', 'new'])('delays the next message on the %s connection until the produce quota allows it', async (kind) => {
    const { quotas } = cluster().admin.admin
    const { name, destination, connect } = await owner(kind)
    await quotas.set({ user: name }, { produce: 1024 })
    await cluster().untilInSync()
    const first = await connect()
    await first.call('SEND', { destination }, LARGE)
    const client = kind === 'same' ? first : await connect()
    const delayed = client.call('SEND', { destination: `/amq${destination}` }, 'delayed')
    const subscriber = await connect()
    await subscriber.call('SUBSCRIBE', { id: 'a', destination })
    await send(await channelTo(cluster()), name, ['other user'])
    await quotas.set({ user: name }, { produce: null })
    await Promise.all([delayed, subscriber.message(2)])
    expect(textsOf(subscriber).slice(1)).toEqual(['other user', 'delayed'])
  })

  it('pauses deliveries until the consume quota of the client id allows more', async () => {
    const { quotas } = cluster().admin.admin
    const { name, destination, connect } = await owner('consumer')
    await quotas.set({ clientId: name }, { consume: 1024 })
    await cluster().untilInSync()
    const [client, channel] = [await connect(), await channelTo(cluster())]
    await client.call('SUBSCRIBE', { id: 'a', destination })
    await Promise.all([send(channel, name, [LARGE]), client.message(0)])
    await send(channel, name, ['first'])
    await expect.poll(() => channel.get(name)).toMatchObject({ content: Buffer.from('first') })
    await send(channel, name, ['second'])
    await quotas.set({ clientId: name }, { consume: null })
    expect(String((await client.message(1)).body)).toBe('second')
  })

  it('audits logins, declarations and denials', async () => {
    const { name, destination, connect } = await owner('audited')
    await cluster().admin.admin.users.setPassword(name, 'a long password')
    await cluster().untilInSync()
    const client = await connect()
    await client.call('SEND', { destination })
    await expect(client.call('SEND', { destination: '/topic/a' })).rejects.toThrow('ACCESS_REFUSED')
    await expect(stompTo(cluster(), { wire, headers: { login: name, passcode: 'wrong' } })).rejects.toThrow('ACCESS_REFUSED')
    const events = async () => (await valuesIn(cluster().admin, '__audit')).map((value): unknown => JSON.parse(value))
    const expected = [
      { action: 'log-in', allowed: true },
      { action: 'create', type: 'queue', name, allowed: true },
      { action: 'write', name: 'amq.topic', allowed: false },
      { action: 'log-in', allowed: false },
    ].map((event) => expect.objectContaining({ ...event, principal: `User:${name}`, host: '127.0.0.1' }))
    await expect.poll(events).toEqual(expect.arrayContaining(expected))
  })

  it.each(['ACL', 'token'])('closes a throttled connection whose %s is revoked, and requeues its message', async (kind) => {
    const { quotas, rules, users } = cluster().admin.admin
    const { name, destination, connect } = await owner(kind)
    await quotas.set({ user: name }, { produce: 1024 })
    await cluster().untilInSync()
    const client = await connect()
    await client.call('SUBSCRIBE', { id: 'a', destination, ack: 'client' })
    for (const body of [LARGE, 'discarded']) client.send('SEND', { destination }, body)
    await client.message(0)
    await (kind === 'ACL' ? rules.remove([{ user: name }]) : users.deleteToken(name, 'test'))
    expect(await client.error()).toContain(kind === 'ACL' ? 'ACCESS_REFUSED' : 'CONNECTION_FORCED')
    expect(await readyIn(await channelTo(cluster()), name)).toBe(1)
  })
})
