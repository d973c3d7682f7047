/** A node that belongs to a cluster does not form a second cluster, and loses no data when it rejoins. */
import { describe, expect, it } from 'vitest'
import { connect } from '../../../client/index.ts'
import { readIdentity, writeIdentity } from '../../../log/directory/directory-owner.ts'
import { freePort } from '../../support/node-process.ts'
import { ADMIN, guardedNodes } from '../auth/auth-support.ts'
import { client, clients, clusterOf, healthOf, nodes, numbers, send, startAll, TestNode, valuesIn } from '../cluster-support.ts'

type Three = [TestNode, TestNode, TestNode]

function joining(...others: readonly TestNode[]): TestNode['settings'] {
  return { join: others.map(({ port }) => ({ host: '127.0.0.1', port })) }
}

async function votersOf(node: TestNode): Promise<number[]> {
  const { members } = await (await client(node)).admin.cluster.describeQuorum()
  return members.filter(({ voter }) => voter).map(({ nodeId }) => nodeId)
}

/** Starts one node, joins two more to it, and writes 50 records to a topic that is replicated on all three. */
async function grown(): Promise<Three> {
  const [first] = (await clusterOf(1, { voters: [] })) as [TestNode]
  await first.start()
  const second = new TestNode(2, await freePort(), joining(first))
  const third = new TestNode(3, await freePort(), joining(first))
  nodes.push(second, third)
  await second.start()
  await third.start()
  await expect.poll(() => votersOf(first)).toEqual([1, 2, 3])
  const tm = await client(first)
  await tm.admin.createTopic('orders', { partitions: 3 })
  await send(tm, 'orders', 0, 50)
  return [first, second, third]
}

/** Starts the node and returns the error with which it fails, during or right after startup. */
async function endOf(node: TestNode): Promise<unknown> {
  const error = await node.start().then(
    () => node.running?.failed,
    (refusal: unknown) => refusal,
  )
  await node.stop()
  return error
}

describe('the first node of a grown cluster, restarted on an empty disk with its original settings', () => {
  it('stops with instructions to rejoin, refuses another such start, and rejoins with `join`', async () => {
    const [first, second, third] = await grown()
    await first.stop()
    first.wipe()
    const sentence = expect.stringMatching(new RegExp(`--set join=127.0.0.1:(${second.port}|${third.port})`))
    expect(await endOf(first)).toMatchObject({ code: 'DATA_DIR_INVALID', message: sentence })
    await expect(first.start()).rejects.toMatchObject({ code: 'DATA_DIR_INVALID', message: sentence })
    expect(await valuesIn(await client(second), 'orders')).toEqual(numbers(50))
    first.settings = joining(second, third)
    await first.start()
    await expect.poll(() => votersOf(second)).toEqual([1, 2, 3])
    await expect.poll(() => healthOf(first)).toEqual([])
    expect(await valuesIn(await client(first), 'orders')).toEqual(numbers(50))
  })

  it('gets no request from a running client, and keeps what new clients write before the other nodes start', async () => {
    const [first, second, third] = await grown()
    const running = await connect(first.address, { requestTimeout: '1s' })
    clients.push(running)
    const producer = running.producer()
    await producer.send('orders', { value: '50' })
    await Promise.all([first, second, third].map((node) => node.stop()))
    first.wipe()
    await first.start()
    const tm = await client(first)
    const waiting = producer.send('orders', { value: '51' })
    await expect(running.admin.createTopic('orders')).rejects.toMatchObject({ code: expect.stringMatching(/UNAVAILABLE|TIMED_OUT/) })
    expect(await tm.admin.listTopics()).toEqual([])
    await tm.admin.createTopic('astray', { partitions: 1 })
    await send(tm, 'astray', 0, 10)
    await startAll([second, third])
    expect(await first.running?.failed).toMatchObject({ code: 'DATA_DIR_INVALID' })
    await first.stop()
    first.settings = joining(second, third)
    await expect(first.start()).rejects.toMatchObject({
      code: 'DATA_DIR_INVALID',
      message: expect.stringMatching(/contains records of cluster/),
    })
    first.port = await freePort()
    first.settings = {}
    await first.start()
    expect(await valuesIn(await client(first), 'astray')).toEqual(numbers(10))
    await waiting
    expect(await valuesIn(await client(second), 'orders')).toEqual(numbers(52))
  })

  it('keeps running if its own cluster is old, and reports TWO_CLUSTERS', async () => {
    const old = new TestNode(1, await freePort(), {})
    nodes.push(old)
    await old.start()
    const tm = await client(old)
    await tm.admin.createTopic('ledger', { partitions: 1 })
    await send(tm, 'ledger', 0, 10)
    await old.stop()
    const identity = await readIdentity(old.files, '/tidemark')
    if (identity === undefined) throw new Error('the directory has an owner')
    await writeIdentity(old.files, '/tidemark', { ...identity, madeAtMs: 0 })
    const [first] = await grown()
    await first.stop()
    old.port = first.port
    await old.start()
    await expect.poll(() => healthOf(old)).toEqual(['TWO_CLUSTERS'])
    expect(await valuesIn(await client(old), 'ledger')).toEqual(numbers(10))
  })
})

