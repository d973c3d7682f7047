/** Tables on one node and on a secured cluster. */
import { beforeAll, describe, expect, it } from 'vitest'
import { json, topic } from '../../../client/index.ts'
import { failureOf } from '../../client/support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { compactedTopic, contentsOf, ControlledClient, eventsOf, kafkaOf, openTransaction, produce } from './table-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    return () => cluster.close()
  })

  it('loads the latest value of each key, and is read like a Map', async () => {
    const Flags = await compactedTopic(cluster, 'load', 3)
    await produce(cluster.tm, Flags, { a: '1', b: '1', größe: '大', '': '' })
    await produce(cluster.tm, Flags, { a: '2', b: null })
    await using table = await cluster.tm.table(Flags)
    const expected = new Map(Object.entries({ a: '2', größe: '大', '': '' }))
    expect(new Map(table)).toEqual(expected)
    expect([table.size, table.get('größe'), table.get('b'), table.has(''), table.has('b')]).toEqual([3, '大', undefined, true, false])
    expect([new Set(table.keys()), new Set(table.values())]).toEqual([new Set(expected.keys()), new Set(expected.values())])
    table.forEach((value, key) => expect(expected.get(key)).toBe(value))
    expect(table.isCurrent).toBe(true)
  })

  it('reads its own writes, and emits the changes of all writers', async () => {
    const Flags = await compactedTopic(cluster, 'writes', 3)
    await using table = await cluster.tm.table(Flags)
    await using other = await cluster.admin.table(Flags)
    const [own, others] = [eventsOf(table), eventsOf(other)]
    await table.set('a', '1')
    expect(table.get('a')).toBe('1')
    await Promise.all([table.set('a', '2'), table.delete('a'), table.delete('a'), table.set('a', '3')])
    expect(own.changes).toEqual(['a: undefined -> 1', 'a: 1 -> 2', 'a: 2 -> undefined', 'a: undefined -> 3'])
    await expect.poll(() => others.changes).toEqual(own.changes)
    await Promise.all(Array.from({ length: 500 }, (_, n) => table.set(`k${n}`, 'v').then(() => expect(table.has(`k${n}`)).toBe(true))))
  })

  it('contains only committed records, and opens when the log ends with a marker or an open transaction', async () => {
    const { tm } = cluster
    const Flags = await compactedTopic(cluster, 'transactions')
    const client = new ControlledClient(cluster)
    const live = await client.tm.table(Flags)
    await (await openTransaction(tm, Flags, 'committed')).commit()
    await (await openTransaction(tm, Flags, 'aborted')).abort()
    await expect.poll(async () => (await tm.admin.offsets(Flags))[0]?.highWatermark).toBe(4n)
    await using afterMarker = await tm.table(Flags)
    expect(contentsOf(afterMarker)).toEqual({ committed: 'tx' })

    const open = await openTransaction(tm, Flags, 'open')
    await using duringTransaction = await tm.table(Flags)
    const writing = live.set('behind', 'v')
    await expect.poll(async () => (await tm.admin.offsets(Flags))[0]?.highWatermark).toBe(6n)
    expect([contentsOf(duringTransaction), contentsOf(live)]).toEqual([{ committed: 'tx' }, { committed: 'tx' }])
    await open.commit()
    await writing
    expect(contentsOf(live)).toEqual({ committed: 'tx', open: 'tx', behind: 'v' })
    // Markers and aborted batches are not mistaken for compaction, which would cause a reload.
    expect(client.fetchStreamCount).toBe(1)
  })

  it('a write behind an open transaction can time out or be cancelled', async () => {
    const Flags = await compactedTopic(cluster, 'blocked')
    const open = await openTransaction(cluster.tm, Flags, 'open')
    const client = new ControlledClient(cluster)
    const table = await client.tm.table(Flags)
    const cancel = new AbortController()
    const cancelled = failureOf(table.set('a', '1', { signal: cancel.signal }))
    await expect.poll(async () => (await cluster.tm.admin.offsets(Flags))[0]?.highWatermark).toBe(2n)
    cancel.abort()
    expect(await cancelled).toMatchObject({ code: 'CANCELLED' })
    client.readBackTimeoutMs = 10
    const late = await failureOf(table.set('b', '1'))
    expect(late).toMatchObject({ code: 'REQUEST_TIMED_OUT', outcome: 'indeterminate', message: expect.stringContaining('was written') })
    await open.abort()
    await expect.poll(() => contentsOf(table)).toEqual({ a: '1', b: '1' })
  })

  it('refuses partitions for a table that has records, in the library, over HTTP and in a plan, but not through Kafka', async () => {
    const { admin } = cluster.tm
    const Flags = await compactedTopic(cluster, 'full', 2)
    await admin.growTopic(Flags, 3)
    await produce(cluster.tm, Flags, { a: 'on' })
    const refusal = { code: 'INVALID_PARTITIONS', message: expect.stringContaining('--force') }
    await expect(admin.growTopic(Flags, 4)).rejects.toMatchObject(refusal)
    await expect(admin.diff({ topics: { full: { partitions: 4 } } })).rejects.toThrow('--force')
    const body = JSON.stringify({ topics: [{ name: 'full', partitions: 4 }] })
    const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body }
    expect(await (await cluster.fetch('/tidemark.v1.Cluster/GrowTopics', request)).json()).toMatchObject({ topics: [{ error: refusal }] })
    expect((await admin.describeTopic(Flags)).partitions).toHaveLength(3)
    const kafka = kafkaOf(cluster).admin()
    await kafka.createPartitions({ topicPartitions: [{ topic: 'full', count: 4 }] }).finally(() => kafka.disconnect())
    await expect.poll(async () => (await admin.describeTopic(Flags)).partitions).toHaveLength(4)
  })

  it('after the topic has grown, old and new tables agree, and set and delete override the old partition', async () => {
    const Flags = await compactedTopic(cluster, 'grown')
    const keys = Array.from({ length: 12 }, (_, n) => `k${n}`)
    const timestamp = Date.now() + 60_000
    await cluster.tm.producer().send(
      Flags,
      keys.map((key) => ({ key, value: 'old', timestamp })),
    )
    const watcher = await new ControlledClient(cluster).tm.table(Flags)
    const { changes } = eventsOf(watcher)
    // This table learns of the new partitions only from its own write.
    const writer = await new ControlledClient(cluster, { probeIntervalMs: 3_600_000 }).tm.table(Flags)
    await cluster.admin.admin.growTopic(Flags, 4, { force: true })
    await cluster.untilInSync()
    // The first value is also written to the old partition. Only the second shows that the watcher reads the new ones.
    for (const value of ['moved', 'new']) {
      await Promise.all(keys.map((key) => writer.set(key, value)))
      expect([...writer.values()]).toEqual(keys.map(() => value))
      await expect.poll(() => contentsOf(watcher)).toEqual(contentsOf(writer))
    }
    const own = eventsOf(writer)
    await Promise.all(keys.slice(2).map((key) => writer.delete(key)))
    expect(own.changes.toSorted()).toEqual(
      keys
        .slice(2)
        .map((key) => `${key}: new -> undefined`)
        .sort(),
    )
    await using fresh = await cluster.tm.table(Flags)
    expect(contentsOf(fresh)).toEqual({ k0: 'new', k1: 'new' })
    await expect.poll(() => contentsOf(watcher)).toEqual(contentsOf(fresh))
    expect(changes.filter((change) => change.endsWith('undefined'))).toHaveLength(10)
  })

  it('reports a deleted topic, keeps its contents, and follows the recreated topic', async () => {
    const Flags = await compactedTopic(cluster, 'recreated', 2)
    await produce(cluster.tm, Flags, { gone: '1', changed: '1' })
    const table = await new ControlledClient(cluster).tm.table(Flags)
    const { changes, errors } = eventsOf(table)
    await cluster.admin.admin.deleteTopic(Flags)
    await expect.poll(() => errors).toMatchObject([{ code: 'UNKNOWN_TOPIC' }])
    expect([table.isCurrent, table.get('gone')]).toEqual([false, '1'])
    expect(await failureOf(table.set('a', '1'))).toMatchObject({ code: 'UNKNOWN_TOPIC', outcome: 'failed' })
    await compactedTopic(cluster, 'recreated')
    await cluster.untilInSync()
    await table.set('changed', '2')
    expect(changes.toSorted()).toEqual(['changed: 1 -> undefined', 'changed: undefined -> 2', 'gone: 1 -> undefined'])
    expect([contentsOf(table), errors.length]).toEqual([{ changed: '2' }, 1])
    await expect.poll(() => table.isCurrent).toBe(true)
  })

  it('rejects a missing topic, and a topic that is not compacted with the command that fixes it', async () => {
    await cluster.createTopic('plain')
    expect(await failureOf(cluster.tm.table('missing'))).toMatchObject({ code: 'UNKNOWN_TOPIC' })
    expect(await failureOf(cluster.tm.table('plain'))).toMatchObject({
      code: 'TOPIC_NOT_COMPACTED',
      message: expect.stringMatching(/cleanup.policy=delete; run: tidemark topic alter plain --config cleanup.policy=compact$/),
    })
  })

  it.runIf(isSecured)('needs only the read permission, and resumes when a revoked permission is granted again', async () => {
    const Flags = await compactedTopic(cluster, 'guarded')
    const { rules } = cluster.admin.admin
    const read = { user: 'reader', operation: 'read', topic: 'guarded' } as const
    const { token } = await cluster.createUser('reader', [{ operation: 'describe', topic: 'guarded' }])
    const { tm } = new ControlledClient(cluster, { auth: { token } })
    expect(await failureOf(tm.table(Flags))).toMatchObject({ code: 'TOPIC_AUTHORIZATION_FAILED' })
    await rules.add([read])
    await cluster.untilInSync()
    const table = await tm.table(Flags)
    const { errors } = eventsOf(table)
    expect((await failureOf(table.set('a', '1'))).code).toMatch(/AUTHORIZATION_FAILED$/)

    await rules.remove([read])
    await cluster.untilInSync()
    await produce(cluster.tm, Flags, { secret: '1' })
    await expect.poll(() => errors).toMatchObject([{ code: 'TOPIC_AUTHORIZATION_FAILED' }])
    expect([table.isCurrent, table.size]).toEqual([false, 0])
    await rules.add([read])
    await expect.poll(() => [table.isCurrent, contentsOf(table)]).toEqual([true, { secret: '1' }])
    expect(errors).toHaveLength(1)
  })

  it('accepts a cleanup policy that the topic inherits from the cluster', async ({ onTestFinished }) => {
    const { admin } = cluster.admin
    await admin.alterClusterConfigs({ set: { 'cleanup.policy': 'compact' } })
    onTestFinished(() => admin.alterClusterConfigs({ reset: ['cleanup.policy'] }))
    await cluster.createTopic('inherited')
    await cluster.untilInSync()
    await using table = await cluster.tm.table(topic('inherited', { key: 'string', value: json<number>() }))
    await table.set('a', 1)
    if (!isSecured) return
    const { token } = await cluster.createUser('restricted', [{ operation: 'read', topic: 'inherited' }])
    const restricted = await cluster.connect({ auth: { token } })
    expect((await failureOf(restricted.table('inherited'))).message).toContain('does not set cleanup.policy; run: tidemark topic alter')
  })
})
