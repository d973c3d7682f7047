/** Delayed records and schedules on three secured nodes, while a node is down, still loading, or behind with its metadata. */
import { beforeAll, expect, it, vi } from 'vitest'
import { parseId } from '../../../broker/schedules/delayed-id.ts'
import { SCHEDULED_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { numbers, type TestNode } from '../cluster-support.ts'
import { lagMetadata } from '../metadata-lag.ts'
import { type Deployment, SECURED_CLUSTER } from '../topologies.ts'
import { arrivals, deliveredValues, post, textsOf } from './schedule-support.ts'

let cluster: Deployment
beforeAll(async () => {
  cluster = await SECURED_CLUSTER.deploy({ shared: true, failover: true })
  return () => cluster.close()
})

const nodeOf = (id: number | undefined): TestNode => cluster.nodes.find(({ nodeId }) => nodeId === id) as TestNode

/**
 * Grows a topic to two partitions, and sends a request to a lagging node that sees the change only if it catches up with the controller.
 */
async function afterGrowth(topic: string, call: string, request: object): Promise<unknown> {
  await cluster.createTopic(topic, { partitions: 1 })
  await cluster.untilInSync()
  const controller = nodeOf((await cluster.admin.admin.describeCluster()).controllerId)
  const lagging = cluster.nodes.find((node) => node !== controller) as TestNode
  using lag = lagMetadata(lagging)
  await post(cluster, controller, 'Cluster/GrowTopics', { topics: [{ name: topic, partitions: 2 }] })
  lag.endOnCatchUp()
  return await post(cluster, lagging, call, request)
}

it('a delayed record for a partition that was just added is accepted', async () => {
  const records = [{ record: { value: btoa('x') }, partition: 1, delayMs: 1 }]
  expect(await afterGrowth('grown', 'Schedules/DelayRecords', { topic: 'grown', records })).toMatchObject({ status: 200 })
  expect(await arrivals(cluster.tm, 'grown', 1)).toMatchObject([{ partition: 1 }])
})

it('a schedule for a partition that was just added is accepted', async () => {
  const schedule = { name: 'wider', topic: 'wider', partition: 1, cron: '@yearly', record: { value: btoa('x') } }
  expect(await afterGrowth('wider', 'Schedules/CreateSchedule', { schedule })).toMatchObject({ status: 200 })
  await cluster.tm.admin.schedules.runNow('wider')
  expect(await arrivals(cluster.tm, 'wider', 1)).toMatchObject([{ partition: 1 }])
})

/**
 * Creates a topic with a single replica, and stops the node that has the replica. Delayed records for the topic then cannot be delivered.
 */
async function withoutLeader(topic: string): Promise<TestNode> {
  const { admin } = cluster.tm
  const node = cluster.nodes[2] as TestNode
  await admin.createTopic(topic, { partitions: 1, replicas: 1 })
  await admin.cluster.reassign(topic, 0, [node.nodeId])
  await expect.poll(async () => (await admin.describeTopic(topic)).partitions[0]?.replicas).toEqual([node.nodeId])
  await node.stop()
  return node
}

/** Moves the leadership of the shard that stores the delayed record `id` to another running node. */
async function changeLeader(id: string): Promise<void> {
  const { admin } = cluster.admin
  const shard = parseId(id).shard
  const leader = await cluster.leaderOf(SCHEDULED_TOPIC, shard)
  const next = cluster.nodes.find((node) => node !== leader && node.running !== undefined) as TestNode
  const replicas = [next, ...cluster.nodes.filter((node) => node !== next)].map(({ nodeId }) => nodeId)
  await admin.cluster.reassign(SCHEDULED_TOPIC, shard, replicas)
  await expect.poll(() => admin.cluster.electLeaders('all').then(() => cluster.leaderOf(SCHEDULED_TOPIC, shard))).toBe(next)
}

it('a new leader keeps cancellations, ids and the order, and does not cancel records whose delivery has begun', async () => {
  const { tm } = cluster
  const { delayed } = tm.admin
  const stopped = await withoutLeader('stalled')
  await tm.producer().send(
    'stalled',
    numbers(900).map((value, n) => ({ key: `k${n % 3}`, value, delay: 1 })),
  )
  const deliveringCount = async (): Promise<number> => (await delayed.cancel('stalled', { all: true, dryRun: true })).delivering
  await expect.poll(deliveringCount).toBeGreaterThan(0)
  const delivering = await deliveringCount()
  await delayed.cancel('stalled', { key: 'k2' })
  const listed = await Array.fromAsync(delayed.list('stalled'))
  expect(textsOf(listed)).toEqual(numbers(900).filter((_, n) => n < delivering || n % 3 !== 2))

  await changeLeader(listed[0]?.id ?? '')
  const ids = listed.map(({ id }) => id)
  expect((await Array.fromAsync(delayed.list('stalled'))).map(({ id }) => id)).toEqual(ids)
  await expect.poll(() => delayed.count('stalled')).toMatchObject({ waiting: 0, due: ids.length })
  expect(await delayed.cancel('stalled', { ids: ids.slice(0, -10) })).toMatchObject({ cancelled: ids.length - 10 - delivering, delivering })

  await cluster.start(stopped)
  expect(await deliveredValues(tm, 'stalled')).toEqual([...numbers(delivering), ...textsOf(listed.slice(-10))])
})

/** The highest `tidemark_delayed_overdue_seconds` of all nodes. */
async function overdueSeconds(): Promise<number> {
  const headers = { ...cluster.user?.headers }
  const pages = await Promise.all(cluster.nodes.map(async (node) => (await fetch(cluster.url('/metrics', node), { headers })).text()))
  return Math.max(...pages.map((page) => Number(/^tidemark_delayed_overdue_seconds (\S+)$/m.exec(page)?.[1])))
}

it('a record that its topic rejects when it is due stays listed, does not block others, and can be cancelled', async () => {
  const { tm } = cluster
  const stopped = await withoutLeader('strict')
  const values = ['x'.repeat(5000), 'small']
  await tm.producer().send(
    'strict',
    values.map((value) => ({ key: 'k', value, delay: 1 })),
  )
  await tm.admin.alterConfigs('strict', { set: { 'max.message.bytes': '2KiB' } })
  await cluster.start(stopped)
  await expect.poll(async () => textsOf(await Array.fromAsync(tm.admin.delayed.list('strict')))).toEqual([values[0]])
  await expect.poll(overdueSeconds).toBeGreaterThan(0)
  // Poll, because the node keeps retrying the delivery, and a record cannot be cancelled during an attempt.
  // The restarted node also takes back the leadership of its shards. A cancellation that is retried because of that reports a lower bound.
  const isCancelled = async (): Promise<boolean> => {
    const { cancelled, delivering, lowerBound } = await tm.admin.delayed.cancel('strict', { all: true })
    return delivering === 0 && (cancelled === 1 || lowerBound)
  }
  await expect.poll(isCancelled).toBe(true)
  expect(await Array.fromAsync(tm.admin.delayed.list('strict'))).toEqual([])
  await expect.poll(overdueSeconds).toBe(0)
  expect(await deliveredValues(tm, 'strict')).toEqual(['small'])
})

it('while a node restarts and shards are loaded, counts and listings are complete or fail with a retriable error', async () => {
  const { tm, nodes } = cluster
  await cluster.createTopic('loading', { partitions: 1 })
  await tm.producer().send(
    'loading',
    numbers(2000).map((value) => ({ value, delay: '1h' })),
  )
  for (const name of numbers(12)) await tm.admin.schedules.create(name, { cron: '@yearly', to: 'loading', value: 'x' })
  const calls = [
    ['Schedules/CountDelayedRecords', { topic: 'loading' }],
    ['Schedules/ListDelayedRecords', { topic: 'loading', limit: 3 }],
    ['Schedules/CancelDelayedRecords', { topic: 'loading', all: true, dryRun: true }],
    ['Schedules/ListSchedules', {}],
  ] as const
  const complete = await Promise.all(calls.map(([call, request]) => post(cluster, cluster.entry, call, request)))
  expect(complete[0]).toMatchObject({ status: 200, body: { topics: [{ topic: 'loading', waiting: '2000' }] } })
  const firstResult = (node: TestNode, call: string, request: object): Promise<unknown> => {
    const attempt = async (): Promise<unknown> => {
      const response = await post(cluster, node, call, request)
      if (response.status === 503 || response.status === 504) throw new Error(JSON.stringify(response))
      return response
    }
    return vi.waitFor(attempt, { interval: 10, timeout: 50_000 })
  }
  const expectCompleteDuring = async (change: Promise<unknown>, asked: readonly TestNode[]): Promise<void> => {
    const state = { isDone: false }
    const done = change.finally(() => (state.isDone = true))
    while (!state.isDone)
      for (const node of asked)
        expect(await Promise.all(calls.map(([call, request]) => firstResult(node, call, request)))).toEqual(complete)
    await done
  }
  const [first] = await Array.fromAsync(tm.admin.delayed.list('loading', { limit: 1 }))
  await expectCompleteDuring(changeLeader(first?.id ?? ''), nodes)
  const restarted = await cluster.leaderOf(SCHEDULED_TOPIC, parseId(first?.id ?? '').shard)
  await expectCompleteDuring(
    restarted.stop(),
    nodes.filter((node) => node !== restarted),
  )
  await expectCompleteDuring(cluster.start(restarted), [restarted])
})
