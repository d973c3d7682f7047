/** Read-committed behaviour through the Kafka protocol and the command line. */
import { beforeAll, expect, it } from 'vitest'
import { FETCH, LIST_OFFSETS } from '../../../broker/transport/kafka/schemas/data.ts'
import { SHARE_FETCH } from '../../../broker/transport/kafka/schemas/share.ts'
import { readRecords, splitBatches } from '../../../protocol/records/batch-reader.ts'
import { runCli } from '../../cli/support.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { type Deployment, OPEN_NODE } from '../topologies.ts'
import { BLOCKED, COMMITTED, commitAt, mixedTopic, STORED } from './reader-support.ts'
import { NEVER_MS } from '../../support/timeouts.ts'

let cluster: Deployment
beforeAll(async () => {
  cluster = await OPEN_NODE.deploy({ shared: true, settings: { transactions: { timeoutMaxMs: 900_000, statePartitions: 1 } } })
  return () => cluster.close()
})

async function valuesIn(records: Buffer | null | undefined): Promise<string[]> {
  const batches = await Promise.all(splitBatches(records ?? Buffer.alloc(0)).map((batch) => readRecords(batch)))
  return batches.flat().map(({ value }) => String(value))
}

it('Fetch and ListOffsets follow the isolation level, and Fetch lists the aborted transactions of its batches', async () => {
  const open = await mixedTopic(cluster, 'kafka')
  using client = await RawClient.connect(cluster.entry.port)
  const fetch = async (isolationLevel: number, fetchOffset: number, { partitionMaxBytes = 1e6, maxWaitMs = 0 } = {}) => {
    const topics = [{ topic: 'kafka', topicId: '', partitions: [{ partition: 0, fetchOffset, partitionMaxBytes }] }]
    const limits = { maxWaitMs, minBytes: 1, maxBytes: 1e6 }
    const request = { ...limits, isolationLevel, sessionId: 0, topics, forgottenTopicsData: [], rackId: '' }
    const result = (await client.ask(FETCH, 11, request)).responses[0]?.partitions[0]
    const aborted = result?.abortedTransactions?.map(({ firstOffset }) => firstOffset)
    return { ...result, aborted, values: await valuesIn(result?.records) }
  }
  const watermarks = { errorCode: 0, highWatermark: 13, lastStableOffset: 11 }
  expect(await fetch(0, 0)).toMatchObject({ ...watermarks, values: STORED, aborted: undefined })
  expect(await fetch(1, 0)).toMatchObject({ ...watermarks, values: STORED.slice(0, -2), aborted: [3, 9] })
  expect(await fetch(1, 4, { partitionMaxBytes: 1 })).toMatchObject({ values: ['plain-2'], aborted: [] })
  expect(await fetch(1, 8, { partitionMaxBytes: 1 })).toMatchObject({ values: [], aborted: [8] })
  expect(await fetch(1, 12)).toMatchObject({ ...watermarks, values: [] })
  for (const [isolationLevel, offset] of [13, 11].entries()) {
    const topics = [{ name: 'kafka', partitions: [{ partitionIndex: 0, timestamp: -1 }] }]
    const response = await client.ask(LIST_OFFSETS, 5, { replicaId: -1, isolationLevel, topics, timeoutMs: 0 })
    expect(response.topics[0]?.partitions).toMatchObject([{ errorCode: 0, offset }])
  }
  const polling = fetch(1, 11, { maxWaitMs: 600_000 })
  await open.commit()
  expect(await polling).toMatchObject({ highWatermark: 14, lastStableOffset: 14, values: BLOCKED, aborted: [] })
})

it('a share consumer acquires only committed records, and gets no aborted batch', async () => {
  const open = await mixedTopic(cluster, 'shared')
  const { admin } = cluster.tm
  await admin.queues.reset({ topic: 'shared', group: 'sharing' }, 'earliest')
  const { topicId } = await admin.describeTopic('shared')
  using client = await RawClient.connect(cluster.entry.port)
  const fetch = async (shareSessionEpoch: number) => {
    const limits = { maxWaitMs: NEVER_MS, minBytes: 1, maxBytes: 1e6, maxRecords: 100, batchSize: 100 }
    const topics = [{ topicId, partitions: [{ partitionIndex: 0, acknowledgementBatches: [] }] }]
    const request = { groupId: 'sharing', memberId: 'one', shareSessionEpoch, ...limits, topics, forgottenTopicsData: [] }
    const result = (await client.ask(SHARE_FETCH, 1, request)).responses[0]?.partitions[0]
    const acquired = result?.acquiredRecords.map(({ firstOffset, lastOffset }) => `${firstOffset}-${lastOffset}`)
    return { acquired, values: await valuesIn(result?.records) }
  }
  expect(await fetch(0)).toEqual({ acquired: ['0-2', '4-5'], values: COMMITTED })
  expect(await admin.queues.describe({ topic: 'shared' })).toMatchObject([{ ready: 0, leased: 5 }])
  const polling = fetch(1)
  await open.commit()
  expect(await polling).toEqual({ acquired: ['11-12'], values: BLOCKED })
})

it('consume prints committed records and counts them for a relative offset, unless --uncommitted is set', async () => {
  const open = await mixedTopic(cluster, 'cli')
  const consume = (...args: string[]) => runCli(['consume', 'cli', '--bootstrap', cluster.entry.address, ...args])
  const printed = (values: readonly string[]) => ({ code: 0, stdout: `${values.join('\n')}\n` })
  expect(await consume('-e', '--offset', '-3:20')).toMatchObject(printed(COMMITTED.slice(-3)))
  expect(await consume('-e', '--offset', '-4', '--uncommitted')).toMatchObject(printed(STORED.slice(-4)))
  expect((await consume('-g', 'g', '--uncommitted')).stderr).toContain('--group cannot be combined with --uncommitted')
  await open.abort()
})

it('group lag shows the records behind an open transaction separately from the lag', async () => {
  const open = await mixedTopic(cluster, 'blocked')
  await commitAt(cluster.tm, 'blocked', 'blocked', 6)
  const { stdout } = await runCli(['group', 'lag', 'blocked', '--bootstrap', cluster.entry.address])
  expect(stdout).toMatch(/ blocked\nblocked +0 +6 +11 +0 .* 2\n$/i)
  await open.abort()
})
