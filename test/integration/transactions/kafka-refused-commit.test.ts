/** The commit of a Kafka transaction checks its topics and groups again, and aborts the transaction if one is denied. */
import { beforeAll, describe, expect, it } from 'vitest'
import { type Deployment, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { allowTransactions, CODE, RawProducer } from './kafka-support.ts'
import { committedValues } from './support.ts'

const SETTINGS = { transactions: { timeoutMaxMs: 900_000, statePartitions: 1 } }
const PROTOCOLS = [
  { protocol: 'classic', isV2: false },
  { protocol: 'V2', isV2: true },
]

type Resource = { readonly topic: string } | { readonly group: string }

/** Denies the default user all access to the resource. Returns a function that removes the ACL. */
async function deny(cluster: Deployment, resource: Resource): Promise<() => Promise<void>> {
  const { rules } = cluster.admin.admin
  await rules.add([{ user: 'app', operation: 'all', denied: true, ...resource }])
  await cluster.untilInSync()
  return async () => {
    await rules.remove([{ user: 'app', resource }])
    await cluster.untilInSync()
  }
}

/** Opens a transaction with a record in each of the topics `name` and `name-other`, and an offset of the group `name`. */
async function openTransaction(cluster: Deployment, name: string, isV2: boolean): Promise<RawProducer> {
  const topics = [name, `${name}-other`]
  for (const topic of topics) await cluster.admin.admin.createTopic(topic, { partitions: 1 })
  const producer = await RawProducer.start(cluster, name, { isV2 })
  for (const topic of topics) await producer.write(topic, 'first')
  await producer.stage(name, name, 1)
  return producer
}

/** Commits another transaction, and checks that the one from `openTransaction` has had no effect. */
async function expectOnlyNextCommits(cluster: Deployment, producer: RawProducer): Promise<void> {
  const { id } = producer
  await producer.write(id, 'next')
  expect(await producer.end('commit')).toBe(CODE.none)
  await expect.poll(() => committedValues(cluster.tm, id)).toEqual(['next'])
  expect(await producer.fetchOffset(id, id)).toEqual({ errorCode: CODE.none, committedOffset: -1 })
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  let count = 0
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: SETTINGS })
    await allowTransactions(cluster)
    return () => cluster.close()
  })

  describe.each(PROTOCOLS)('$protocol', ({ isV2 }) => {
    const open = (): Promise<RawProducer> => openTransaction(cluster, `t${++count}`, isV2)

    it.runIf(isSecured).each(['topic', 'group'])('a commit aborts the transaction if its %s is denied', async (type) => {
      const producer = await open()
      const allow = await deny(cluster, type === 'topic' ? { topic: `${producer.id}-other` } : { group: producer.id })
      expect(await producer.end('commit')).toBe(CODE.abortable)
      await allow()
      expect(await producer.end('commit')).toBe(CODE.abortable)
      expect(await producer.end('abort')).toBe(CODE.none)
      await expectOnlyNextCommits(cluster, producer)
    })

    it.runIf(isSecured)('consumers do not wait for a producer whose commit was refused', async () => {
      const producer = await open()
      await cluster.tm.producer().send(producer.id, { value: 'behind' })
      await deny(cluster, { topic: `${producer.id}-other` })
      expect(await producer.end('commit')).toBe(CODE.abortable)
      await expect.poll(() => committedValues(cluster.tm, producer.id)).toEqual(['behind'])
      // Some clients recover with InitProducerId instead of an abort.
      expect(await producer.init()).toBe(CODE.none)
    })

    it('a deleted topic does not prevent the commit of the other records', async () => {
      const producer = await open()
      await cluster.admin.admin.deleteTopic(`${producer.id}-other`)
      await cluster.untilInSync()
      expect(await producer.end('commit')).toBe(CODE.none)
      await expect.poll(() => committedValues(cluster.tm, producer.id)).toEqual(['first'])
    })

    it.runIf(isSecured)('an abort needs no permission on the topics', async () => {
      const producer = await open()
      await deny(cluster, { topic: `${producer.id}-other` })
      expect(await producer.end('abort')).toBe(CODE.none)
      await expectOnlyNextCommits(cluster, producer)
    })

    it.runIf(isSecured)('the retry of a successful commit succeeds after a topic is denied', async () => {
      const producer = await open()
      const retry = producer.copy()
      expect(await producer.end('commit')).toBe(CODE.none)
      await deny(cluster, { topic: `${producer.id}-other` })
      expect(await retry.end('commit')).toBe(CODE.none)
      await expect.poll(() => committedValues(cluster.tm, producer.id)).toEqual(['first'])
    })
  })

  it.runIf(isSecured)('reports UNKNOWN_PRODUCER_ID to clients that predate TRANSACTION_ABORTABLE', async () => {
    const producer = await openTransaction(cluster, 'old', false)
    await deny(cluster, { topic: 'old-other' })
    for (const version of [0, 1, 2, 3]) expect(await producer.end('commit', version)).toBe(CODE.unknownProducer)
    expect([await producer.end('abort', 3), await producer.init()]).toEqual([CODE.none, CODE.none])
    await expectOnlyNextCommits(cluster, producer)
  })
})

it('a new coordinator checks the open transactions, and repeats the stored outcomes', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true, settings: SETTINGS })
  await allowTransactions(cluster)
  const start = (name: string): Promise<RawProducer[]> =>
    Promise.all(PROTOCOLS.map(({ protocol, isV2 }) => openTransaction(cluster, `${name}-${protocol}`, isV2)))
  const end = (producers: readonly RawProducer[], outcome: 'commit' | 'abort') => Promise.all(producers.map((one) => one.end(outcome)))
  const [open, refused, committed] = await Promise.all([start('open'), start('refused'), start('committed')])
  const retries = committed.map((producer) => producer.copy())
  expect(await end(committed, 'commit')).toEqual([CODE.none, CODE.none])
  for (const { id } of [...open, ...committed]) await deny(cluster, { topic: `${id}-other` })
  for (const producer of refused) {
    const allow = await deny(cluster, { group: producer.id })
    expect(await producer.end('commit')).toBe(CODE.abortable)
    await allow()
  }
  await (await (open[0] as RawProducer).coordinator()).stop()
  expect(await end(retries, 'commit')).toEqual([CODE.none, CODE.none])
  const aborted = [...open, ...refused]
  expect(await end(aborted, 'commit')).toEqual(Array(4).fill(CODE.abortable))
  expect(await end(aborted, 'abort')).toEqual(Array(4).fill(CODE.none))
  await Promise.all(aborted.map((producer) => expectOnlyNextCommits(cluster, producer)))
})
