/** The disk, health and dead-letter metrics. */
import { describe, expect, it } from 'vitest'
import type { TestNode } from '../cluster-support.ts'
import { type Deployment, OPEN_NODE, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { Receiver } from '../webhooks/push-support.ts'

const FAST = { interval: 50 }

/** The series of the given nodes, without the prefix `tidemark_`. */
async function scrape(
  cluster: Deployment,
  nodes: readonly TestNode[] = cluster.nodes,
  user = cluster.user,
): Promise<Record<string, number>> {
  const running = nodes.filter((node) => node.running !== undefined)
  const pages = running.map(async (node) => (await fetch(cluster.url('/metrics', node), { headers: { ...user?.headers } })).text())
  const series = (await Promise.all(pages)).join('').matchAll(/^tidemark_(\S+) (\S+)$/gm)
  return Object.fromEntries(series.map(([, name, value]) => [name, Number(value)]))
}

const total = (topic: string): string => `dead_letters_total{topic="${topic}",partition="0"}`
const newest = (topic: string): string => `dead_letter_last_timestamp_seconds{topic="${topic}",partition="0"}`

async function rejectOne({ tm }: Deployment, group: string): Promise<void> {
  for await (const job of tm.queue('orders', { group, start: 'earliest' }).receive({ max: 1 })) {
    await job.reject('invalid')
    break
  }
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  it('reports disk space, and the dead letters of queues, webhooks and consumer groups', async () => {
    const receiver = await Receiver.start()
    receiver.reply = (_, response) => void response.writeHead(500).end()
    const cluster = await deploy({ settings: { pushAllow: [receiver.address] } })
    const { tm } = cluster
    for (const topic of ['orders', 'not.a.dead']) await cluster.createTopic(topic, { partitions: 1 })
    await tm.admin.push.create('hooks', { topic: 'orders', url: receiver.url, attempts: 1 })
    const leader = await cluster.leaderOf('orders')
    const before = await scrape(cluster, [leader])
    const startedSeconds = Math.floor(Date.now() / 1000)
    // The record is old, but its dead letters are new.
    await tm.producer().send('orders', { value: 'x'.repeat(10_000), timestamp: Date.now() - 3_600_000 })
    const after = await scrape(cluster, [leader])
    expect(after['storage_used_bytes']).toBeGreaterThan(Number(before['storage_used_bytes']) + 10_000)
    expect(after['storage_free_bytes']).toBeGreaterThan(0)

    await rejectOne(cluster, 'mailers')
    await using consumer = tm.consumer('orders', { group: 'billing', start: 'earliest' })
    const running = consumer.run(() => Promise.reject(new Error('invalid')), { onFailure: 'dead-letter' })
    const topics = ['orders.mailers.dead', 'orders.hooks.dead', 'orders.billing.dead']
    await expect.poll(() => scrape(cluster), FAST).toMatchObject(Object.fromEntries(topics.map((topic) => [total(topic), 1])))
    await consumer.close()
    await running
    const series = await scrape(cluster)
    for (const topic of topics) expect(series[newest(topic)], topic).toBeGreaterThanOrEqual(startedSeconds)
    expect(series[total('not.a.dead')]).toBeUndefined()

    if (!isSecured) return
    const monitor = await cluster.createUser('monitor', [{ operation: 'describe', cluster: true }])
    expect(await scrape(cluster, cluster.nodes, monitor)).toMatchObject({ [total('orders.mailers.dead')]: 1 })
    await cluster.admin.admin.rules.add([{ user: 'monitor', operation: 'describe', topic: 'orders', denied: true }])
    await cluster.untilInSync()
    expect(Object.keys(await scrape(cluster, cluster.nodes, monitor)).join()).not.toContain('orders')
  })
})

it('keeps the dead-letter metrics across a failover, and reports the partitions that the failure affects', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true })
  await cluster.createTopic('orders', { partitions: 1 })
  await cluster.createTopic('orders.mailers.dead', { partitions: 1 })
  await cluster.createTopic('strict', { partitions: 1, configs: { 'min.insync.replicas': '3' } })
  await cluster.tm.admin.createTopic('single', { partitions: 3, replicas: 1 })
  await cluster.tm.producer().send('orders', { value: 'one' })
  await rejectOne(cluster, 'mailers')
  const [count, time] = [total('orders.mailers.dead'), newest('orders.mailers.dead')]
  await expect.poll(() => scrape(cluster), FAST).toMatchObject({ [count]: 1, cluster_offline_partitions: 0 })
  const before = await scrape(cluster)

  const stopped = await cluster.leaderOf('orders.mailers.dead')
  const offline = (await cluster.tm.admin.describeTopic('single')).partitions.filter(({ leader }) => leader === stopped.nodeId).length
  expect(offline).toBeGreaterThan(0)
  await stopped.stop()
  await expect.poll(() => scrape(cluster), FAST).toMatchObject({ [count]: 1, [time]: before[time], cluster_offline_partitions: offline })
  await expect
    .poll(async () => scrape(cluster, [await cluster.leaderOf('strict')]), FAST)
    .toMatchObject({ node_under_min_isr_partitions: 1, node_healthy: 0, 'node_problem{code="UNDER_REPLICATED"}': 1 })
})

it('reports the newest dead letters beyond limits.group_metrics, also after a restart', async () => {
  const cluster = await OPEN_NODE.deploy({ limits: { groupMetricsMax: 1 } })
  await cluster.createTopic('orders', { partitions: 1 })
  await cluster.tm.producer().send('orders', { value: 'one' })
  for (const group of ['a', 'b']) {
    await rejectOne(cluster, group)
    await expect.poll(() => scrape(cluster), FAST).toMatchObject({ [total(`orders.${group}.dead`)]: 1 })
  }
  await cluster.restart()
  await expect.poll(() => scrape(cluster), FAST).toMatchObject({ [total('orders.b.dead')]: 1, dead_letter_partitions_unnamed: 1 })
  expect((await scrape(cluster))[total('orders.a.dead')]).toBeUndefined()
})

it('reports expired jobs and their warning to a user who may describe only the cluster', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ settings: { retentionCheckMs: 100 } })
  const monitor = await cluster.createUser('monitor', [{ operation: 'describe', cluster: true }])
  const expired = 'queue_last_expired_timestamp_seconds{group="mailers",topic="orders",partition="0"}'
  await cluster.createTopic('orders', { partitions: 1 })
  await cluster.tm.producer().send('orders', { value: 'one' })
  await rejectOne(cluster, 'mailers')
  await expect.poll(() => scrape(cluster), FAST).toMatchObject({ [expired]: 0, [total('orders.mailers.dead')]: 1 })
  const startedSeconds = Math.floor(Date.now() / 1000)
  await cluster.tm.producer().send('orders', { value: 'two' })
  await cluster.tm.admin.deleteRecords('orders', 0, 2n)
  await expect
    .poll(() => scrape(cluster, cluster.nodes, monitor), FAST)
    .toMatchObject({
      [expired]: expect.toSatisfy((seconds: number) => seconds >= startedSeconds),
      'node_warning{code="QUEUE_JOBS_EXPIRED"}': 1,
    })
})