it.each([false, true])('a client fails with the cause when its only node is reset (authentication: %s)', async (isGuarded) => {
  const [node, replacement] = (await (isGuarded ? guardedNodes(2, {}, { voters: [] }) : clusterOf(2, { voters: [] }))) as Three
  await node.start()
  const options = isGuarded ? { auth: ADMIN } : {}
  const tm = await connect(node.address, options)
  clients.push(tm)
  await tm.admin.createTopic('orders', { partitions: 1 })
  const producer = tm.producer()
  await producer.send('orders', { value: 'before' })
  const reader = tm.consumer('orders', { start: 'earliest' })[Symbol.asyncIterator]()
  await reader.next()
  const read = reader.next().catch((error: unknown) => error)
  await node.stop()
  replacement.port = node.port
  await replacement.start()
  const fresh = await connect(node.address, options)
  clients.push(fresh)
  await fresh.admin.createTopic('orders', { partitions: 1 })
  const refusal = { code: 'INCONSISTENT_CLUSTER_ID', message: expect.stringMatching(/restored or reset, connect again/) }
  await expect(tm.admin.deleteTopic('orders')).rejects.toMatchObject(refusal)
  await expect(producer.send('orders', { value: 'after' })).rejects.toMatchObject(refusal)
  expect(await read).toMatchObject(refusal)
  expect(await valuesIn(fresh, 'orders')).toEqual([])
})

describe('join', () => {
  it('can stay in the settings of every node, including the first, across a full restart', async () => {
    const made = await grown()
    await Promise.all(made.map((node) => node.stop()))
    for (const node of made) node.settings = joining(...made)
    await startAll(made)
    expect(await valuesIn(await client(made[0]), 'orders')).toEqual(numbers(50))
    expect(await votersOf(made[0])).toEqual([1, 2, 3])
    // A single node can also restart with `join` in its settings.
    const alone = new TestNode(1, await freePort(), {})
    nodes.push(alone)
    await alone.start()
    await alone.stop()
    alone.settings = joining(alone, new TestNode(2, await freePort(), {}))
    await alone.start()
    expect(await votersOf(alone)).toEqual([1])
  })

  it('admits a node that previously ran alone, unless its records would be abandoned', async () => {
    const [first] = (await clusterOf(1, { voters: [] })) as [TestNode]
    await first.start()
    const [second, third] = [new TestNode(2, await freePort(), {}), new TestNode(3, await freePort(), {})]
    nodes.push(second, third)
    await startAll([second, third])
    const tm = await client(third)
    await tm.admin.createTopic('own', { partitions: 1 })
    await Promise.all([second.stop(), third.stop()])
    second.settings = joining(first)
    third.settings = joining(first)
    await second.start()
    await expect.poll(() => votersOf(first)).toEqual([1, 2])
    await expect(third.start()).rejects.toMatchObject({
      code: 'DATA_DIR_INVALID',
      message: expect.stringMatching(/contains records of cluster/),
    })
  })
})
