/** A table that loses contact with the cluster, or whose log changes underneath it, ends up with the contents of a new table. */
import { beforeAll, expect, it } from 'vitest'
import { CONFIRMATION_MS } from '../../../client/table/log-reader.ts'
import { codeOf } from '../../client/support.ts'
import { NEVER_MS } from '../../support/timeouts.ts'
import { Bucket } from '../archive/archive-support.ts'
import { Deployment } from '../topologies.ts'
import { compactedTopic, contentsOf, ControlledClient, eventsOf, openTransaction, produce, type Strings } from './table-support.ts'

const EAGER = { 'segment.ms': '1s', 'min.cleanable.dirty.ratio': '0', 'delete.retention.ms': '0ms', 'file.delete.delay.ms': '0ms' }

let cluster: Deployment
beforeAll(async () => {
  cluster = await Deployment.open({ shared: true, settings: { retentionCheckMs: 20, compactionCheckMs: 20 } })
  return () => cluster.close()
})

/** Advances the node's clock until compaction has removed every record of `key`, including its tombstone. */
async function untilCompactedAway({ name }: Strings, key: string, { entry, tm } = cluster): Promise<void> {
  const hasKey = async (): Promise<boolean> => {
    entry.aheadMs += 2000
    const messages = await Array.fromAsync(tm.consumer(name, { start: 'earliest', end: 'now' }))
    return messages.some((message) => String(message.key) === key)
  }
  await expect.poll(hasKey).toBe(false)
}

/** A client whose clock advances by 2 s with each fetch response. */
function slowClient(deployment: Deployment): ControlledClient {
  const client = new ControlledClient(deployment)
  client.onFetched = () => void (client.aheadMs += 2000)
  return client
}

it('is not current while the cluster is unreachable, and catches up afterwards', async () => {
  const Flags = await compactedTopic(cluster, 'outage')
  const client = new ControlledClient(cluster)
  const table = await client.tm.table(Flags)
  await table.set('a', '1')
  const { changes, errors } = eventsOf(table)
  // The table sends its next fetch in the following turn of the event loop, and only a failed request reveals an outage.
  await new Promise(setImmediate)
  client.disconnect()
  expect([table.isCurrent, table.get('a')]).toEqual([false, '1'])
  await produce(cluster.tm, Flags, { a: '2' })
  await produce(cluster.tm, Flags, { a: '3' })
  client.reconnect()
  await expect.poll(() => table.isCurrent).toBe(true)
  expect([changes, errors]).toEqual([['a: 1 -> 2', 'a: 2 -> 3'], []])
})

it('notices a connection that drops its responses silently, and replaces it', async () => {
  const Flags = await compactedTopic(cluster, 'silent')
  const client = new ControlledClient(cluster)
  const table = await client.tm.table(Flags)
  eventsOf(table)
  client.dropsFetchResponses = true
  await produce(cluster.tm, Flags, { a: '1' })
  client.aheadMs += CONFIRMATION_MS + 1
  expect(table.isCurrent).toBe(false)
  const streamCountLater = (): number => {
    client.aheadMs += 20_000
    return client.fetchStreamCount
  }
  await expect.poll(streamCountLater).toBeGreaterThan(1)
  client.dropsFetchResponses = false
  client.disconnect()
  client.reconnect()
  await expect.poll(() => [table.isCurrent, table.get('a')]).toEqual([true, '1'])
})

it('removes a key whose tombstone expired during an outage, and emits only the differences', async () => {
  const Flags = await compactedTopic(cluster, 'expired', 1, EAGER)
  await produce(cluster.tm, Flags, { same: '1', changed: '1', deleted: '1' })
  const client = new ControlledClient(cluster)
  const table = await client.tm.table(Flags)
  const { changes } = eventsOf(table)
  client.disconnect()
  await produce(cluster.tm, Flags, { changed: '2', added: '1' })
  await produce(cluster.tm, Flags, { deleted: null })
  await untilCompactedAway(Flags, 'deleted')
  client.reconnect()
  await expect.poll(() => table.isCurrent).toBe(true)
  expect(changes.toSorted()).toEqual(['added: undefined -> 1', 'changed: 1 -> 2', 'deleted: 1 -> undefined'])
  // The last offset of the log has no record now.
  await using fresh = await cluster.tm.table(Flags)
  expect([contentsOf(table), contentsOf(fresh)]).toEqual(Array(2).fill({ same: '1', changed: '2', added: '1' }))
})

it('removes a key whose tombstone left only an empty batch, after delete.retention.ms was lowered during the outage', async () => {
  const Flags = await compactedTopic(cluster, 'emptied', 1, { ...EAGER, 'delete.retention.ms': '1d' })
  await produce(cluster.tm, Flags, { kept: '1', deleted: '1' })
  const client = new ControlledClient(cluster)
  const table = await client.tm.table(Flags)
  client.disconnect()
  await cluster.tm.admin.alterConfigs(Flags, { set: { 'delete.retention.ms': '0ms' } })
  await produce(cluster.tm, Flags, { deleted: null })
  await untilCompactedAway(Flags, 'deleted')
  client.reconnect()
  await expect.poll(() => table.isCurrent).toBe(true)
  expect(contentsOf(table)).toEqual({ kept: '1' })
})

