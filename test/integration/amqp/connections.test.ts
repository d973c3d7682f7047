/** AMQP connections: authentication, heartbeats, large messages, back pressure and closing. */
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { type ChannelModel, credentials, type Message } from 'amqplib'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { PROTOCOL_HEADER } from '../../../broker/transport/amqp/frames.ts'
import { ADMIN, guardedNodes } from '../auth/auth-support.ts'
import { clusterOf, type TestNode } from '../cluster-support.ts'
import { certificate, giveCertificate } from '../tls-support.ts'
import { Deployment, eventually, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { amqpAt, amqpTo, body, method, publishHead, RawClient } from './amqp-support.ts'
import { channelTo, readyIn, send } from './channel-support.ts'

const MIB = 1024 * 1024

const closeOf = (connection: ChannelModel): Promise<string> =>
  new Promise((resolve) => connection.on('close', (error) => resolve(String(error))))
const updateSecret = (secret: string): Buffer => method({ is: 'connection.update-secret', secret: Buffer.from(secret), reason: '' }, 0)
const consume = (name: string): Buffer =>
  method({
    is: 'basic.consume',
    reserved: 0,
    name,
    consumerTag: '',
    noLocal: false,
    noAck: false,
    exclusive: false,
    noWait: false,
    arguments: new Map(),
  })

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  const cluster = shareCluster(deploy)

  it('carries empty and maximum messages that channels send concurrently', async () => {
    const connection = await amqpTo(cluster())
    const roundTrip = async (bytes: number): Promise<boolean> => {
      const channel = await connection.createConfirmChannel()
      const { queue } = await channel.assertQueue(`size-${bytes}`)
      const content = randomBytes(bytes)
      channel.sendToQueue(queue, content)
      await channel.waitForConfirms()
      return ((await channel.get(queue, { noAck: true })) as Message).content.equals(content)
    }
    expect(await Promise.all([0, MIB, 16 * MIB].map(roundTrip))).toEqual([true, true, true])
  })

  it('splits a body at the frame_max of the client', async () => {
    const client = RawClient.open(cluster(), { frameMax: 4096 }).send(publishHead(5000), body(2500), body(2500))
    expect((await client.next('content body')).bytes.length).toBe(4088)
  })

  it('sends a content header whole even if it exceeds the frame_max of the client, as RabbitMQ does', async () => {
    const channel = await channelTo(cluster())
    await channel.assertQueue('headers')
    await send(channel, 'headers', ['a'], { headers: { large: 'x'.repeat(20_000) } })
    const client = RawClient.open(cluster(), { frameMax: 8192 }).send(
      method({ is: 'basic.get', reserved: 0, name: 'headers', noAck: true }),
    )
    const { properties } = await client.next('content header')
    expect(properties.length).toBeGreaterThan(20_000)
    expect(await client.send(publishHead(0, 1, properties)).error()).toMatch(/^501 .*frame_max of 8192/)
  })

  it('accepts a secret update only after the handshake', async () => {
    const secret = cluster().user?.token ?? 'anything'
    await (await amqpTo(cluster())).updateSecret(Buffer.from(secret), '')
    expect(await new RawClient(cluster()).send(PROTOCOL_HEADER, updateSecret(secret)).error()).toMatch(
      /^503 .*expected connection.start-ok/,
    )
  })

  it('confirms the deletion of a queue before it cancels the consumers of the same channel', async () => {
    await (await channelTo(cluster())).assertQueue('deleted')
    const remove = method({ is: 'queue.delete', reserved: 0, name: 'deleted', ifUnused: false, ifEmpty: false, noWait: false })
    const client = RawClient.open(cluster()).send(consume('deleted'), remove)
    const { consumerTag } = await client.next('basic.consume-ok')
    await client.next('queue.delete-ok')
    expect(await client.next('basic.cancel')).toMatchObject({ consumerTag })
  })

  it('stores unconfirmed messages before it acknowledges the end of the connection', async () => {
    const channel = await (await amqpTo(cluster())).createChannel()
    await channel.assertQueue('none')
    const close = method({ is: 'connection.close', replyCode: 200, replyText: '', classId: 0, methodId: 0 }, 0)
    const client = RawClient.open(cluster()).send(publishHead(0), publishHead(0), close)
    client.socket.end()
    await client.next('connection.close-ok')
    expect(await channel.deleteQueue('none')).toEqual({ messageCount: 2 })
  })

  it('sends heartbeats, and requeues the deliveries of a client that sends none', async () => {
    const channel = await (await amqpTo(cluster())).createConfirmChannel()
    await channel.assertQueue('silent')
    channel.sendToQueue('silent', Buffer.from('a'))
    await channel.waitForConfirms()
    // The second method waits for the first, and silence does not count meanwhile.
    const get = method({ is: 'basic.get', reserved: 0, name: 'silent', noAck: false })
    const client = RawClient.open(cluster(), { heartbeat: 1 }).send(get, get)
    await client.next('basic.get-ok')
    await client.next('heartbeat')
    expect(await client.error()).toMatch(/^320 .*no heartbeat for 2 s/)
    expect(await channel.get('silent')).toMatchObject({ fields: { redelivered: true } })
  })

  if (!isSecured) return

  it.each(['plain', 'amqplain'] as const)('checks a password with %s', async (mechanism) => {
    const logIn = (password: string) =>
      amqpAt(`amqps://${cluster().entry.address}`, { credentials: credentials[mechanism](ADMIN.user, password) })
    await logIn(ADMIN.password)
    await expect(logIn('wrong')).rejects.toThrow(/403.*password/)
  })

  it('refuses guest, and a connection without TLS', async () => {
    const { entry } = cluster()
    await expect(amqpAt(`amqps://${entry.address}`)).rejects.toThrow('403')
    expect(await new RawClient({ entry, isSecured: false }).send(PROTOCOL_HEADER).error()).toMatch(/^403 .*TLS/)
  })

  it('closes a connection whose token is revoked', async () => {
    const closed = closeOf(await amqpTo(cluster(), { user: await cluster().createUser('revoked') }))
    await cluster().admin.admin.users.deleteToken('revoked', 'test')
    expect(await closed).toContain('320')
  })

  it('depends only on the new token after a secret update', async () => {
    const { users } = cluster().admin.admin
    const user = await cluster().createUser('renewed', [{ operation: 'all', topic: '*' }])
    const token = await users.createToken('renewed', 'next')
    await cluster().untilInSync()
    const connection = await amqpTo(cluster(), { user })
    const closed = closeOf(connection)
    const channel = await connection.createChannel()
    await connection.updateSecret(Buffer.from(token), 'rotation')
    await users.deleteToken('renewed', 'test')
    await cluster().untilInSync()
    await channel.checkExchange('amq.direct')
    await users.deleteToken('renewed', 'next')
    expect(await closed).toContain('320')
  })

  it('refuses a secret update with an invalid token, or with that of another user', async () => {
    const { token } = await cluster().createUser('other')
    expect(await RawClient.open(cluster()).send(updateSecret('wrong')).error()).toMatch(/^403 .*token/)
    expect(await RawClient.open(cluster()).send(updateSecret(token)).error()).toMatch(/^403 .*belongs to User:other/)
  })

  it('reports that a quota blocks the connection, and a new one before its first message', async () => {
    await cluster().admin.admin.quotas.set({ user: 'limited' }, { produce: 1024 })
    const user = await cluster().createUser('limited', [
      { operation: 'all', topic: '*' },
      { operation: 'all', group: '*' },
    ])
    const connection = await amqpTo(cluster(), { user })
    const channel = await connection.createConfirmChannel()
    await channel
      .assertQueue('', { exclusive: true, durable: false })
      .then(({ queue }) => channel.sendToQueue(queue, Buffer.alloc(400_000)))
    await once(connection, 'blocked')
    const second = await amqpTo(cluster(), { user })
    const confirmed = send(await second.createConfirmChannel(), 'unroutable', ['a'])
    expect(await Promise.race([confirmed, once(second, 'blocked')])).toEqual([expect.stringContaining('quota')])
    await Promise.all([once(connection, 'unblocked'), cluster().admin.admin.quotas.set({ user: 'limited' }, { produce: null })])
    await confirmed
    await channel.checkExchange('amq.direct')
  })
})

