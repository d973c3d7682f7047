/** What a node refuses at `limits.state_memory`, and what keeps working. `small-heap.test.ts` checks the estimates against a real heap. */
import { describe, expect, it } from 'vitest'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import { COUNT_LIMITS } from '../../../broker/monitoring/count-limits.ts'
import { QUEUE_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { streamOf } from '../../support/random.ts'
import { failureOf, fromAllNodes, newQueue, startFailingWorker, startWorker, textQueue, times, warningsOf } from '../jobs/job-support.ts'
import { type Deployment, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { GROWTHS, postJson, prepareHealthyQueue, type Target } from './growth.ts'

const BUDGET_BYTES = 1024 * 1024
const defaults = defaultNodeConfig()

/** Few shards leave most of the budget for the state. */
const OPTIONS = {
  limits: { stateMemoryBytes: BUDGET_BYTES },
  settings: {
    groups: { ...defaults.groups, offsetsPartitions: 1 },
    queues: { ...defaults.queues, statePartitions: 1 },
    transactions: { ...defaults.transactions, statePartitions: 1 },
  },
}

function targetOf(cluster: Deployment): Target {
  const post: Target['post'] = (path, body) => postJson(cluster.url(path), body, cluster.user?.headers)
  return { tm: cluster.tm, chance: streamOf(1, 'growth'), budgetBytes: BUDGET_BYTES, post }
}

it('every limit on stored state has a way to grow that state', () => {
  const covered = Object.values(GROWTHS).flatMap(({ limits }) => limits)
  // Connections are not stored, and the others have small, fixed limits in the cluster metadata.
  const exempt = ['limits.state_memory', 'limits.connections', 'group_settings', 'webhooks', 'routes']
  expect([...covered, ...exempt].sort()).toEqual(COUNT_LIMITS.map(({ name }) => name).sort())
})

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it.each(Object.entries(GROWTHS))('refuses more %s, warns, and keeps finishing jobs', async (_, growth) => {
    const cluster = await deploy(OPTIONS)
    if (cluster.isSecured) await cluster.admin.admin.rules.add([{ user: 'app', operation: 'all', subject: '*' }])
    await cluster.untilInSync()
    const work = await prepareHealthyQueue(cluster.tm)
    expect(await growth.grow(targetOf(cluster))).toContain('limits.state_memory')
    const warning = new RegExp(`limits.state_memory is \\d+% used[^"]*largest part is for ${growth.kind.replace('_', ' ')}`)
    expect(await fromAllNodes(cluster, '/healthz')).toMatch(warning)
    await work()
  })
})

it('a full queue stays full after a failover, and takes its waiting jobs when another queue frees memory', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ ...OPTIONS, failover: true })
  const { tm } = cluster
  await cluster.createTopic('later', { partitions: 1 })
  const later = textQueue(tm, 'later')
  const worker = startWorker(later, { concurrency: 100, retry: { backoff: '1h' } }, () => Promise.reject(new Error('down')))
  await later.add('first')
  await expect.poll(() => worker.started).toEqual(['first'])
  await GROWTHS['failing jobs']?.grow(targetOf(cluster))
  await Promise.all(times(300, (at) => later.add(String(at))))
  await expect.poll(() => warningsOf(tm, 'later')).toContain('limits.state_memory')

  const coordinator = await cluster.leaderOf(QUEUE_STATE_TOPIC)
  await coordinator.stop()
  await cluster.start(coordinator)
  await expect.poll(async () => (await cluster.leaderOf(QUEUE_STATE_TOPIC)).nodeId).toBe(coordinator.nodeId)
  expect(await tm.admin.queues.describe({ topic: 'mails' })).toSatisfy((queues: { delayed: number }[]) =>
    queues.every(({ delayed }) => delayed > 0),
  )

  await tm.admin.deleteTopic('mails')
  await expect.poll(() => new Set(worker.started).size).toBe(301)
  await expect.poll(() => warningsOf(tm, 'later')).toBe('[]')
})

it('a queue remembers only as many failed dependent jobs as fit, and can still resume them', async () => {
  const cluster = await SECURED_CLUSTER.deploy(OPTIONS)
  const [roots, leaves] = [await newQueue(cluster, 'roots'), await newQueue(cluster, 'leaves')]
  const worker = startFailingWorker(roots, ['root'])
  const root = await roots.add('root')
  await failureOf(roots.result(root))
  const ids = await Promise.all(times(400, (at) => leaves.add(`${at}`, { after: [root] })))
  startWorker(leaves, { concurrency: 100 })
  const reasons = await Promise.all(ids.map((id) => failureOf(leaves.result(id))))
  const remembered = ids.filter((_, at) => !reasons[at]?.includes('must be retried separately'))
  expect(remembered.length).toSatisfy((count: number) => count > 0 && count < ids.length)
  worker.failing.clear()
  await roots.retry(root)
  await Promise.all(remembered.map((id) => leaves.result(id)))
})
