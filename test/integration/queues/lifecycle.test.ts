/** A queue over its lifetime: retention, topic growth, crashes, limits, resets, deletion and restarts. */
import { beforeAll, describe, expect, it, vi } from 'vitest'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import { QueueCoordinator } from '../../../broker/queues/coordinator/coordinator.ts'
import { PartitionQueue } from '../../../broker/queues/leader/partition-queue.ts'
import type { QueueDescription, QueueName, WorkOptions } from '../../../client/index.ts'
import { targetOf } from '../grpc-support.ts'
import { fromAllNodes, queueSettings, times } from '../jobs/job-support.ts'
import { type Deployment, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { StreamWorker } from './worker-support.ts'
import { NEVER_MS } from '../../support/timeouts.ts'

const SETTINGS = { retentionCheckMs: 100, queues: { ...defaultNodeConfig().queues, unfinished: 40, statePartitions: 2 } }
const EXPIRING = { 'retention.ms': '1ms', 'retention.hold.unfinished': 'false' }
const POLL = { interval: 50, timeout: 30_000 }

function helpers(deployment: () => Deployment) {
  const send = (topic: string, keys: readonly string[], partition = 0) =>
    deployment()
      .tm.producer()
      .send(
        topic,
        keys.map((key) => ({ key, value: key, partition })),
      )
  return {
    send,
    /** Creates a topic and a queue whose group has the same name, and then sends one job per key. */
    async create(name: string, keys: readonly string[], configs: Record<string, string> = {}): Promise<QueueName> {
      const queue = { topic: name, group: name }
      await deployment().createTopic(name, { partitions: 1, configs })
      await deployment().tm.admin.queues.reset(queue, 'earliest')
      if (keys.length > 0) await send(name, keys)
      return queue
    },
    stats: async (queue: QueueName): Promise<QueueDescription | undefined> => (await deployment().tm.admin.queues.describe(queue))[0],
    /** Processes jobs until `count` of them have succeeded, and resolves with their keys. Jobs whose key starts with `blocked` fail. */
    async take({ topic, group }: QueueName, count: number, options: WorkOptions = {}, start?: 'latest'): Promise<string[]> {
      const stop = new AbortController()
      const keys: string[] = []
      const handler = ({ key }: { key: Buffer | null }): void => {
        if (String(key).startsWith('blocked')) throw new Error('blocked')
        if (keys.push(String(key)) === count) stop.abort()
      }
      await deployment()
        .tm.queue(topic, { group, ...(start && { start }) })
        .work(handler, { retry: { backoff: '1h' }, signal: stop.signal, ...options })
      return keys
    },
  }
}

const codesOf = (queue: QueueDescription | undefined): string[] => queue?.warnings.map(({ code }) => code) ?? []

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  const { send, create, stats, take } = helpers(() => cluster)
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: SETTINGS })
    return () => cluster.close()
  })

  /** Concatenates the responses of all nodes. */
  async function texts(path: string, headers = cluster.user?.headers): Promise<string> {
    const responses = await Promise.all(cluster.nodes.map((node) => fetch(cluster.url(path, node), { headers: { ...headers } })))
    return (await Promise.all(responses.map((response) => response.text()))).join('\n')
  }

  const startOf = async (topic: string): Promise<unknown> => (await cluster.tm.admin.offsets(topic))[0]?.earliest

  it('warns before retention deletes jobs, and counts them afterwards', async () => {
    // Each record fills one segment of 64 KiB. The fourth brings the log to 75 % of its retention limit, but nothing is deleted yet.
    const queue = await create('expiring', [], { 'segment.bytes': '64KiB', 'retention.bytes': '200KiB' })
    const producer = cluster.tm.producer({ compression: 'none' })
    for (let count = 0; count < 4; count++) await producer.send(queue.topic, { value: Buffer.alloc(60 * 1024) })
    await expect.poll(async () => codesOf(await stats(queue)), POLL).toEqual(['QUEUE_RETENTION_RISK'])
    expect(await stats(queue)).toMatchObject({ ready: 4, expired: 0 })
    await expect.poll(() => texts('/healthz'), POLL).toContain('retention will soon delete unfinished jobs of group expiring in expiring-0')
    if (isSecured) {
      const { headers } = await cluster.createUser('monitor', [{ operation: 'describe', cluster: true }])
      expect(await texts('/healthz', headers)).not.toContain('expiring')
    }
    await cluster.tm.admin.alterConfigs(queue.topic, { set: EXPIRING })
    await expect.poll(() => stats(queue), POLL).toMatchObject({ ready: 0, expired: 4, warnings: [{ code: 'QUEUE_JOBS_EXPIRED' }] })
    expect(await texts('/metrics')).toContain('tidemark_queue_expired_total{group="expiring",topic="expiring",partition="0"} 4')
  })

  it('shows and counts the jobs of partitions that no worker has reached', async () => {
    const queue = { topic: 'unreached', group: 'unreached' }
    await cluster.createTopic(queue.topic, { partitions: 2 })
    await Promise.all([send(queue.topic, ['a', 'b'], 0), send(queue.topic, ['c'], 1)])
    const worker = new StreamWorker(targetOf(cluster, await cluster.leaderOf(queue.topic, 1)), 'w')
    expect((await worker.ask({ ...queue, partition: 1, maxJobs: 1, maxWaitMs: 30_000 })).jobs).toHaveLength(1)
    worker.close()
    expect(await cluster.tm.admin.queues.describe(queue)).toMatchObject([{ ready: 2 }, { leased: 1 }])
    const series = async (): Promise<unknown> => (await texts('/metrics')).match(/^tidemark_queue_ready\{group="unreached".*/gm)?.sort()
    await expect.poll(series, POLL).toEqual([expect.stringMatching(/"0"} 2$/), expect.stringMatching(/"1"} 0$/)])
    await cluster.tm.admin.alterConfigs(queue.topic, { set: EXPIRING })
    await expect.poll(() => stats(queue), POLL).toMatchObject({ partition: 0, ready: 0, expired: 2 })
  })

  it('retention.hold.unfinished keeps jobs until every queue of the topic has finished them', async () => {
    const hold = { 'retention.ms': '1ms', 'retention.hold.unfinished': 'true' }
    await cluster.createTopic('held', { partitions: 1, configs: hold })
    await send('held', ['a', 'b'])
    // Waits until retention has run, by watching it empty the topic `witness`, which has no queue.
    const retentionHasRun = async (): Promise<void> => {
      for (let count = 0; count < 2; count++) {
        const { offset } = await cluster.tm.producer().send('witness', { value: 'x' })
        await expect.poll(() => startOf('witness'), POLL).toBe(offset + 1n)
      }
    }
    await cluster.createTopic('witness', { partitions: 1, configs: { 'retention.ms': '1ms' } })
    await retentionHasRun()
    await cluster.tm.admin.queues.reset({ topic: 'held', group: 'slow' }, 'earliest')
    expect(await take({ topic: 'held', group: 'quick' }, 2)).toEqual(['a', 'b'])
    await retentionHasRun()
    expect(await startOf('held')).toBe(0n)
    expect(await take({ topic: 'held', group: 'slow' }, 2)).toEqual(['a', 'b'])
    await expect.poll(() => startOf('held'), POLL).toBe(2n)
    expect(await stats({ topic: 'held', group: 'slow' })).toMatchObject({ completed: 2, expired: 0, warnings: [] })
  })

  it("start: 'latest' skips what was written before the group began, and nothing in a partition added later", async () => {
    const queue = { topic: 'growing', group: 'growing' }
    await cluster.createTopic(queue.topic, { partitions: 2 })
    await Promise.all([send(queue.topic, ['old'], 0), send(queue.topic, ['old'], 1)])
    const first = take(queue, 1, {}, 'latest')
    await expect.poll(() => cluster.tm.admin.queues.describe(queue), POLL).toMatchObject([{ ready: 0 }, { ready: 0 }])
    await send(queue.topic, ['first'], 1)
    expect(await first).toEqual(['first'])
    await cluster.tm.admin.growTopic(queue.topic, 3)
    await send(queue.topic, ['a', 'b'], 2)
    expect((await cluster.tm.admin.queues.describe(queue))[2]).toMatchObject({ partition: 2, ready: 2 })
    expect(await take(queue, 2, {}, 'latest')).toEqual(['a', 'b'])
  })

  it('jobs whose worker crashed are not dead-lettered, and run one at a time before their last attempt', async () => {
    const queue = await create('crashing', ['a', 'b', 'c'])
    const crashed = new StreamWorker(targetOf(cluster, await cluster.leaderOf(queue.topic)), 'crashed')
    expect((await crashed.ask({ ...queue, maxJobs: 3, leaseMs: 1000, attemptsMax: 1 })).jobs).toHaveLength(3)
    crashed.close()
    const stop = new AbortController()
    const leasedCounts: unknown[] = []
    const handler = async (): Promise<void> => {
      if (leasedCounts.push((await stats(queue))?.leased) === 3) stop.abort()
    }
    await cluster.tm.queue(queue.topic, { group: queue.group }).work(handler, { concurrency: 8, signal: stop.signal })
    expect(leasedCounts).toEqual([1, 1, 1])
    expect(await stats(queue)).toMatchObject({ completed: 3, deadLettered: 0 })
  })

  it('a blocked key with more jobs than queues.unfinished holds up no other key', async () => {
    const queue = await create('hot', [...Array.from({ length: 3000 }, () => 'blocked'), 'other'])
    expect(await take(queue, 1, { ordering: 'key', concurrency: 2 })).toEqual(['other'])
    expect(await stats(queue)).toMatchObject({ ready: 2999, delayed: 1, completed: 1, failed: 1, warnings: [] })
    expect(await cluster.tm.admin.queues.purge(queue)).toBe(3000)
  })

  it('shows in stats and health when queues.unfinished is reached', async () => {
    const queue = await create('full', [...Array.from({ length: 40 }, (_, at) => `blocked-${at}`), 'other'])
    const taken = take(queue, 1, { concurrency: 10 })
    await expect.poll(() => stats(queue), POLL).toMatchObject({ ready: 1, delayed: 40, warnings: [{ code: 'QUEUE_LIMIT_REACHED' }] })
    expect(await texts('/healthz')).toContain('group full in full-0 has reached queues.unfinished (40)')
    await cluster.tm.admin.queues.reset(queue, { offset: 40 })
    expect(await taken).toEqual(['other'])
  })

  it('warns workers that disagree on ordering', async () => {
    const queue = await create('mixed', ['a'])
    const warnings: string[] = []
    const onWarning = (message: string): void => void warnings.push(message)
    await take(queue, 1, { ordering: 'key', onWarning })
    expect(warnings).toEqual([])
    await send(queue.topic, ['b', 'c'])
    await take(queue, 2, { onWarning })
    expect(warnings).toEqual([expect.stringContaining('the workers of group mixed in mixed-0 disagree on ordering')])
    expect(codesOf(await stats(queue))).toEqual(['QUEUE_ORDERING_MISMATCH'])
  })

  it('a reset restarts a queue, also for a worker that is waiting, and is refused while a job is leased', async () => {
    const queue = await create('replayed', ['a', 'b', 'c'])
    const { queues } = cluster.tm.admin
    const taken = take(queue, 5)
    await expect.poll(() => stats(queue), POLL).toMatchObject({ completed: 3 })
    expect(await queues.reset(queue, { at: 0 }, { dryRun: true })).toEqual([{ partition: 0, offset: 0n }])
    await expect(queues.reset(queue, { offset: 4 })).rejects.toMatchObject({ code: 'OFFSET_OUT_OF_RANGE' })
    await expect(queues.reset(queue, 'latest', { partitions: [1] })).rejects.toMatchObject({ code: 'UNKNOWN_PARTITION' })
    await queues.reset(queue, { offset: 1 })
    expect(await taken).toEqual(['a', 'b', 'c', 'b', 'c'])
    await queues.reset(queue, 'earliest')
    for await (const job of cluster.tm.queue(queue.topic, { group: queue.group }).receive()) {
      await expect(queues.reset(queue, 'latest')).rejects.toMatchObject({ code: 'NON_EMPTY_GROUP' })
      await job.ack()
      break
    }
  })

  it('a reset to the positions of a dry run keeps the jobs that were added since', async () => {
    const queue = { topic: 'planned', group: 'planned' }
    const { queues } = cluster.tm.admin
    await cluster.createTopic(queue.topic, { partitions: 2 })
    await Promise.all([send(queue.topic, ['a', 'b'], 0), send(queue.topic, ['c'], 1)])
    const positions = await queues.reset(queue, 'latest', { dryRun: true })
    await send(queue.topic, ['d'], 1)
    await expect(queues.reset(queue, { positions }, { partitions: [0] })).rejects.toMatchObject({ code: 'INVALID_REQUEST' })
    await expect(queues.reset(queue, { positions: [{ offset: 0 }] } as never)).rejects.toMatchObject({ code: 'USAGE' })
    expect(await queues.reset(queue, { positions: [] })).toEqual([])
    expect(await queues.reset(queue, { positions })).toEqual(positions)
    expect(await queues.describe(queue)).toMatchObject([{ ready: 0 }, { ready: 1 }])
  })

  it('a queue can be deleted once it has no workers, and its group then starts over', async () => {
    const queue = await create('deleted', ['a'])
    const { queues } = cluster.tm.admin
    const worker = new StreamWorker(targetOf(cluster, await cluster.leaderOf(queue.topic)), 'waiting')
    await take(queue, 1)
    worker.ask({ ...queue, maxJobs: 1, maxWaitMs: NEVER_MS }).catch(() => {})
    // The requests of a stream arrive in order, so when this one returns, the long poll above has reached the node.
    await worker.ask(queue)
    await expect(queues.delete(queue)).rejects.toMatchObject({ code: 'NON_EMPTY_GROUP' })
    worker.close()
    await expect.poll(() => queues.delete(queue).then(() => 'deleted', String), POLL).toBe('deleted')
    expect(await queues.describe(queue)).toEqual([])
    await expect(queues.delete(queue)).rejects.toMatchObject({ code: 'GROUP_ID_NOT_FOUND' })
    expect(await take(queue, 1)).toEqual(['a'])
  })
})

