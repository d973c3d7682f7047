/** The transaction coordinator, through its gRPC API. */
import { beforeAll, describe, expect, it } from 'vitest'
import { TransactionsService } from '../../../protocol/gen/tidemark/v1/transactions.ts'
import { PARTICIPANTS_MAX } from '../../../protocol/transactions/limits.ts'
import type { TestNode } from '../cluster-support.ts'
import { type Deployment, OPEN_NODE, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { committedValues, rawCall, RawTransaction, retried } from './support.ts'

const settings = { transactions: { timeoutMaxMs: 900_000, statePartitions: 3 } }

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings })
    return () => cluster.close()
  })
  const values = (topic: string): Promise<string[]> => committedValues(cluster.admin, topic)
  const topics = (...names: string[]): Promise<unknown> => Promise.all(names.map((name) => cluster.createTopic(name, { partitions: 1 })))
  const end = (tx: RawTransaction, epoch: number, commit: boolean, user = cluster.user) =>
    retried(() =>
      rawCall(cluster, TransactionsService.endTransaction, { producerId: tx.producerId, epoch, commit, participants: [] }, { user }),
    )

  it('shows the records of all partitions when the commit returns, and never those of an abort', async () => {
    await topics('a1', 'a2')
    const tx = await RawTransaction.begin(cluster)
    for (const [value, finish] of [
      ['first', 'commit'],
      ['second', 'abort'],
      ['third', 'commit'],
    ] as const) {
      const before = await values('a1')
      await Promise.all([tx.send('a1', [value]), tx.send('a2', [value])])
      expect(await values('a1')).toEqual(before)
      await tx[finish]()
    }
    expect([await values('a1'), await values('a2')]).toEqual([
      ['first', 'third'],
      ['first', 'third'],
    ])
  })

  it('repeats the outcome for a retry, refuses the opposite one, and fences a late batch', async () => {
    await topics('b')
    const tx = await RawTransaction.begin(cluster)
    await tx.send('b', ['kept'])
    await tx.commit()
    await tx.send('b', ['next'])
    expect(await end(tx, 0, true)).toMatchObject({ nextEpoch: 1 })
    await expect(end(tx, 0, false)).rejects.toMatchObject({ code: 'INVALID_TXN_STATE' })
    await expect(tx.write('b', ['late'], { epoch: 0, baseSequence: 1 })).rejects.toMatchObject({ code: 'INVALID_PRODUCER_EPOCH' })
    await tx.abort()
    expect(await values('b')).toEqual(['kept'])
  })

  it('aborts a commit whose topic was deleted', async () => {
    await topics('c1', 'c2')
    const tx = await RawTransaction.begin(cluster)
    await Promise.all([tx.send('c1', ['partial']), tx.send('c2', ['partial'])])
    await cluster.admin.admin.deleteTopic('c2')
    await cluster.untilInSync()
    await expect(tx.commit()).rejects.toMatchObject({ code: 'UNKNOWN_TOPIC' })
    await expect(tx.commit()).rejects.toMatchObject({ code: 'TRANSACTION_ABORTED' })
    await cluster.tm.producer().send('c1', { value: 'plain' })
    await expect.poll(() => values('c1')).toEqual(['plain'])
  })

  it('refuses too many participants, a timeout above the maximum, and an unknown producer', async () => {
    const tx = await RawTransaction.begin(cluster)
    tx.participants = [
      {
        group: '',
        topic: 'any',
        topicId: '',
        partitions: Array.from({ length: PARTICIPANTS_MAX + 1 }, (_, at) => at),
        delayedBatches: [],
        runs: [],
      },
    ]
    await expect(tx.commit()).rejects.toThrow('would include 10001 partitions and groups, at most 10000')
    await expect(RawTransaction.begin(cluster, { timeoutMs: 900_001 })).rejects.toThrow('transactions.timeout_max')
    const unknown = { producerId: 10 ** 12, epoch: 0, commit: true, participants: [] }
    await expect(retried(() => rawCall(cluster, TransactionsService.endTransaction, unknown))).rejects.toMatchObject({
      code: 'INVALID_PRODUCER_ID_MAPPING',
    })
  })

  it.runIf(isSecured)('obeys only the principal that allocated the producer, and aborts when its permission is revoked', async () => {
    await topics('d1', 'd2')
    const writer = await cluster.createUser('writer', [
      { operation: 'write', topic: 'd1' },
      { operation: 'write', topic: 'd2' },
    ])
    const tx = await RawTransaction.begin(cluster, { user: writer })
    await Promise.all([tx.send('d1', ['partial']), tx.send('d2', ['partial'])])
    await expect(end(tx, 0, true)).rejects.toMatchObject({ code: 'TRANSACTIONAL_ID_AUTHORIZATION_FAILED' })
    await cluster.admin.admin.rules.remove([{ user: 'writer', resource: { topic: 'd2' } }])
    await cluster.untilInSync()
    await expect(tx.commit()).rejects.toMatchObject({ code: 'TOPIC_AUTHORIZATION_FAILED' })
    for (const topic of ['d1', 'd2']) await cluster.tm.producer().send(topic, { value: 'plain' })
    await expect.poll(async () => [await values('d1'), await values('d2')]).toEqual([['plain'], ['plain']])
    // Missing heartbeats would abort the transaction too, but with another cause.
    expect(await cluster.admin.admin.transactions.describe({ producerId: tx.producerId })).toMatchObject({ lastCause: 'refused' })
    await expect(RawTransaction.begin(cluster, { user: await cluster.createUser('nobody') })).rejects.toMatchObject({
      code: 'CLUSTER_AUTHORIZATION_FAILED',
    })
  })

  it('ends the transactions of a dead client, an expired one and an unlisted partition, but not a live one', async () => {
    await topics('dead', 'expired', 'unlisted', 'live')
    const begin = (timeoutMs = 0): Promise<RawTransaction> => RawTransaction.begin(cluster, { timeoutMs })
    const [dead, expired, unlisted, live] = await Promise.all([begin(), begin(1500), begin(), begin()])
    await live.send('live', ['kept'])
    await Promise.all([dead.send('dead', ['lost']), expired.send('expired', ['lost']), unlisted.write('unlisted', ['lost'])])
    dead.crash()
    await unlisted.commit()
    for (const topic of ['dead', 'expired', 'unlisted']) {
      await cluster.tm.producer().send(topic, { value: 'plain' })
      await expect.poll(() => values(topic), { interval: 250 }).toEqual(['plain'])
    }
    await expect(dead.commit()).rejects.toThrow('without a heartbeat')
    await expect(expired.commit()).rejects.toThrow('after its timeout of 1500ms')
    await live.commit()
    expect(await values('live')).toEqual(['kept'])
  })
})

