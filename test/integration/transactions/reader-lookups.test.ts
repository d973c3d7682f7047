/** Offset lookups and reads in logs with many markers and long aborted ranges, mostly from disk. */
import { afterEach, beforeAll, describe, expect, it, vi } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import { PartitionLog } from '../../../log/partition-log.ts'
import { type ListOffsetsPartition, LogService, OffsetPosition } from '../../../protocol/gen/tidemark/v1/log.ts'
import { type Deployment, OPEN_NODE } from '../topologies.ts'
import { commitAt, finish, httpPage, lagOf, NO_LAG, read } from './reader-support.ts'
import { rawCall, RawTransaction } from './support.ts'

type Target = NonNullable<ListOffsetsPartition['target']>

const settings = {
  tailCacheBytes: 64 * 1024,
  compactionCheckMs: 100,
  transactions: { timeoutMaxMs: 900_000, statePartitions: 1 },
}

let cluster: Deployment
let tm: Tidemark
beforeAll(async () => {
  cluster = await OPEN_NODE.deploy({ shared: true, settings })
  tm = cluster.tm
  return () => cluster.close()
})
afterEach(() => void vi.restoreAllMocks())

async function lookUp(topic: string, targets: readonly Target[], uncommitted = false) {
  const partitions = targets.map((target) => ({ topic, partition: 0, leaderEpochPlusOne: 0, target, uncommitted }))
  const results = (await rawCall(cluster, LogService.listOffsets, { partitions })).partitions
  expect(results.flatMap(({ error }) => error ?? [])).toEqual([])
  return results.map(({ found, offset, recordCount }) => ({ offset: found ? offset : undefined, recordCount }))
}

/** Writes 60 interleaved batches. Returns the offsets of the aborted records, and leaves a transaction open. */
async function writeInterleaved(topic: string): Promise<{ aborted: Set<number>; open: RawTransaction; stableOffset: number }> {
  const writers = await Promise.all([0, 1, 2].map(async () => ({ tx: await RawTransaction.begin(cluster), offsets: [] as number[] })))
  const aborted = new Set<number>()
  const end = async ({ tx, offsets }: (typeof writers)[number], outcome: 'commit' | 'abort'): Promise<void> => {
    if (offsets.length > 0) await finish(cluster, topic, tx, outcome)
    for (const offset of offsets.splice(0)) if (outcome === 'abort') aborted.add(offset)
  }
  for (let step = 0; step < 60; step++) {
    const writer = writers[(step * step + (step >> 1)) % 3] as (typeof writers)[number]
    const values = Array.from({ length: 1 + ((step * 7) % 5) }, () => 'v'.repeat(700))
    const first = await writer.tx.send(topic, values)
    writer.offsets.push(...values.map((_, at) => first + at))
    if (step % 11 === 0) await tm.producer().send(topic, { value: 'late', timestamp: Date.now() - 5000 })
    if (step % 3 === 0) await end(writer, step % 2 === 0 ? 'commit' : 'abort')
  }
  for (const writer of writers) await end(writer, 'abort')
  const open = await RawTransaction.begin(cluster)
  return { aborted, open, stableOffset: await open.send(topic, ['open']) }
}

it('every lookup agrees with the list of records that a reader can see', async () => {
  await cluster.createTopic('model', { partitions: 1, configs: { 'segment.bytes': '64KiB' } })
  const { aborted, open, stableOffset } = await writeInterleaved('model')
  const stored = await Array.fromAsync(tm.consumer('model', { start: 'earliest', end: 'now', uncommitted: true }), (message) => ({
    offset: Number(message.offset),
    timestamp: message.timestamp,
  }))
  // The second start offset is inside a batch.
  for (const logStart of [0, 8]) {
    await tm.admin.deleteRecords('model', 0, BigInt(logStart))
    for (const uncommitted of [false, true]) {
      const visible = stored.filter(({ offset }) => offset >= logStart && (uncommitted || (offset < stableOffset && !aborted.has(offset))))
      const offsetsOf = async (targets: readonly Target[]) => (await lookUp('model', targets, uncommitted)).map(({ offset }) => offset)
      const offsets = Array.from({ length: stableOffset + 2 }, (_, offset) => offset)
      const atOffsets = offsets.map((value): Target => ({ $case: 'atOffset', value }))
      const from = (first: number) => visible.filter(({ offset }) => offset >= first)
      expect(await lookUp('model', atOffsets, uncommitted)).toEqual(
        offsets.map((first) => ({ offset: from(first)[0]?.offset, recordCount: from(first).length })),
      )
      const times = [...new Set(stored.flatMap(({ timestamp }) => [timestamp, timestamp + 1]))]
      expect(await offsetsOf(times.map((value) => ({ $case: 'timestampMs', value })))).toEqual(
        times.map((time) => visible.find(({ timestamp }) => timestamp >= time)?.offset),
      )
      const newest = Math.max(...visible.map(({ timestamp }) => timestamp))
      expect(await offsetsOf([{ $case: 'position', value: OffsetPosition.MAX_TIMESTAMP }])).toEqual([
        visible.find(({ timestamp }) => timestamp === newest)?.offset,
      ])
      for (const beforeOffset of [undefined, 100]) {
        const before = visible.filter(({ offset }) => offset < (beforeOffset ?? Number.POSITIVE_INFINITY))
        const counts = [...before.keys(), before.length].map((index) => index + 1)
        expect(await offsetsOf(counts.map((count) => ({ $case: 'lastRecords', value: { count, beforeOffset } })))).toEqual(
          counts.map((count) => before.at(-count)?.offset ?? logStart),
        )
      }
    }
  }
  await open.abort()
})

