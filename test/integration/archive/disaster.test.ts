/** Secured node processes and a real S3 server: leaders are killed, the store stops, and then the whole cluster is lost and restored. */
import { rm } from 'node:fs/promises'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import { S3_SERVER_MISSING, startS3Server } from '../../support/s3-server.ts'
import { startSecuredProcesses } from '../secured-processes.ts'
import { contentOf } from './archive-support.ts'

const PARTITIONS = 3
const LOCAL_BYTES = 256 * 1024
const RECORD_BYTES = 4096
const RECORDS_PER_STEP = 15

async function partitionsOf(tm: Tidemark) {
  return (await tm.admin.archive.status({ topics: ['orders'] })).topics[0]?.partitions ?? []
}

it('every record is read back, and everything that was reported as archived is restored identically', async ({ skip }) => {
  const s3 = (await startS3Server()) ?? skip(S3_SERVER_MISSING)
  onTestFinished(() => s3.close())
  const environment = {
    ...s3.env,
    TIDEMARK_ARCHIVE_URL: `s3://${s3.bucket}/production`,
    TIDEMARK_ARCHIVE_ENDPOINT: s3.endpoint,
    TIDEMARK_ARCHIVE_EVERY: '500ms',
    TIDEMARK_RETENTION_CHECK: '500ms',
    TIDEMARK_GROUPS_OFFSETS_PARTITIONS: '3',
  }
  const { tm, nodes, directory } = await startSecuredProcesses(environment)
  const configs = { 'local.retention.bytes': `${LOCAL_BYTES}`, 'segment.bytes': '64KiB', 'file.delete.delay.ms': '0' }
  await tm.admin.createTopic('orders', { partitions: PARTITIONS, replicas: 3, configs })
  const token = await tm.admin.users.createToken('billing', 'main')
  await tm.admin.rules.add([{ user: 'billing', operation: 'read', topic: 'orders' }])

  const acknowledged: { partition: number; offset: number; value: string }[] = []
  const producer = tm.producer()
  const write = async (steps: number): Promise<void> => {
    for (let step = 0; step < steps; step++) {
      const values = Array.from({ length: RECORDS_PER_STEP }, (_, at) => `${acknowledged.length + at}`.padEnd(RECORD_BYTES, '.'))
      const receipts = await producer.send(
        'orders',
        values.map((value, at) => ({ value, partition: at % PARTITIONS })),
      )
      acknowledged.push(
        ...receipts.map(({ partition, offset }, at) => ({ partition, offset: Number(offset), value: values[at] as string })),
      )
    }
  }
  const killLeaderOf = async (partition: number): Promise<void> => {
    const { leader } = (await tm.admin.describeTopic('orders')).partitions[partition] ?? {}
    const node = nodes[(leader as number) - 1] as (typeof nodes)[number]
    await Promise.all([write(20), node.stop('SIGKILL')])
    await Promise.all([write(10), node.start()])
    await expect.poll(async () => (await tm.admin.describeTopic('orders')).partitions.every(({ isr }) => isr.length === 3)).toBe(true)
  }
  const isTiered = async () => (await partitionsOf(tm)).every(({ localStartOffset }) => localStartOffset > 0n)
  await write(30)
  await expect.poll(isTiered).toBe(true)
  await killLeaderOf(0)

  await s3.stop()
  await write(10)
  await expect
    .poll(async () => (await partitionsOf(tm)).every(({ progress }) => progress?.error?.code === 'ARCHIVE_UNAVAILABLE'))
    .toBe(true)
  const archivedEnds = (await partitionsOf(tm)).map(({ endOffset }) => endOffset)
  await killLeaderOf(1)
  for (const [at, { startOffset, localStartOffset }] of (await partitionsOf(tm)).entries())
    expect([startOffset, localStartOffset <= (archivedEnds[at] as bigint)]).toEqual([0n, true])
  await s3.start()
  await killLeaderOf(2)

  expect(acknowledged.length * RECORD_BYTES).toBeGreaterThanOrEqual(10 * PARTITIONS * LOCAL_BYTES)
  const localBytes = async () => Math.max(...(await tm.admin.offsets('orders')).map(({ sizeBytes }) => sizeBytes))
  await expect.poll(localBytes).toBeLessThan(2 * LOCAL_BYTES)
  await tm.admin.groups.resetOffsets('billing', { offsets: [{ topic: 'orders', partition: 0, offset: 100n }] })
  await write(5)
  const stored = await contentOf(tm, 'orders')
  expect(stored.map(({ partition, offset, value }) => ({ partition, offset, value }))).toEqual(
    acknowledged.toSorted((a, b) => a.partition - b.partition || a.offset - b.offset),
  )
  await vi.waitUntil(
    async () => {
      const { metadata, topics } = await tm.admin.archive.status({ topics: ['__consumer_offsets'] })
      return metadata?.pending === false && topics[0]?.partitions.every(({ endOffset, progress }) => progress?.stableOffset === endOffset)
    },
    { timeout: 60_000 },
  )
  const reported = await partitionsOf(tm)
  await Promise.all(nodes.map((node) => node.stop('SIGKILL')))
  await tm.close()
  await rm(directory, { recursive: true })

  const restored = await startSecuredProcesses(environment)
  await restored.tm.admin.archive.restoreCluster({ latest: true })
  const isReported = ({ partition, offset }: { partition: number; offset: number }) => offset < (reported[partition]?.endOffset ?? 0n)
  await using billing = await restored.connect({ token })
  const records = await contentOf(billing, 'orders')
  expect(records.filter(isReported)).toEqual(stored.filter(isReported))
  expect(stored.filter(isReported).length).toBeGreaterThan(stored.length / 2)
  expect(await restored.tm.admin.groups.offsets('billing')).toMatchObject([{ partition: 0, offset: 100n }])
  await expect.poll(async () => (await partitionsOf(restored.tm)).every(({ borrowedBytes }) => borrowedBytes === 0)).toBe(true)
  expect(await restored.tm.admin.archive.verify()).toMatchObject({ problems: [] })
})
