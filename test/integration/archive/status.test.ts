/** `admin.archive`: status, list, verify and restore, with their permissions and audit records. */
import { afterEach, beforeAll, describe, expect, it, vi } from 'vitest'
import type { Broker } from '../../../broker/broker.ts'
import type { RequestContext } from '../../../broker/access/request-context.ts'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import { withStoreWatchdog } from '../../../broker/archive/operations/store-watchdog.ts'
import { connect, type Tidemark } from '../../../client/index.ts'
import { AUDIT_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { nodeRuntime } from '../../../runtime/node.ts'
import { clusterOf, type TestNode } from '../cluster-support.ts'
import { type Deployment, OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { RawTransaction } from '../transactions/support.ts'
import { ARCHIVE_URL, Bucket, contentOf, produce, TIERED } from './archive-support.ts'

const FAST = { interval: 20 }

async function partitionsOf(tm: Tidemark, name: string) {
  return (await tm.admin.archive.status({ topics: [name] })).topics[0]?.partitions ?? []
}

/** Creates a topic with one partition, and waits until its records are archived. Record `n` has the timestamp `startMs + n`. */
async function archived(cluster: Deployment, name: string, count: number, configs = {}, startMs = Date.now()): Promise<void> {
  await cluster.createTopic(name, { partitions: 1, configs })
  const records = Array.from({ length: count }, (_, at) => ({ value: `${at}`, timestamp: startMs + at }))
  await produce(cluster.tm, name, records)
  await expect.poll(() => partitionsOf(cluster.tm, name), FAST).toMatchObject([{ endOffset: BigInt(count) }])
}

async function restoresIn({ admin }: Deployment): Promise<string[]> {
  const events = (await contentOf(admin, AUDIT_TOPIC)).map(({ value }) => JSON.parse(value ?? '{}') as Record<string, string>)
  return events.filter(({ action }) => action?.includes('restore')).map(({ principal, type, name }) => `${principal} ${type} ${name}`)
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  const bucket = new Bucket()
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy(bucket.options({}, { shared: true, settings: { audit: 'on' } }))
    return () => cluster.close()
  })

  it('reports the archived offsets, the records that are only in the archive, and the metadata backup', async () => {
    const { archive } = cluster.tm.admin
    await archived(cluster, 'tiered', 3, TIERED)
    await cluster.createTopic('left-out', { partitions: 2, configs: { 'remote.storage.enable': 'false' } })
    const progress = { stableOffset: 3n, pendingBytes: 0, lagMs: 0, loading: false, error: undefined }
    const nothing = { startOffset: 0n, endOffset: 0n, sizeBytes: 0, progress: undefined }
    await expect
      .poll(() => archive.status({ topics: ['tiered', 'left-out', 'tiered'] }), FAST)
      .toMatchObject({
        enabled: true,
        url: ARCHIVE_URL,
        everyMs: 100,
        metadata: { archivedAt: expect.any(Date), pending: false },
        nodeErrors: [],
        topics: [
          { name: 'left-out', enabled: false, partitions: [nothing, nothing] },
          {
            name: 'tiered',
            enabled: true,
            partitions: [{ startOffset: 0n, endOffset: 3n, localStartOffset: 3n, behind: false, progress }],
          },
        ],
      })
    await expect(archive.status({ topics: ['missing'] })).rejects.toMatchObject({ code: 'UNKNOWN_TOPIC' })
    expect((await archive.status({ topics: [] })).topics).toEqual([])
  })

  it('lists a deleted topic, restores it up to a time, and audits the restore', async () => {
    const { admin } = cluster.tm
    const startMs = Date.now()
    await archived(cluster, 'orders', 5, {}, startMs)
    await admin.deleteTopic('orders')
    const { clusterId, topics } = await admin.archive.list()
    expect(clusterId).toBe((await admin.archive.status()).clusterId)
    expect(topics).toContainEqual({ name: 'orders', topicId: expect.any(String), partitions: 1, deleted: true })
    const restored = await admin.archive.restoreTopic('orders', { as: 'earlier', until: new Date(startMs + 2) })
    expect(restored).toMatchObject({ name: 'earlier', partitions: [{ startOffset: 0n, endOffset: 2n }], warnings: [] })
    expect((await contentOf(cluster.tm, 'earlier')).map(({ value }) => value)).toEqual(['0', '1'])
    await expect(admin.archive.restoreTopic('orders', { as: 'earlier' })).rejects.toMatchObject({ code: 'TOPIC_ALREADY_EXISTS' })
    await expect(admin.archive.restoreTopic('missing')).rejects.toMatchObject({ code: 'NOT_IN_ARCHIVE' })
    await expect.poll(() => restoresIn(cluster), FAST).toEqual([`User:${cluster.user?.name ?? 'ANONYMOUS'} topic earlier`])
  })

  it('verifies a topic with progress, and reports the offsets of a corrupt object', async () => {
    const { admin } = cluster.tm
    await archived(cluster, 'checked', 4)
    const onProgress = vi.fn<(progress: object) => void>()
    const { verifiedBytes, problems } = await admin.archive.verify({ topics: ['checked'], onProgress })
    expect([verifiedBytes > 0, problems]).toEqual([true, []])
    expect(onProgress).toHaveBeenLastCalledWith({ verifiedBytes, totalBytes: verifiedBytes })
    const keys = await bucket.keys((await admin.describeTopic('checked')).topicId)
    for (const key of keys.filter((one) => !one.includes('manifest'))) await bucket.change(key, (content) => content.fill(7, 30, 40))
    const problem = { topic: 'checked', partition: 0, startOffset: 0n, message: expect.stringContaining('wrong checksum') }
    expect((await admin.archive.verify()).problems[0]).toMatchObject(problem)
  })

  it('counts the records behind an open transaction as pending', async () => {
    await archived(cluster, 'blocked', 1)
    const transaction = await RawTransaction.begin(cluster)
    await transaction.send('blocked', ['open'])
    await produce(cluster.tm, 'blocked', ['plain'])
    const positive = expect.toSatisfy((value: number) => value > 0)
    const progress = { stableOffset: 1n, highWatermark: 3n, pendingBytes: positive, lagMs: positive }
    await expect.poll(() => partitionsOf(cluster.tm, 'blocked'), FAST).toMatchObject([{ endOffset: 1n, progress }])
    await transaction.abort()
    await expect
      .poll(() => partitionsOf(cluster.tm, 'blocked'), FAST)
      .toMatchObject([{ endOffset: 4n, progress: { pendingBytes: 0, lagMs: 0 } }])
  })

  it('fails with ARCHIVE_UNAVAILABLE while the store is down', async () => {
    const tm = await cluster.connect({ requestTimeout: '300ms' })
    const resume = bucket.stop()
    await expect(tm.admin.archive.list().finally(resume)).rejects.toMatchObject({ code: 'ARCHIVE_UNAVAILABLE' })
  })

  it.runIf(isSecured)('hides other topics and the store from a user who may not describe the cluster', async () => {
    await archived(cluster, 'visible', 1)
    const { token } = await cluster.createUser('tenant', [{ operation: 'all', topic: 'visible' }])
    const tenant = await cluster.connect({ auth: { token } })
    const resume = bucket.stop()
    await produce(tenant, 'visible', ['waits'])
    const errorFor = async (tm: Tidemark) => (await partitionsOf(tm, 'visible'))[0]?.progress?.error?.message
    await expect.poll(() => errorFor(cluster.tm), FAST).toBe('the test has stopped the store')
    expect(await errorFor(tenant)).toBe('the object store is unreachable or failing')
    expect(await tenant.admin.archive.status()).toMatchObject({
      enabled: true,
      url: undefined,
      topics: [{ name: 'visible' }],
      nodeErrors: [],
    })
    resume()
    await expect(tenant.admin.archive.verify()).rejects.toMatchObject({ code: 'CLUSTER_AUTHORIZATION_FAILED' })
  })

  it.runIf(isSecured)('reports a node that is down as a node error', async () => {
    const node = cluster.nodes[2] as TestNode
    const errors = async () => (await cluster.tm.admin.archive.status()).nodeErrors.map(({ nodeId, error }) => `${nodeId} ${error.code}`)
    await node.discard()
    expect(await errors()).toContain(`${node.nodeId} UNAVAILABLE`)
  })
})