it('restarts a load that was interrupted for longer than delete.retention.ms', async () => {
  const Flags = await compactedTopic(cluster, 'interrupted', 1, EAGER)
  await produce(cluster.tm, Flags, { deleted: '1' })
  // The records do not fit into one fetch response.
  for (let n = 0; n < 2; n++) await produce(cluster.tm, Flags, { [`k${n}`]: 'x'.repeat(200_000) })
  const client = new ControlledClient(cluster)
  const interrupted = Promise.withResolvers<void>()
  client.onFetched = () => {
    client.onFetched = () => {}
    client.disconnect()
    interrupted.resolve()
  }
  const opening = client.tm.table(Flags)
  await interrupted.promise
  await produce(cluster.tm, Flags, { deleted: null })
  await untilCompactedAway(Flags, 'deleted')
  client.aheadMs += 2000
  client.reconnect()
  const table = await opening
  expect([table.size, table.has('deleted')]).toEqual([2, false])
})

/** Opens a table whose first `count` loads are interrupted until a key that they have read is deleted and its tombstone has expired. */
async function openWhileTombstonesExpire(name: string, count: number) {
  const Flags = await compactedTopic(cluster, name, 1, { ...EAGER, 'delete.retention.ms': '1d' })
  await produce(cluster.tm, Flags, Object.fromEntries(Array.from({ length: count }, (_, n) => [`deleted${n}`, '1'])))
  for (let n = 0; n < 2; n++) await produce(cluster.tm, Flags, { [`k${n}`]: 'x'.repeat(200_000) })
  const client = new ControlledClient(cluster)
  const opening = client.tm.table(Flags)
  for (let n = 0; n < count; n++) {
    const interrupted = Promise.withResolvers<void>()
    client.onFetched = ({ partitions }) => {
      if (!partitions[0]?.batches.some((batch) => batch.includes(`deleted${n}`))) return
      client.onFetched = () => {}
      client.disconnect()
      interrupted.resolve()
    }
    await interrupted.promise
    // The load has read the longer setting, so its deadline does not pass.
    await cluster.tm.admin.alterConfigs(Flags, { set: { 'delete.retention.ms': '0ms' } })
    await produce(cluster.tm, Flags, { [`deleted${n}`]: null })
    await untilCompactedAway(Flags, `deleted${n}`)
    await cluster.tm.admin.alterConfigs(Flags, { set: { 'delete.retention.ms': '1d' } })
    client.reconnect()
  }
  return [...(await opening).keys()].sort()
}

it('restarts a load during which a tombstone expired ahead of it, even before its deadline', async () => {
  expect(await openWhileTombstonesExpire('overtaken', 3)).toEqual(['k0', 'k1'])
})

it('fails instead of opening with a deleted key if a tombstone expires ahead of four loads in a row', async () => {
  await expect(openWhileTombstonesExpire('always-overtaken', 4)).rejects.toMatchObject({
    code: 'STALLED',
    message: expect.stringContaining("raise the topic's delete.retention.ms"),
  })
})

it('restarts a load that continues in another leader epoch, because that log may have been compacted earlier', async () => {
  const own = await Deployment.open({ settings: { retentionCheckMs: 20, compactionCheckMs: NEVER_MS } })
  const Flags = await compactedTopic(own, 'replaced', 1, { ...EAGER, 'delete.retention.ms': '1d' })
  await produce(own.tm, Flags, { deleted: '1' })
  for (let n = 0; n < 2; n++) await produce(own.tm, Flags, { [`k${n}`]: 'x'.repeat(200_000) })
  await produce(own.tm, Flags, { deleted: null })
  const client = new ControlledClient(own)
  const interrupted = Promise.withResolvers<void>()
  client.onFetched = () => {
    client.onFetched = () => {}
    client.disconnect()
    interrupted.resolve()
  }
  const opening = client.tm.table(Flags)
  await interrupted.promise
  await own.tm.admin.alterConfigs(Flags, { set: { 'delete.retention.ms': '0ms' } })
  await own.restart(() => Object.assign(own.entry.settings, { compactionCheckMs: 20 }))
  await untilCompactedAway(Flags, 'deleted', own)
  client.reconnect()
  expect([...(await opening).keys()].sort()).toEqual(['k0', 'k1'])
})

it('reloads for a tombstone that compaction removed from a committed transaction, which leaves an empty batch and a marker', async () => {
  const Flags = await compactedTopic(cluster, 'emptied-transaction', 2, EAGER)
  await cluster.tm.producer().send(Flags, { key: 'deleted', value: '1', partition: 0 })
  const client = new ControlledClient(cluster)
  const table = await client.tm.table(Flags)
  client.disconnect()
  await cluster.tm.transaction(async (tx) => {
    for (const partition of [0, 1]) await tx.send(Flags, { key: 'deleted', value: null, partition })
  })
  await untilCompactedAway(Flags, 'deleted')
  client.reconnect()
  await expect.poll(() => [table.isCurrent, table.size]).toEqual([true, 0])
})