describe.each(['delete', 'compact'])('with cleanup.policy=%s', (policy) => {
  it('readers pass a long aborted range, and repeated lag lookups read it only once', async () => {
    const topic = `long-${policy}`
    await cluster.createTopic(topic, { partitions: 1, configs: { 'cleanup.policy': policy } })
    const tx = await RawTransaction.begin(cluster)
    const abortMany = async (): Promise<void> => {
      const records = Array.from({ length: 1000 }, () => ({ key: 'k', value: 'x'.repeat(100) }))
      for (let batch = 0; batch < 20; batch++) await tx.send(topic, records)
      await finish(cluster, topic, tx, 'abort')
    }
    await tm.producer().send(topic, { key: 'a', value: 'first' })
    await abortMany()
    const { offset } = await tm.producer().send(topic, { key: 'b', value: 'second' })
    await abortMany()

    expect(await read(tm, topic, { fetchBytes: '16KiB' })).toEqual(['first', 'second'])
    expect(await read(tm, topic, { start: { last: 1 } })).toEqual(['second'])
    expect(await httpPage(cluster, `/topics/${topic}/records?from=1&limit=1`)).toMatchObject({ values: ['second'] })
    expect((await tm.admin.queues.peek({ topic, group: 'peeking' }, 0)).map(({ value }) => String(value))).toEqual(['first', 'second'])
    await commitAt(tm, topic, topic, Number(offset) + 1)
    expect(await lagOf(tm, topic)).toMatchObject(NO_LAG)
    const reads = vi.spyOn(PartitionLog.prototype, 'read')
    expect(await lookUp(topic, [{ $case: 'atOffset', value: Number(offset) + 1 }])).toEqual([{ offset: undefined, recordCount: 0 }])
    expect(reads).not.toHaveBeenCalled()
  })
})

it('counts a large backlog with a bounded number of reads, and never too low', async () => {
  await cluster.createTopic('backlog', { partitions: 1 })
  const tx = await RawTransaction.begin(cluster)
  for (let count = 0; count < 20; count++) {
    await tx.send('backlog', ['x'.repeat(100_000)])
    await finish(cluster, 'backlog', tx, 'commit')
  }
  const reads = vi.spyOn(PartitionLog.prototype, 'read')
  const [{ recordCount } = expect.fail()] = await lookUp('backlog', [{ $case: 'atOffset', value: 0 }])
  expect(recordCount).toBeGreaterThanOrEqual(20)
  expect(recordCount).toBeLessThan(40)
  expect(reads.mock.calls.length).toBeLessThanOrEqual(3)
})

it('compaction neither reveals an aborted record nor lets it replace a committed one', async () => {
  const configs = { 'cleanup.policy': 'compact', 'segment.bytes': '64KiB', 'min.cleanable.dirty.ratio': '0' }
  await cluster.createTopic('compacted', { partitions: 1, configs })
  const tx = await RawTransaction.begin(cluster)
  for (const [value, outcome] of [
    ['old', 'commit'],
    ['kept', 'commit'],
    ['aborted', 'abort'],
  ] as const) {
    await tx.send('compacted', [{ key: 'k', value }])
    await finish(cluster, 'compacted', tx, outcome)
  }
  const first = [{ $case: 'atOffset', value: 0 }] as const
  expect(await lookUp('compacted', first)).toEqual([{ offset: 0, recordCount: 2 }])
  const values = async (uncommitted: boolean): Promise<string[]> => {
    await tm.producer().send('compacted', { key: 'filler', value: 'x'.repeat(40_000) })
    return (await read(tm, 'compacted', { uncommitted })).filter(({ length }) => length < 100)
  }
  await expect.poll(() => values(true), { interval: 100 }).toEqual(['kept'])
  expect(await values(false)).toEqual(['kept'])
  expect(await lookUp('compacted', first)).toMatchObject([{ offset: 2 }])
})

it('the rest of an open transaction stays hidden when its first records are deleted', async () => {
  await cluster.createTopic('trimmed', { partitions: 1 })
  const tx = await RawTransaction.begin(cluster)
  await tx.send('trimmed', ['deleted'])
  await tx.send('trimmed', ['aborted'])
  await tm.producer().send('trimmed', { value: 'plain' })
  await tm.admin.deleteRecords('trimmed', 0, 1n)
  expect(await read(tm, 'trimmed')).toEqual([])
  await finish(cluster, 'trimmed', tx, 'abort')
  expect(await read(tm, 'trimmed')).toEqual(['plain'])
})