it('restores a cluster with progress, and audits the restore', async () => {
  const bucket = new Bucket()
  const lost = await OPEN_NODE.deploy(bucket.options())
  await archived(lost, 'orders', 2)
  await lost.tm.admin.quotas.set({ user: 'bob' }, { produce: '1MiB' })
  const status = () => lost.tm.admin.archive.status()
  await expect.poll(status, FAST).toMatchObject({ point: { pending: false } })
  const { clusterId } = await status()
  const cluster = await OPEN_NODE.deploy(bucket.options({}, { settings: { audit: 'on' } }))
  const onProgress = vi.fn<(progress: object) => void>()
  expect(await cluster.tm.admin.archive.restoreCluster({ onProgress })).toMatchObject({ clusterId, topics: [{ name: 'orders' }] })
  expect(onProgress).toHaveBeenLastCalledWith({ restoredTopics: 1, remainingTopics: 0 })
  expect(await contentOf(cluster.tm, 'orders')).toEqual(await contentOf(lost.tm, 'orders'))
  await expect.poll(() => restoresIn(cluster), FAST).toEqual(['User:ANONYMOUS topic orders', 'User:ANONYMOUS cluster '])
  await cluster.tm.admin.archive.createPoint()
  await expect.poll(() => restoresIn(cluster), FAST).toHaveLength(3)
})