it('a listing is never incomplete while a coordinator fails over or loads, and totals survive both', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true, settings: SETTINGS })
  const { create, take } = helpers(() => cluster)
  const names = ['q1', 'q2', 'q3', 'q4']
  for (const name of names) await take(await create(name, ['blocked', 'a']), 1)
  const expectAll = async (): Promise<void> => {
    const queues = await cluster.tm.admin.queues.describe()
    expect(queues).toMatchObject(names.map((group) => ({ group, completed: 1, delayed: 1 })))
  }
  const leaders = (await cluster.admin.admin.describeTopic('__queue_state')).partitions.map(({ leader }) => leader)
  const coordinator = cluster.nodes.find((node) => node !== cluster.entry && leaders.includes(node.nodeId)) ?? cluster.entry
  const whileWatching = async (change: Promise<void>): Promise<void> => {
    const changed = change.then(() => true)
    do await expectAll()
    while (!(await Promise.race([changed, Promise.resolve(false)])))
    await expectAll()
  }
  await whileWatching(coordinator.stop())
  await whileWatching(cluster.start(coordinator))
})

it('a scrape asks other coordinators only about queues that may have unstarted partitions', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ settings: queueSettings({ statePartitions: 3 }) })
  const { admin } = cluster.tm
  await helpers(() => cluster).create('single', [])
  const { topicId } = await admin.createTopic('growing', { partitions: 4 })
  await admin.queues.reset({ topic: 'growing', group: 'g' }, 'earliest')
  const seriesCount = async () => (await fromAllNodes(cluster, '/metrics')).match(/^tidemark_queue_ready\{group="g"/gm)?.length
  using list = vi.spyOn(QueueCoordinator.prototype, 'list')
  // A node lists its own queues without an argument.
  const askedAbout = async () => {
    list.mockClear()
    await seriesCount()
    return new Set(list.mock.calls.flatMap(([filter]) => (filter === undefined ? [] : (filter.topicIds ?? 'all'))))
  }
  await expect.poll(seriesCount, POLL).toBe(4)
  await expect.poll(askedAbout, POLL).toEqual(new Set())
  await admin.growTopic('growing', 6)
  await expect.poll(seriesCount, POLL).toBe(6)
  await expect.poll(askedAbout, POLL).toEqual(new Set([topicId]))
})

it('one job does not send the polls of all idle workers to the coordinator, and many jobs reach them all', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ settings: queueSettings({ statePartitions: 1 }) })
  const { create, send } = helpers(() => cluster)
  const queue = await create('idle', [])
  const target = targetOf(cluster, await cluster.leaderOf(queue.topic))
  using submit = vi.spyOn(PartitionQueue.prototype, 'submit')
  using decide = vi.spyOn(QueueCoordinator.prototype, 'decide')
  const workers = times(40, (at) => new StreamWorker(target, `w${at}`))
  const polls = workers.map((worker) => worker.ask({ ...queue, partition: 0, maxJobs: 1, maxWaitMs: 60_000 }))
  await expect.poll(() => submit.mock.calls.length, POLL).toBe(40)
  await send(queue.topic, ['first'])
  await Promise.race(polls)
  expect(decide.mock.lastCall?.[2].calls.length).toBeLessThan(20)
  await send(queue.topic, times(39, String))
  expect((await Promise.all(polls)).map(({ jobs }) => jobs.length)).toEqual(times(40, () => 1))
  for (const worker of workers) worker.close()
})