it('commits a transaction whose coordinator and partition leader both stop while it is open', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true, settings })
  await cluster.createTopic('orders', { partitions: 3 })
  const tx = await RawTransaction.begin(cluster)
  await Promise.all([0, 1, 2].map((partition) => tx.send('orders', ['before'], partition)))
  const coordinator = cluster.nodes.find(({ nodeId }) => nodeId === tx.coordinatorId) as TestNode
  await coordinator.stop()
  await cluster.start(coordinator)
  const stopping = (await cluster.leaderOf('orders')).stop()
  await Promise.all([0, 1, 2].map((partition) => tx.send('orders', ['after'], partition)))
  await Promise.all([tx.commit(), stopping])
  await expect.poll(async () => (await committedValues(cluster.tm, 'orders')).sort().join()).toBe('after,after,after,before,before,before')
})

it('keeps outcomes across a restart, and enforces limits.transactions', async () => {
  const cluster = await OPEN_NODE.deploy({ settings, limits: { transactionsMax: 2 } })
  await cluster.createTopic('orders', { partitions: 1 })
  const [first, second] = [await RawTransaction.begin(cluster), await RawTransaction.begin(cluster)]
  await expect(RawTransaction.begin(cluster)).rejects.toThrow('limits.transactions')
  await first.send('orders', ['aborted'])
  await second.send('orders', ['committed'])
  await first.abort()
  await cluster.restart()
  await second.commit()
  expect(await committedValues(cluster.tm, 'orders')).toEqual(['committed'])
})
