/** Tables whose topic has an open transaction, which holds back the later records of its partition. */
import type { Transaction } from 'kafkajs'
import { describe, expect, it } from 'vitest'
import { CONFIRMATION_MS } from '../../../client/table/log-reader.ts'
import { partitionForKey } from '../../../protocol/records/partitioner.ts'
import { failureOf } from '../../client/support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { compactedTopic, ControlledClient, kafkaProducer, produce, type Strings } from './table-support.ts'

const SETTINGS = { transactions: { timeoutMaxMs: 900_000, statePartitions: 1 } }

/** Opens a transaction in partition 0. It is a Kafka transaction, because that stays open without heartbeats. */
async function openTransaction(cluster: Deployment, { name }: Strings, key: string): Promise<Transaction> {
  if (cluster.user !== undefined)
    await cluster.admin.admin.rules.add([{ user: cluster.user.name, operation: 'write', transactionalId: key }])
  await cluster.untilInSync()
  const transaction = await (await kafkaProducer(cluster, { transactionalId: key, transactionTimeout: 900_000 })).transaction()
  await transaction.send({ topic: name, messages: [{ key, value: 'tx', partition: 0 }] })
  return transaction
}

/** Advances the clocks of the nodes and of a client that has a table, and waits for the table's next probe. */
async function advance({ nodes }: Deployment, client: ControlledClient, ms: number): Promise<void> {
  for (const clock of [...nodes, client]) clock.aheadMs += ms
  await client.untilProbed()
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  it('a new table waits for held-back records, and a running one is not current after 15 s', async () => {
    const cluster = await deploy({ settings: SETTINGS, failover: true })
    const Flags = await compactedTopic(cluster, 'flags')
    await produce(cluster.tm, Flags, { payments: 'on' })
    const client = new ControlledClient(cluster)
    const running = await client.tm.table(Flags)
    const open = await openTransaction(cluster, Flags, 'banner')
    await produce(cluster.tm, Flags, { payments: 'off' })
    await client.untilProbed()
    await advance(cluster, client, CONFIRMATION_MS + 1)
    expect(running.isCurrent).toBe(false)
    const impatient = await cluster.connect({ requestTimeout: '1s' })
    await expect(impatient.table(Flags)).rejects.toThrow('an open transaction holds back the records of flags-0 from offset 1')
    if (isSecured) {
      await (await cluster.leaderOf('flags')).stop()
      await client.untilProbed()
      expect(running.isCurrent).toBe(false)
    }
    const opening = cluster.tm.table(Flags).then((table) => [table.get('payments'), table.isCurrent])
    await client.untilProbed()
    await open.abort()
    expect(await opening).toEqual(['off', true])
    await expect.poll(() => running.isCurrent).toBe(true)
    expect(running.get('payments')).toBe('off')
  })

  it('a table stays current behind overlapping short transactions, and behind a long one that holds back nothing else', async () => {
    const cluster = await deploy({ settings: SETTINGS })
    const Flags = await compactedTopic(cluster, 'flags')
    const client = new ControlledClient(cluster)
    const running = await client.tm.table(Flags)
    const expectCurrent = async (): Promise<void> => {
      await using opened = await cluster.tm.table(Flags)
      expect([running.isCurrent, opened.isCurrent]).toEqual([true, true])
    }
    let open = await openTransaction(cluster, Flags, 'long')
    await advance(cluster, client, CONFIRMATION_MS + 1)
    await expectCurrent()
    for (let round = 0; round < 4; round++) {
      const next = await openTransaction(cluster, Flags, `short-${round}`)
      await produce(cluster.tm, Flags, { plain: `${round}` })
      await open.commit()
      open = next
      await advance(cluster, client, 4000)
    }
    expect(running.isCurrent).toBe(true)
    await open.commit()
  })

  it('after the topic has grown, a delete waits for the records that are held back in the former partition', async () => {
    const cluster = await deploy({ settings: SETTINGS })
    const Flags = await compactedTopic(cluster, 'flags')
    const key = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h'].find((one) => partitionForKey('murmur2', Buffer.from(one), 2) === 1) as string
    const client = new ControlledClient(cluster)
    const table = await client.tm.table(Flags)
    const open = await openTransaction(cluster, Flags, 'open')
    await produce(cluster.tm, Flags, { [key]: 'old' })
    await cluster.admin.admin.growTopic(Flags, 2, { force: true })
    await cluster.untilInSync()
    await client.untilProbed()
    client.readBackTimeoutMs = 200
    expect(await failureOf(table.delete(key))).toMatchObject({ code: 'REQUEST_TIMED_OUT', message: expect.stringContaining('transaction') })
    client.readBackTimeoutMs = 30_000
    const deleting = table.delete(key)
    await open.commit()
    await deleting
    await using fresh = await cluster.tm.table(Flags)
    expect([table.has(key), fresh.has(key)]).toEqual([false, false])
  })
})