it('authenticates a client certificate with EXTERNAL', async () => {
  const [node] = (await guardedNodes(1)) as [TestNode]
  await giveCertificate(node, { clientAuth: 'want' })
  await node.start()
  const external = { credentials: credentials.external() }
  const { cert, key } = certificate({ commonName: ADMIN.user })
  await (await (await amqpAt(`amqps://${node.address}`, { ...external, cert, key })).createChannel()).assertQueue('q')
  await expect(amqpAt(`amqps://${node.address}`, external)).rejects.toThrow('EXTERNAL')
})

it('treats guest as anonymous if authentication is optional', async () => {
  const [node] = (await guardedNodes(1, { mode: 'optional' })) as [TestNode]
  await node.start()
  await amqpAt(`amqp://${node.address}`)
  await expect(amqpAt(`amqp://guest:wrong@${node.address}`)).rejects.toThrow('403')
})

it('times out an incomplete handshake', async () => {
  const cluster = await Deployment.open({ limits: { handshakeTimeoutMs: 2000 } })
  expect(await new RawClient(cluster).send(PROTOCOL_HEADER).error()).toMatch(/^320 .*handshake/)
})

it('counts connections, and closes them when the node stops', async () => {
  const cluster = await Deployment.open()
  const closed = closeOf(await amqpTo(cluster))
  expect(await (await cluster.fetch('/metrics')).text()).toContain('tidemark_node_protocol_connections{protocol="amqp"} 1')
  await cluster.entry.stop()
  expect(await closed).toContain('320')
})

