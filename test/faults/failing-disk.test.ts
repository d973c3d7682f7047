/** Failing and slow disks under a running node, simulated by strace's fault injection. */
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import type { PartitionDescription, Tidemark } from '../../client/index.ts'
import { ClusterProcess } from '../support/cluster-process.ts'
import type { NodeProcess } from '../support/node-process.ts'
import { canTrace, inject } from './strace.ts'
import { healthOf, metricOf, sendUntil, showFigures, usePlace, valuesIn } from './support.ts'

const place = usePlace()

const NEEDS = 'needs strace, and the right to attach it'

async function partitionOf(tm: Tidemark): Promise<PartitionDescription> {
  return (await tm.admin.describeTopic('orders')).partitions[0] as PartitionDescription
}

async function single(): Promise<{ node: NodeProcess; tm: Tidemark }> {
  const node = await place.node(join(await place.directory(), 'data'))
  await node.start()
  const tm = await place.connect(node.address)
  await tm.admin.createTopic('orders', { partitions: 1 })
  return { node, tm }
}

async function threeNodes(settings: Readonly<Record<string, string>> = {}): Promise<{ cluster: ClusterProcess; tm: Tidemark }> {
  const cluster = await ClusterProcess.start(join(await place.directory(), 'cluster'), 3, settings)
  place.after(() => cluster.stop('SIGKILL'))
  const tm = await place.connect(cluster.addresses)
  await tm.admin.createTopic('orders', { partitions: 1, replicas: 3 })
  return { cluster, tm }
}

describe('E02 a failing disk', () => {
  it('takes the data directory offline at the first failed fsync: writes fail, health reports the cause, and a restart recovers all acknowledged records', async (context) => {
    if (!canTrace()) return context.skip(NEEDS)
    const { node, tm } = await single()
    const acknowledged = ['0', '1', '2']
    for (const value of acknowledged) await tm.producer().send('orders', { value })
    const trouble = await inject(node.pid, 'fdatasync:error=EIO')
    place.after(() => trouble.stop())
    await expect(tm.producer({ deliveryTimeout: '1s' }).send('orders', { value: 'lost' })).rejects.toMatchObject({
      code: expect.stringMatching(/STORAGE_FAILED|DELIVERY_TIMED_OUT/),
    })
    await trouble.stop()
    // The disk works again, but the node keeps its data directory offline until it restarts.
    await expect(tm.producer({ deliveryTimeout: '1s' }).send('orders', { value: 'refused' })).rejects.toThrow()
    if (node.isRunning) expect((await healthOf(node.address)).reasons.map(({ code }) => code)).toContain('STORAGE_FAILED')
    await node.stop('SIGKILL')
    await node.start()
    const values = await valuesIn(await place.connect(node.address), 'orders')
    expect(values.slice(0, 3)).toEqual(acknowledged)
    expect(values).not.toContain('refused')
  })

  it('on the leader causes a failover, and no acknowledged record is lost', async (context) => {
    if (!canTrace()) return context.skip(NEEDS)
    const { cluster, tm } = await threeNodes()
    const stop = new AbortController()
    const sending = sendUntil(stop.signal, tm, 'orders')
    const { leader } = await partitionOf(tm)
    const node = cluster.nodes[leader - 1]
    const sinceMs = performance.now()
    const trouble = await inject(node?.pid ?? -1, 'fdatasync:error=EIO')
    place.after(() => trouble.stop())
    await expect.poll(async () => (await partitionOf(tm)).leader, { timeout: 50_000 }).not.toBe(leader)
    const tookMs = performance.now() - sinceMs
    await trouble.stop()
    await tm.producer().send('orders', { value: 'after' })
    stop.abort()
    const acknowledged = await sending
    const values = new Set(await valuesIn(tm, 'orders'))
    expect(acknowledged.filter((value) => !values.has(value))).toEqual([])
    showFigures(context, `another one leads after ${(tookMs / 1000).toFixed(1)} s; ${acknowledged.length} records`)
  })
})

describe('E04 a slow disk', () => {
  it('removes a follower from the ISR once it exceeds the maximum lag, until the disk recovers', async (context) => {
    if (!canTrace()) return context.skip(NEEDS)
    const { cluster, tm } = await threeNodes({ TIDEMARK_REPLICA_LAG_MAX: '2s' })
    const stop = new AbortController()
    const sending = sendUntil(stop.signal, tm, 'orders')
    const { replicas, leader } = await partitionOf(tm)
    const { leaderId: controller } = await tm.admin.cluster.describeQuorum()
    const slow = replicas.find((id) => id !== leader && id !== controller) ?? -1
    const trouble = await inject(cluster.nodes[slow - 1]?.pid ?? -1, 'fdatasync:delay_exit=10000000')
    place.after(() => trouble.stop())
    await expect.poll(async () => (await partitionOf(tm)).isr, { timeout: 50_000 }).not.toContain(slow)
    // The other replicas keep accepting writes, and the leader's health check reports the problem.
    await tm.producer().send('orders', { value: 'meanwhile' })
    const health = await healthOf(cluster.addresses[(await partitionOf(tm)).leader - 1] ?? '')
    expect(health.reasons.map(({ code }) => code)).toContain('UNDER_REPLICATED')
    await trouble.stop()
    await expect.poll(async () => (await partitionOf(tm)).isr.length, { timeout: 50_000 }).toBe(3)
    stop.abort()
    const acknowledged = await sending
    const values = new Set(await valuesIn(tm, 'orders'))
    expect(acknowledged.filter((value) => !values.has(value))).toEqual([])
  })

  it('with 200 ms per fsync shares fsyncs among concurrent sends, and does not block reads', async (context) => {
    if (!canTrace()) return context.skip(NEEDS)
    const { node, tm } = await single()
    const producers = Array.from({ length: 300 }, () => tm.producer())
    // Initialize the producers first, so that their next sends are concurrent.
    await Promise.all(producers.map((producer) => producer.send('orders', { value: 'before' })))
    const trouble = await inject(node.pid, 'fdatasync:delay_exit=200000')
    place.after(() => trouble.stop())
    const syncs = (): Promise<number> => metricOf(node.address, 'tidemark_storage_syncs_total')
    const before = await syncs()
    const sends = Promise.all(producers.map((producer, n) => producer.send('orders', { value: `${n}` })))
    expect((await valuesIn(tm, 'orders')).slice(0, 1)).toEqual(['before'])
    await sends
    const shared = (await syncs()) - before
    expect(shared).toBeLessThan(100)
    expect(await valuesIn(tm, 'orders')).toHaveLength(600)
    showFigures(context, `300 sends, ${shared} syncs`)
  })
})