it('reports that the archive is off', async () => {
  const cluster = await OPEN_NODE.deploy()
  const { archive } = cluster.tm.admin
  await cluster.createTopic('orders', { partitions: 1 })
  expect(await archive.status()).toMatchObject({ enabled: false, url: undefined, nodeErrors: [], topics: [{ name: 'orders' }] })
  for (const call of [
    () => archive.list(),
    () => archive.verify(),
    () => archive.createPoint(),
    () => archive.restoreTopic('orders'),
    () => archive.restoreCluster(),
  ])
    await expect(call()).rejects.toMatchObject({ code: 'ARCHIVE_MISCONFIGURED' })
  expect(await (await cluster.fetch('/metrics')).text()).not.toContain('tidemark_archive')
})

it('reports a node without archive.url as a node error', async () => {
  const { settings, start } = new Bucket().options()
  const nodes = await clusterOf(3, settings)
  const last = nodes[2] as TestNode
  last.settings = { ...last.settings, archive: { ...defaultNodeConfig().archive } }
  await Promise.all(nodes.map((node) => node.start(start)))
  await using tm = await connect(last.address)
  await expect
    .poll(async () => (await tm.admin.archive.status()).nodeErrors.find(({ nodeId }) => nodeId === last.nodeId)?.error, FAST)
    .toMatchObject({ code: 'ARCHIVE_MISCONFIGURED', message: expect.stringContaining('has no archive.url') })
})

describe('the store watchdog', () => {
  afterEach(() => void vi.useRealTimers())

  /** Runs an operation that never ends for `ms`. Returns its error, and whether it was aborted. */
  async function runFor(ms: number, get: () => Promise<unknown>): Promise<[unknown, boolean | undefined]> {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
    const stores = { relativeUrl: String, at: async () => ({ url: ARCHIVE_URL, get }) }
    const broker = { runtime: nodeRuntime(), config: { nodeId: 1 }, archive: { stores } } as unknown as Broker
    let signal: AbortSignal | undefined
    let error: unknown
    const operation = withStoreWatchdog((context) => new Promise(() => void (signal = context.signal)))
    operation({ signal: new AbortController().signal } as RequestContext, broker, {}).catch((caught: unknown) => (error = caught))
    await vi.advanceTimersByTimeAsync(ms)
    return [error, signal?.aborted]
  }

  it('fails an operation within 30 s if the store hangs', async () => {
    expect(await runFor(30_000, () => new Promise(() => {}))).toMatchObject([{ code: 'ARCHIVE_UNAVAILABLE' }, true])
  })

  it('lets an operation run while the store responds', async () => {
    expect(await runFor(600_000, async () => undefined)).toEqual([undefined, false])
  })
})