it.each(['connectionsMax', 'connectionsPerAddressMax'])('refuses connections beyond %s until one closes', async (limit) => {
  const [node] = (await clusterOf(1)) as [TestNode]
  node.limits = { [limit]: 2 }
  await node.start()
  const connect = () => amqpAt(`amqp://${node.address}`)
  const [first, second] = [await connect(), await connect()]
  await expect(connect()).rejects.toThrow(/Socket closed|ECONNRESET|EPIPE/)
  await first.createChannel()
  await second.close()
  await eventually(async () => {
    await connect()
  })
})

it('disconnects a stalled publisher whose memory another one needs', async () => {
  const cluster = await Deployment.open({ limits: { produceInflightBytesMax: MIB } })
  const stalled = RawClient.open(cluster).send(method({ is: 'channel.open', reserved: '' }, 2), publishHead(MIB), publishHead(0, 2))
  await stalled.next('basic.return')
  await RawClient.open(cluster).send(publishHead(300_000), body(100_000), body(100_000), body(100_000)).next('basic.return')
  expect(await stalled.error()).toMatch(/^320 .*need its memory/)
})

it('pauses deliveries to a client that does not read them', async () => {
  const cluster = await Deployment.open()
  const channel = await (await amqpTo(cluster)).createConfirmChannel()
  await channel.assertQueue('unread')
  const client = RawClient.open(cluster).send(consume('unread'))
  await client.next('basic.consume-ok')
  for (let count = 0; count < 48; count++) {
    channel.sendToQueue('unread', Buffer.alloc(MIB))
    await channel.waitForConfirms()
  }
  expect((await channel.checkQueue('unread')).messageCount).toBeGreaterThan(8)
  for (let count = 0; count < 48; count++)
    client.send(method({ is: 'basic.ack', tag: (await client.next('basic.deliver')).tag, multiple: false }))
})

it('stops reading from a client that reads no replies, and disconnects it after a minute', async () => {
  const cluster = await Deployment.open()
  const channel = await channelTo(cluster)
  for (const queue of ['held', 'untouched']) {
    await channel.assertQueue(queue)
    await send(channel, queue, ['a'])
  }
  const client = RawClient.open(cluster).send(consume('held'))
  await client.next('basic.deliver')
  const redelivery = Promise.withResolvers()
  await channel.consume('held', redelivery.resolve)
  const realTimeout = setTimeout
  const shortened = vi
    .spyOn(globalThis, 'setTimeout')
    .mockImplementation((run, ms, ...rest) => realTimeout(run, ms === 60_000 ? 2000 : ms, ...rest))
  onTestFinished(() => shortened.mockRestore())
  // The node returns each of these messages.
  for (let count = 0; count < 500; count++) client.send(publishHead(100_000), body(100_000))
  client.send(method({ is: 'basic.get', reserved: 0, name: 'untouched', noAck: true }))
  expect(await redelivery.promise).toMatchObject({ fields: { redelivered: true } })
  shortened.mockRestore()
  expect(await readyIn(channel, 'untouched')).toBe(1)
})
