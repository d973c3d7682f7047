/** A log that version 0.4.0 has restored has no marker for a transaction that was open at the restore point. The nodes are real processes. */
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import kafkajs from 'kafkajs'
import { expect, it } from 'vitest'
import { ROOT, usePlace, valuesIn } from '../faults/support.ts'
import type { NodeProcess } from '../support/node-process.ts'
import { extractVersion } from './history.ts'

const place = usePlace()
const COMMITTED = ['before', 'meanwhile', 'after']

async function readWithKafka({ address }: NodeProcess): Promise<string[]> {
  const consumer = new kafkajs.Kafka({ brokers: [address], logLevel: kafkajs.logLevel.NOTHING }).consumer({
    groupId: 'g',
    maxWaitTimeInMs: 100,
  })
  const values: string[] = []
  try {
    await consumer.subscribe({ topics: ['ledger'], fromBeginning: true })
    await consumer.run({ eachMessage: async ({ message }) => void values.push(String(message.value)) })
    await expect.poll(() => values).toContain('after')
    return values
  } finally {
    await consumer.disconnect()
  }
}

it('mirrors and Kafka consumers read the committed records of a log that version 0.4.0 has restored', async (context) => {
  const previous = extractVersion(context, 'version-0.4.0')
  const archive = { TIDEMARK_ARCHIVE_URL: pathToFileURL(join(await place.directory(), 'archive')).href }
  const startOld = async (environment: Record<string, string>) => {
    const node = await place.node(await place.directory())
    node.sources = previous
    node.environment = { TIDEMARK_TRANSACTIONS_STATE_PARTITIONS: '1', TIDEMARK_GROUPS_OFFSETS_PARTITIONS: '1', ...environment }
    await node.start()
    return { node, tm: await place.connect(node.address) }
  }
  const upgrade = async (node: NodeProcess): Promise<void> => {
    await node.stop()
    node.sources = ROOT
    await node.start()
  }
  const [lost, source, standby] = await Promise.all([startOld(archive), startOld(archive), startOld({})])
  await lost.tm.admin.createTopic('ledger', { partitions: 1 })
  await lost.tm.producer().send('ledger', { value: 'before' })
  const abort = new Error('abort')
  const whileOpen = lost.tm.transaction(
    async (tx) => {
      await tx.send('ledger', { value: 'open' })
      await expect.poll(() => lost.tm.admin.offsets('ledger')).toMatchObject([{ highWatermark: 2n }])
      await lost.tm.producer().send('ledger', { value: 'meanwhile' })
      await lost.tm.admin.archive.createPoint()
      throw abort
    },
    { bufferBytes: 1 },
  )
  await expect(whileOpen).rejects.toBe(abort)
  const { clusterId } = await lost.tm.admin.describeCluster()
  await lost.node.stop('SIGKILL')
  await source.tm.admin.archive.restoreCluster({ cluster: clusterId })
  await source.tm.producer().send('ledger', { value: 'after' })

  const { mirrors } = standby.tm.admin
  await mirrors.create('begun', { from: source.node.address })
  await expect.poll(() => mirrors.describe('begun')).toMatchObject({ partitions: [{ error: expect.stringContaining('too wide') }] })
  await upgrade(standby.node)
  await expect.poll(() => valuesIn(standby.tm, 'ledger')).toEqual(COMMITTED)

  await upgrade(source.node)
  expect(await Promise.all([source.node, standby.node].map(readWithKafka))).toEqual([COMMITTED, COMMITTED])
  expect(await mirrors.verify('begun')).toMatchObject({ differences: [] })
  // The mirror copies a deleted topic again.
  await standby.tm.admin.deleteTopic('ledger')
  await mirrors.pause('begun')
  await mirrors.resume('begun')
  await expect.poll(() => valuesIn(standby.tm, 'ledger')).toEqual(COMMITTED)
  expect(await mirrors.verify('begun')).toMatchObject({ differences: [] })
})
