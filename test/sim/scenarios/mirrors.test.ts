/** The behaviour of mirrors that depends on time. */
import { expect, it } from 'vitest'
import { CONSUMER_OFFSETS_TOPIC } from '../../../protocol/internal-topics.ts'
import { Clusters, MIRROR } from '../pipelines/mirrors/clusters.ts'
import { CALM_CONFIG } from '../pipelines/run.ts'

const OFFSET_RETENTION_MS = 300_000

async function mirrorOf100Records(throttle: number | 'off' = 'off') {
  const config = {
    retentionCheckMs: 60_000,
    compactionCheckMs: 60_000,
    groups: { ...CALM_CONFIG.groups, offsetsRetentionMs: OFFSET_RETENTION_MS },
  }
  const clusters = new Clusters({ seed: 1, nodeCount: 1, config })
  const { source, target, from } = clusters
  await clusters.begin()
  const [{ tm }, { admin }] = [source.openClient(), target.openClient().tm]
  await target.run(tm.admin.createTopic('orders', { partitions: 1 }))
  for (let count = 0; count < 100; count++) await target.run(tm.producer().send('orders', { value: 'x'.repeat(1000) }))
  await target.run(admin.mirrors.create(MIRROR, { from, throttle }))
  const commit = (offset: number) => tm.admin.groups.resetOffsets('billing', { offsets: [{ topic: 'orders', partition: 0, offset }] })
  return { target, admin, commit }
}

it('estimates the time to catch up', async () => {
  const { target, admin } = await mirrorOf100Records(4000)
  await target.advance(10_000)
  const { remainingMs = 0 } = await target.run(admin.mirrors.describe(MIRROR))
  expect(remainingMs).toBeGreaterThan(10_000)
  await target.advance(0.8 * remainingMs)
  expect((await target.run(admin.mirrors.describe(MIRROR))).lag).toBeGreaterThan(0)
  await target.advance(0.4 * remainingMs)
  expect(await target.run(admin.mirrors.describe(MIRROR))).toMatchObject({ lag: 0, remainingMs: 0 })
})

it('rewrites an unchanged group offset only to keep it from expiring', async () => {
  const { target, admin, commit } = await mirrorOf100Records()
  for (let step = 0; step < 15; step++) {
    await target.run(commit(7))
    await target.advance(OFFSET_RETENTION_MS / 10)
    expect(await target.run(admin.groups.offsets('billing'))).toMatchObject([{ offset: 7n }])
  }
  const writes = target.partitionOf(target.node(1), CONSUMER_OFFSETS_TOPIC)?.log.logEndOffset
  expect(writes).toBeGreaterThan(10)
  expect(writes).toBeLessThan(20)
})

it('refuses a planned promotion while a group still advances at the source', async () => {
  const { target, admin, commit } = await mirrorOf100Records()
  let offset = 0
  const consuming = target.time.every(500, () => void commit(++offset))
  await target.advance(6000)
  await expect(target.run(admin.mirrors.promote(MIRROR))).rejects.toThrow('group billing still commits')
  consuming.cancel()
  await target.advance(500)
  await target.run(admin.mirrors.promote(MIRROR))
  expect(await target.run(admin.groups.offsets('billing'))).toMatchObject([{ offset: BigInt(offset) }])
})