it('reloads for an empty batch if the topic inherits a short delete.retention.ms', async ({ onTestFinished }) => {
  const { 'delete.retention.ms': retention, ...configs } = EAGER
  await cluster.tm.admin.alterClusterConfigs({ set: { 'delete.retention.ms': retention } })
  onTestFinished(() => cluster.tm.admin.alterClusterConfigs({ reset: ['delete.retention.ms'] }))
  const Flags = await compactedTopic(cluster, 'inherited', 1, configs)
  await produce(cluster.tm, Flags, { deleted: '1' })
  const client = new ControlledClient(cluster)
  const table = await client.tm.table(Flags)
  client.disconnect()
  await produce(cluster.tm, Flags, { deleted: null })
  await untilCompactedAway(Flags, 'deleted')
  client.reconnect()
  await expect.poll(() => [table.isCurrent, table.size]).toEqual([true, 0])
})

it('does not reload for markers and aborted batches, however short delete.retention.ms is', async () => {
  const Flags = await compactedTopic(cluster, 'markers', 1, { 'delete.retention.ms': '0ms' })
  const client = new ControlledClient(cluster)
  const live = await client.tm.table(Flags)
  await (await openTransaction(cluster.tm, Flags, 'committed')).commit()
  await (await openTransaction(cluster.tm, Flags, 'aborted')).abort()
  await live.set('last', '1')
  const slow = slowClient(cluster)
  for (const table of [live, await slow.tm.table(Flags)]) expect(contentsOf(table)).toEqual({ committed: 'tx', last: '1' })
  expect([client.fetchStreamCount, slow.fetchStreamCount]).toEqual([1, 1])
})

it('does not restart a slow load for the offsets that a restore has skipped', async () => {
  const options = new Bucket().options()
  const lost = await Deployment.open(options)
  const Flags = await compactedTopic(lost, 'restored', 1, { 'delete.retention.ms': '0ms' })
  await produce(lost.tm, Flags, { old: '1' })
  const { takenAt } = await lost.tm.admin.archive.createPoint()
  const { clusterId } = await lost.tm.admin.describeCluster()
  await lost.tm.close()
  await lost.entry.discard()
  const restored = await Deployment.open(options)
  await restored.tm.admin.archive.restoreCluster({ cluster: clusterId, until: takenAt })
  await produce(restored.tm, Flags, { new: '1' })
  const slow = slowClient(restored)
  expect([contentsOf(await slow.tm.table(Flags)), slow.fetchStreamCount]).toEqual([{ old: '1', new: '1' }, 1])
})

it.each(['behind', 'beyond'])('drops the keys of records that were deleted %s its position', async (where) => {
  const Flags = await compactedTopic(cluster, `deleted-${where}`)
  await produce(cluster.tm, Flags, { a: '1', b: '1' })
  const client = new ControlledClient(cluster)
  const table = await client.tm.table(Flags)
  if (where === 'beyond') client.disconnect()
  await produce(cluster.tm, Flags, { b: null, c: '1' })
  await cluster.tm.admin.deleteRecords(Flags, 0, where === 'beyond' ? 3n : 1n)
  client.reconnect()
  await expect.poll(() => [table.isCurrent, contentsOf(table)]).toEqual([true, { c: '1' }])
})

it('reloads when the log has lost records that the table had read', async () => {
  const own = await Deployment.open()
  const Flags = await compactedTopic(own, 'truncated')
  await produce(own.tm, Flags, { kept: '1' })
  const backup = own.entry.files.imageAfterCrash({ keep: () => true })
  await produce(own.tm, Flags, { lost: '1', kept: '2' })
  const client = new ControlledClient(own)
  const { changes } = eventsOf(await client.tm.table(Flags))
  client.disconnect()
  await own.restart(() => (own.entry.files = backup))
  await produce(await own.connect(), Flags, { x: '1', y: '1', z: null })
  client.reconnect()
  await expect.poll(() => changes.toSorted()).toEqual(['kept: 2 -> 1', 'lost: 1 -> undefined', 'x: undefined -> 1', 'y: undefined -> 1'])
})

it('the signal cancels the load, but not a table that has opened', async () => {
  const Flags = await compactedTopic(cluster, 'signal')
  const client = new ControlledClient(cluster)
  const cancel = new AbortController()
  const table = await client.tm.table(Flags, { signal: cancel.signal })
  client.dropsFetchResponses = true
  const opening = codeOf(client.tm.table(Flags, { signal: cancel.signal }))
  await expect.poll(() => client.fetchStreamCount).toBe(2)
  cancel.abort()
  expect(await opening).toBe('CANCELLED')
  client.dropsFetchResponses = false
  await table.set('a', '1')
})
