/** Uses every feature that stores data, and reads back what the cluster has acknowledged. */
import { globSync } from 'node:fs'
import type { Tidemark } from '../../client/index.ts'
import { ENTRIES_PER_FILE } from '../../log/transactions/aborted-index.ts'
import { SCHEDULED_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { sleep } from '../../protocol/retry.ts'
import type { Timers } from '../../runtime/runtime.ts'
import { COMPACTED, TIERED } from '../sim/archive-workload.ts'
import type { SimClient, SimCluster } from '../sim/cluster.ts'
import { must } from '../sim/oracles.ts'

// Preload the modules that are imported lazily, because loading one during a run takes real time.
const ROOT = new URL('../../', import.meta.url)
const LAZY = ['broker/{archive,groups,monitoring,queues,routes,schedules,webhooks,transport/grpc}/**/*.ts', 'protocol/gen/**/*.ts']
for (const path of globSync(LAZY, { cwd: ROOT })) await import(new URL(path, ROOT).href)

const QUEUE = { topic: 'jobs', group: 'workers' }
/** A transaction that fits its buffer writes nothing if it aborts, and may need no marker if it commits. */
const UNBUFFERED = { bufferBytes: 1 }
/** The topics of `replaced-records.ts`. */
export const RECREATED = 'recreated'
export const TRUNCATED = 'truncated'
const TOPICS = { orders: { 'index.interval.bytes': '512' }, latest: COMPACTED, tiered: TIERED, jobs: {}, [RECREATED]: {}, [TRUNCATED]: {} }

/** The value of the record that is sent to `orders` during the recovery. */
export const PROBE = 'probe'

export async function createFeatures({ tm, process }: SimClient, replicas: number, webhookUrl: string): Promise<void> {
  const { admin } = tm
  for (const [topic, configs] of Object.entries(TOPICS)) await admin.createTopic(topic, { partitions: 1, replicas, configs })
  await admin.createTopic(SCHEDULED_TOPIC, { partitions: 1, replicas })
  await admin.routes.create('copier', { from: 'jobs', to: 'tiered' })
  await admin.schedules.create('yearly', { cron: '0 0 1 1 *', to: 'orders', value: 'scheduled' })
  await admin.rules.add([{ user: 'app', operation: 'all', topic: 'orders' }])
  // No record matches the filter, so the webhook sends no requests.
  await admin.push.create('hook', { topic: 'jobs', url: webhookUrl, filter: ['key=none'] })
  await admin.push.pause('hook')
  await tm.producer().send('orders', { value: 'delayed', delay: '30d' })
  await admin.alterConfigs('orders', { set: { 'segment.ms': '300ms' } })
  for (const round of [0, 1, 2]) {
    await writeRound(tm, process.timers, round)
    if (round === 2) await admin.alterConfigs('orders', { set: { 'segment.ms': '7d' } })
    await sleep(1000, process.timers)
  }
  await admin.deleteRecords('orders', 0, 1n)
}

/** Aborts enough transactions to fill a file of the aborted index. */
export async function fillAbortedIndex(tm: Tidemark, timers: Timers): Promise<void> {
  const concurrency = 32
  for (let count = 0; count <= ENTRIES_PER_FILE; count += concurrency)
    await Promise.all(Array.from({ length: concurrency }, () => abort(tm, timers)))
}

/** Changes every topic and the metadata. Rounds are numbered consecutively. */
export async function writeRound(tm: Tidemark, timers: Timers, round: number): Promise<void> {
  const producer = tm.producer()
  const orders = async (): Promise<void> => {
    for (const part of ['a', 'b']) await producer.send('orders', { value: `${round}${part}`.padEnd(520, '.') })
    await abort(tm, timers)
    await tm.transaction((tx) => tx.send('orders', { value: `${round} committed` }), UNBUFFERED)
    await tm.admin.groups.resetOffsets('readers', { offsets: [{ topic: 'orders', partition: 0, offset: BigInt(round + 1) }] })
  }
  const jobs = async (): Promise<void> => {
    await producer.send('jobs', [{ value: 'postponed' }, { value: 'done' }])
    for await (const job of tm.queue(QUEUE.topic, { group: QUEUE.group, results: 'string' }).receive()) {
      if (String(job.value) === 'done') return job.ack(`result ${round}`)
      await job.retry({ after: '1h' })
    }
  }
  await Promise.all([
    orders(),
    jobs(),
    producer.send(
      'latest',
      ['shared', `key ${round}`].map((key) => ({ key, value: `${round}` })),
    ),
    tm.admin.schedules.create(`round-${round}`, { cron: '0 0 1 1 *', to: 'orders', value: 'scheduled' }),
    tm.admin.quotas.set({ clientId: `round-${round}` }, { consume: '1MiB' }),
  ])
}

async function abort(tm: Tidemark, timers: Timers): Promise<void> {
  const reason = new Error('aborted on purpose')
  const outcome = await tm
    .transaction(async (tx) => {
      await tx.send('orders', { value: 'aborted' })
      // An abort cancels a write that has not been sent yet.
      await sleep(100, timers)
      throw reason
    }, UNBUFFERED)
    .catch((error: unknown) => error)
  if (outcome !== reason) throw outcome
}

/** Everything that must survive, as lines of text. `roundCount` rounds have been written. */
export async function observe(cluster: SimCluster, tm: Tidemark, roundCount: number): Promise<string[]> {
  const { admin } = tm
  const queue = tm.queue(QUEUE.topic, { group: QUEUE.group, results: 'string' })
  const read = async (topic: string): Promise<string[]> => {
    const messages = await Array.fromAsync(tm.consumer(topic, { start: 'earliest', end: 'now' }))
    const live = topic === 'latest' ? [...new Map(messages.map((one) => [String(one.key), one])).values()] : messages
    return live.map(({ offset, value }) =>
      String(value) === PROBE ? PROBE : `${topic}@${offset} ${String(value).replace(/\.{518}$/, '')}`,
    )
  }
  const job = async (offset: number): Promise<string> => {
    const id = { topic: QUEUE.topic, partition: 0, offset: BigInt(offset) }
    const { state } = await queue.status(id)
    return `job ${offset} ${state} ${state === 'completed' ? await queue.result(id) : ''}`
  }
  const lines = await Promise.all([
    ...Object.keys(TOPICS).map(read),
    Promise.all([0, 1, 2 * roundCount - 2, 2 * roundCount - 1].map(job)),
    admin.queues.describe(QUEUE).then((all) => all.map(({ delayed, ready }) => `queue: ${delayed} delayed, ${ready} ready`)),
    admin.groups.offsets('readers').then((all) => all.map(({ offset }) => `committed offset ${offset}`)),
    admin.schedules.list().then((all) => all.map(({ name }) => `schedule ${name}`)),
    admin.quotas.list().then((all) => all.map((quota) => `quota ${JSON.stringify(quota)}`)),
    admin.rules.list().then((all) => all.map((rule) => `ACL ${JSON.stringify(rule)}`)),
  ])
  const { clusterId, topics, routes, pushes } = cluster.image
  const metadata = [...topics.values()].map(({ name, topicId, config }) => `topic ${name} ${topicId} ${config.segmentMs}`)
  return [...lines.flat(), ...metadata, `cluster ${clusterId}`, `routes and webhooks ${[...routes.keys(), ...pushes.keys()].join()}`].sort()
}

/** Checks that an observation of the undamaged cluster includes the last round, so that a comparison with it is not vacuous. */
export function checkObserved(lines: readonly string[], roundCount: number): void {
  const last = roundCount - 1
  for (const text of [`${last} committed`, `result ${last}`, `offset ${roundCount}`, `schedule round-${last}`, `"round-${last}"`])
    must(
      lines.some((line) => line.includes(text)),
      `the undamaged cluster lacks ${text}: ${lines.join('; ')}`,
    )
  must(lines.filter((line) => line.startsWith('tiered@')).length === 2 * roundCount, 'the route has not copied every job')
}
