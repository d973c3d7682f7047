/** Count limits: their warnings and metrics, how entries are freed, and what keeps working at a limit. */
import { readFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import { stateMemoryOf } from '../../../broker/limits/memory-limits.ts'
import type { HealthReason } from '../../../broker/telemetry/warnings.ts'
import { TransactionsService } from '../../../protocol/gen/tidemark/v1/transactions.ts'
import { CONSUMER_OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { nodeRuntime } from '../../../runtime/node.ts'
import type { TestNode } from '../cluster-support.ts'
import { send, untilRoute } from '../routes/route-support.ts'
import { type Deployment, OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { allowTransactions, CODE, RawProducer } from '../transactions/kafka-support.ts'
import { rawCall, RawTransaction, retried } from '../transactions/support.ts'
import { ALLOW_RECEIVERS, Receiver, subscribe } from '../webhooks/push-support.ts'

const DAY_MS = 86_400_000
const defaults = defaultNodeConfig()

/** One node coordinates all entries of a kind. */
const settings = {
  ...ALLOW_RECEIVERS,
  groups: { ...defaults.groups, offsetsPartitions: 1 },
  queues: { ...defaults.queues, statePartitions: 1, max: 1 },
  transactions: { ...defaults.transactions, statePartitions: 1 },
}

const get = (cluster: Deployment, path: string, node: TestNode) => fetch(cluster.url(path, node), { headers: { ...cluster.user?.headers } })

/** The values of `tidemark_limit_used` or `tidemark_limit_max`, by limit. */
async function metricOf(cluster: Deployment, name: 'used' | 'max', node = cluster.entry): Promise<Record<string, number>> {
  const text = await (await get(cluster, '/metrics', node)).text()
  const series = text.matchAll(new RegExp(`^tidemark_limit_${name}\\{limit="(.+)"\\} (\\d+)$`, 'gm'))
  return Object.fromEntries(series.map(([, limit = '', value]) => [limit, Number(value)]))
}

/** The first clause of each `LIMIT_NEAR` warning in the cluster. */
async function warningsOf(cluster: Deployment): Promise<unknown[]> {
  const read = async (node: TestNode) =>
    ((await (await get(cluster, '/healthz', node)).json()) as { warnings?: HealthReason[] }).warnings ?? []
  const warnings = (await Promise.all(cluster.nodes.map(read))).flat()
  return warnings.filter(({ code }) => code === 'LIMIT_NEAR').map(({ message }) => message.split(',')[0])
}

const createGroup = ({ tm }: Deployment, group: string) => tm.admin.groups.resetOffsets(group, 'latest', { topics: [{ topic: 'in' }] })

/** Creates a route from `in`, and waits for a copy from each partition. On three nodes, one of their leaders is not the coordinator. */
async function expectRouteToCopy(cluster: Deployment): Promise<void> {
  const { tm } = cluster
  await cluster.createTopic('out', { partitions: 1 })
  await tm.admin.routes.create('copy', { from: 'in', to: 'out' })
  await using producer = tm.producer()
  for (const partition of [0, 1]) await producer.send('in', { value: 'v', partition })
  await untilRoute(tm, 'copy', { state: 'running', copied: 2 })
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  it('warns at 70% of limits.transactions, reserves producers for the library, and exempts routes', async () => {
    const cluster = await deploy({ settings, limits: { transactionsMax: 10 } })
    await allowTransactions(cluster)
    await cluster.createTopic('in', { partitions: 2 })
    for (let count = 1; count <= 9; count++) {
      await RawProducer.start(cluster, `sink-${count}`, { timeoutMs: 3_600_000 })
      expect(await warningsOf(cluster)).toEqual(count < 7 ? [] : [`limits.transactions is ${count}0% used`])
    }
    expect(await new RawProducer(cluster, 'sink-10').init()).toBe(CODE.invalidRequest)
    await RawProducer.start(cluster, 'sink-1')
    await RawTransaction.begin(cluster)
    const initAsRoute = () => rawCall(cluster, TransactionsService.initTransactions, { timeoutMs: 0, forRoute: true })
    await expect(retried(initAsRoute)).rejects.toThrow('limits.transactions')
    await expectRouteToCopy(cluster)
  })

  it('keeps committed offsets at the group limits, exempts routes, and frees the entries of a deleted group', async () => {
    const cluster = await deploy({ settings, limits: { groupsMax: 2, groupOffsetsMax: 4 } })
    const { groups } = cluster.tm.admin
    await cluster.createTopic('in', { partitions: 2 })
    for (const group of ['a', 'b']) await createGroup(cluster, group)
    expect(await warningsOf(cluster)).toEqual(['limits.groups is 100% used', 'limits.group_offsets is 100% used'])
    await expect(createGroup(cluster, 'c')).rejects.toThrow('limits.groups')
    await expectRouteToCopy(cluster)
    for (const group of ['a', 'b']) {
      expect(await groups.offsets(group)).toHaveLength(2)
      await groups.delete(group)
    }
    await expect.poll(() => warningsOf(cluster)).toEqual([])
    await createGroup(cluster, 'c')
    await cluster.restart()
    const used = async () => metricOf(cluster, 'used', await cluster.leaderOf(CONSUMER_OFFSETS_TOPIC))
    await expect.poll(used).toMatchObject({ 'limits.groups': 2, 'limits.group_offsets': 4, routes: 1 })
    const { follower_partitions, access_entries } = await used()
    expect([follower_partitions !== 0, access_entries !== 0]).toEqual([isSecured, isSecured])
  })

  it('reports single-use groups before they reach the limit, and keeps other groups and topics working', async () => {
    const cluster = await deploy({ settings, limits: { groupsMax: 200 } })
    const { tm } = cluster
    await cluster.createTopic('in', { partitions: 1 })
    const create = (from: number, to: number) =>
      Promise.all(Array.from({ length: to - from }, (_, n) => createGroup(cluster, `g${from + n}`)))
    await createGroup(cluster, 'billing')
    await create(1, 140)
    expect(await warningsOf(cluster)).toEqual(['limits.groups is 70% used'])
    await create(140, 200)
    await expect(createGroup(cluster, 'late')).rejects.toThrow('limits.groups')
    await cluster.createTopic('other', { partitions: 1 })
    await tm.producer().send('other', { value: 'v' })
    await using member = tm.consumer('other', { group: 'billing', start: 'earliest' })
    void member.run(() => {})
    await expect.poll(() => tm.admin.groups.offsets('billing')).toContainEqual(expect.objectContaining({ topic: 'other', offset: 1n }))
  })

  it('exempts webhooks from queues.max', async () => {
    const cluster = await deploy({ settings })
    const { tm } = cluster
    await cluster.createTopic('in', { partitions: 1 })
    await tm.admin.queues.reset({ topic: 'in', group: 'a' }, 'earliest')
    expect(await warningsOf(cluster)).toEqual(['queues.max is 100% used'])
    await expect(tm.admin.queues.reset({ topic: 'in', group: 'b' }, 'earliest')).rejects.toThrow('queues.max')
    const receiver = await Receiver.start()
    await subscribe({ cluster, topic: 'in', name: 'hook' }, receiver.url, {}, { fromStart: true })
    await send(tm, 'in', 'v')
    await expect.poll(() => tm.admin.queues.describe({ topic: 'in', group: 'hook' })).toMatchObject([{ completed: 1 }])
  })

  it('evicts superseded ids, and keeps recent outcomes and those of a stopped job until they expire', async () => {
    const cluster = await deploy({ settings, limits: { transactionsMax: 5, transactionalIdExpiryMs: 3 * DAY_MS } })
    await allowTransactions(cluster)
    await cluster.createTopic('in', { partitions: 1 })
    const commitWith = async (id: string): Promise<RawProducer> => {
      const producer = await RawProducer.start(cluster, id)
      await producer.write('in', id)
      expect(await producer.end('commit')).toBe(CODE.none)
      return producer
    }
    const restartOnDay = (day: number) =>
      cluster.restart(() => {
        for (const node of cluster.nodes) Object.assign(node, { aheadMs: day * DAY_MS, intervalMaxMs: 500 })
      })
    const used = async () => (await metricOf(cluster, 'used', await cluster.leaderOf(TRANSACTION_STATE_TOPIC)))['limits.transactions']
    const [stopped, superseded] = [await commitWith('stopped-0-1'), await commitWith('sink-0-1')]
    await restartOnDay(2)
    const recent = [await commitWith('sink-0-2'), await commitWith('sink-0-3')]
    await expect.poll(used).toBe(3)
    expect(await superseded.end('commit')).toBe(CODE.invalidMapping)
    for (const kept of [stopped, ...recent]) expect(await kept.end('commit')).toBe(CODE.none)
    await restartOnDay(4)
    await expect.poll(used).toBe(2)
  })
})

it('exports the documented limits, which hold a week of single-use ids and groups without a warning', async () => {
  const { 'limits.state_memory': memoryBytes, ...max } = await metricOf(await OPEN_NODE.deploy(), 'max')
  expect(memoryBytes).toBe(stateMemoryOf(defaults, nodeRuntime()))
  const rows = readFileSync(new URL('../../../docs/reference/limits.md', import.meta.url), 'utf8').matchAll(/^\| `(\S+)` \| ([\d,]+) \|/gm)
  expect(max).toEqual(Object.fromEntries(rows.map(([, name = '', value = '']) => [name, Number(value.replaceAll(',', ''))])))
  expect(max['limits.transactions']).toBeGreaterThan((7 * 4 * 8640) / 0.7)
  expect(max['limits.groups']).toBeGreaterThan((7 * 24 * 60) / 0.7)
})

it('counts partitions, delayed records, schedules, group settings and members', async () => {
  const cluster = await OPEN_NODE.deploy({ settings })
  const { tm } = cluster
  await cluster.createTopic('in', { partitions: 3 })
  expect(await metricOf(cluster, 'used')).toMatchObject({ partitions: 3, delayed_records: 0, schedules: 0, group_settings: 0 })
  await tm.producer().send('in', { value: 'later', delay: '1h' })
  await tm.admin.schedules.create('yearly', { cron: '0 3 1 7 *', to: 'in', value: 'v' })
  await tm.admin.groups.pause('paused')
  await send(tm, 'in', 'now')
  for await (const _ of tm.consumer('in', { group: 'readers', start: 'earliest' })) {
    expect(await metricOf(cluster, 'used')).toMatchObject({
      delayed_records: 1,
      schedules: 1,
      group_settings: 1,
      'limits.group_members': 1,
    })
    break
  }
})
