/** The behaviour of mirrors that depends on time. */
import { expect, it } from 'vitest'
import { FULL_ACCESS } from '../../../broker/access/access.ts'
import { healthWarnings } from '../../../broker/mirrors/monitoring.ts'
import { CONSUMER_OFFSETS_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { Clusters, MIRROR } from '../pipelines/mirrors/clusters.ts'
import { CALM_CONFIG } from '../pipelines/run.ts'

const OFFSET_RETENTION_MS = 300_000

async function mirrorOf100Records(throttle: number | 'off' = 'off', nodeCount = 1) {
  const config = {
    retentionCheckMs: 60_000,
    compactionCheckMs: 60_000,
    groups: { ...CALM_CONFIG.groups, offsetsRetentionMs: OFFSET_RETENTION_MS },
  }
  const clusters = new Clusters({ seed: 1, nodeCount, config })
  const { source, target, from } = clusters
  await clusters.begin()
  const [{ tm }, { admin }] = [source.openClient(), target.openClient().tm]
  await target.run(tm.admin.createTopic('orders', { partitions: 1 }))
  for (let count = 0; count < 100; count++) await target.run(tm.producer().send('orders', { value: 'x'.repeat(1000) }))
  await target.run(admin.mirrors.create(MIRROR, { from, throttle }))
  const commit = (offset: number) => tm.admin.groups.resetOffsets('billing', { offsets: [{ topic: 'orders', partition: 0, offset }] })
  const health = () => {
    const broker = target.node(1).life?.inside?.broker()
    return broker && healthWarnings(FULL_ACCESS, broker)
  }
  return { target, admin, commit, health, link: clusters.link, source: tm, show: () => target.run(admin.mirrors.describe(MIRROR)) }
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

it.each([
  ['paused', 1],
  ['disconnected', 1],
  ['running', 0],
])('a copied offset that the source no longer renews expires only while the mirror copies: %s', async (state, count) => {
  const { target, admin, source, link, commit } = await mirrorOf100Records()
  await target.run(commit(7))
  await target.advance(11_000)
  if (state === 'paused') await target.run(admin.mirrors.pause(MIRROR))
  if (state === 'disconnected') link.disconnect()
  await target.run(source.admin.groups.delete('billing'))
  await target.advance(1.2 * OFFSET_RETENTION_MS)
  await target.run(admin.mirrors.promote(MIRROR, { force: true }))
  await target.advance(0.2 * OFFSET_RETENTION_MS)
  expect(await target.run(admin.groups.list())).toHaveLength(count)
})

it('a new leader knows that the first copy has finished, and blocks at a gap', async () => {
  const { target, source, show } = await mirrorOf100Records()
  target.oracles.expectsError = (_nodeId, event) => event === 'mirror.blocked'
  await target.advance(2000)
  target.node(1).kill()
  await target.run(source.producer().send('orders', { value: 'x' }))
  await target.run(source.admin.deleteRecords('orders', 0, 101))
  target.node(1).start()
  await target.advance(10_000)
  expect(await show()).toMatchObject({ state: 'blocked' })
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

it('keeps a follower in sync that has followed the log start offset further than its leader, as after a failover', async () => {
  const { target } = await mirrorOf100Records('off', 3)
  await target.advance(2000)
  const before = target.stateOf('orders')
  for (const node of target.followersOf('orders'))
    expect(await target.run(Promise.resolve(target.partitionOf(node, 'orders')?.log.deleteRecordsBefore(50)))).toBe(50)
  await target.advance(5000)
  expect(target.stateOf('orders')).toEqual(before)
})

it('warns about a moved group that still commits at the source, even if it is behind there', async () => {
  const { target, admin, commit, show } = await mirrorOf100Records()
  await target.run(commit(1))
  await target.advance(6000)
  await target.run(admin.groups.resetOffsets('billing', { offsets: [{ topic: 'orders', partition: 0, offset: 100 }] }))
  await target.advance(6000)
  expect((await show()).warnings).toEqual([])
  await target.run(commit(2))
  await target.advance(6000)
  expect((await show()).warnings).toEqual([expect.stringContaining('billing still commits at the source')])
})

it('a new leader overestimates the lag time by about a minute at most, and names the error', async () => {
  const { target, link, show } = await mirrorOf100Records()
  await target.advance(150_000)
  link.disconnect()
  target.node(1).kill()
  target.node(1).start()
  await target.advance(10_000)
  const { lagMs, partitions } = await show()
  expect(lagMs).toBeLessThan(75_000)
  expect(partitions[0]?.error).toContain('ECONNREFUSED')
})

it('a new leader does not count the age of the checkpoint towards a health warning', async () => {
  const { target, source, health } = await mirrorOf100Records()
  await target.advance(45_000)
  target.node(1).kill()
  await target.run(source.admin.deleteTopic('orders'))
  target.node(1).start()
  await target.advance(10_000)
  expect(health()).toEqual([])
  await target.advance(30_000)
  expect(health()).toMatchObject([{ code: 'MIRROR_FAILING' }])
})

it('reports an unreachable source once, with the last known lag, and only while it lasts', async () => {
  const { target, admin, link, show, health } = await mirrorOf100Records()
  await target.advance(27_000)
  link.disconnect()
  await target.advance(40_000)
  expect.soft(health()).toMatchObject([{ code: 'MIRROR_FAILING' }])
  expect.soft(await show()).toMatchObject({ lag: undefined, partitions: [{ lag: 0 }], warnings: [expect.stringContaining('metadata')] })
  const refusal = { code: 'MIRROR_NOT_READY', message: expect.stringContaining('--force') }
  await expect(target.run(admin.mirrors.promote(MIRROR))).rejects.toMatchObject(refusal)
  link.heal()
  await target.advance(3000)
  expect(await show()).toMatchObject({ lag: 0, warnings: [] })
})

it('a promotion ends the warnings of the tasks that no longer run', async () => {
  const { target, admin, source, show } = await mirrorOf100Records()
  for (const one of [admin, source.admin]) await target.run(one.createTopic('taken', { partitions: 1 }))
  await target.advance(35_000)
  expect((await show()).warnings).toHaveLength(1)
  await target.run(admin.mirrors.promote(MIRROR, { force: true }))
  expect((await show()).warnings).toEqual([])
})

it('warns about a long pause, and logs the gap that is skipped after it', async () => {
  const { target, admin, source, health } = await mirrorOf100Records()
  const causes: unknown[] = []
  target.oracles.expectsError = (_nodeId, event) => event === 'mirror.blocked'
  target.onEvent = (_nodeId, event, { cause }) => {
    if (event === 'mirror.skipped') causes.push(cause)
  }
  await target.advance(2000)
  await target.run(admin.mirrors.pause(MIRROR))
  expect(health()).toEqual([])
  await target.run(source.producer().send('orders', { value: 'x' }))
  await target.run(source.admin.deleteRecords('orders', 0, 101))
  await target.advance(601_000)
  expect.soft(health()).toMatchObject([{ code: 'MIRROR_PAUSED' }])
  await target.run(admin.mirrors.resume(MIRROR))
  await target.advance(2000)
  await target.run(admin.mirrors.resume(MIRROR, { skipMissing: true }))
  expect(causes).toEqual(['the source deleted offsets 100 to 100 before they were copied'])
})
