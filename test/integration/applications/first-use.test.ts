/**
 * Many callers at once use each thing that a cluster creates or allocates lazily. The nodes are new and use real disks, because the callers
 * overlap only while a creation waits for an fsync.
 */
import { describe, expect, it } from 'vitest'
import { JOIN_GROUP } from '../../../broker/transport/kafka/schemas/groups.ts'
import { METADATA } from '../../../broker/transport/kafka/schemas/metadata.ts'
import { connect, Reject, type Tidemark } from '../../../client/index.ts'
import { Bucket, TIERED, untilArchived } from '../archive/archive-support.ts'
import { ADMIN } from '../auth/auth-support.ts'
import { clients, numbers, type TestNode, valuesIn } from '../cluster-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { allowTransactions, CODE, KEY_TYPE, RawProducer, untilFinal } from '../transactions/kafka-support.ts'
import { ALLOW_RECEIVERS, Receiver } from '../webhooks/push-support.ts'

const POLL = { interval: 50, timeout: 60_000 }

/** The nodes share one event loop with all callers, so their timeouts are long. */
const TIMEOUTS = { sessionTimeoutMs: 60_000, electionTimeoutMs: 5000, heartbeatIntervalMs: 1000, electionHeartbeatIntervalMs: 250 }

const OPTIONS = {
  onDisk: true,
  failover: true,
  settings: { ...ALLOW_RECEIVERS, ...TIMEOUTS, autoCreateTopics: true, defaultPartitions: 3 },
}

/** Further callers share the library clients, which covers the first use of a client's caches and producers. */
const CLIENTS_MAX = 16

interface Caller {
  /** A number that identifies the caller. */
  readonly value: string
  readonly tm: Tidemark
  readonly node: TestNode
}

/** Callers that are spread over all nodes. */
class Callers {
  readonly cluster: Deployment
  readonly values: readonly string[]
  readonly #callers: readonly Caller[]

  private constructor(cluster: Deployment, callers: readonly Caller[]) {
    this.cluster = cluster
    this.values = callers.map(({ value }) => value)
    this.#callers = callers
  }

  static async connect(cluster: Deployment, count: number): Promise<Callers> {
    const connecting = numbers(Math.min(count, CLIENTS_MAX)).map(async (_, at) => {
      const node = cluster.nodes[at % cluster.nodes.length] as TestNode
      const tm = await connect(node.address, { ...cluster.security, connectTimeout: '60s' })
      clients.push(tm)
      return { tm, node }
    })
    const connected = await Promise.all(connecting)
    const callers = numbers(count).map((value, at) => ({ value, ...connected[at % CLIENTS_MAX] }) as Caller)
    return new Callers(cluster, callers)
  }

  all<Result>(call: (caller: Caller) => Promise<Result>): Promise<Result[]> {
    return Promise.all(this.#callers.map(call))
  }

  /** Sends one HTTP request per caller. Each must succeed without a retry. */
  post(path: string, bodyOf: (value: string) => unknown): Promise<unknown[]> {
    const headers = { ...this.cluster.user?.headers, 'content-type': 'application/json' }
    return this.all(async ({ value, node }) => {
      const response = await fetch(this.cluster.url(path, node), { method: 'POST', headers, body: JSON.stringify(bodyOf(value)) })
      const body: unknown = await response.json()
      expect(response.ok, `${path}: ${JSON.stringify(body)}`).toBe(true)
      return body
    })
  }

  /** Writes one record per caller to a new topic. */
  async fill(topic: string): Promise<void> {
    const records = this.values.map((value, at) => ({ value, partition: at % 3 }))
    await this.cluster.tm.producer().send(topic, records)
  }

  /** Waits until the topic has exactly one record per caller. */
  async expectRecords(topic: string): Promise<void> {
    const { tm } = this.cluster
    // Describe the topic first, because a consumer would create it.
    await expect.poll(() => tm.admin.describeTopic(topic).then(() => valuesIn(tm, topic)), POLL).toEqual(this.values)
  }

  /** Runs a worker per caller until `check` has passed. */
  async whileRunning(run: (caller: Caller, signal: AbortSignal) => Promise<unknown>, check: () => Promise<unknown>): Promise<void> {
    const stops = this.values.map(() => new AbortController())
    const stopAll = (): void => stops.forEach((stop) => stop.abort())
    await Promise.all([
      this.all((caller) => run(caller, (stops[Number(caller.value)] as AbortController).signal)),
      check().finally(stopAll),
    ])
  }
}

async function passwordSessions(callers: Callers): Promise<void> {
  const { cluster } = callers
  if (!cluster.isSecured) return
  await callers.all(async ({ node }) => {
    await using tm = await connect(node.address, { ...cluster.security, auth: ADMIN, connectTimeout: '60s' })
    await tm.admin.listTopics()
  })
}

async function producers(callers: Callers): Promise<void> {
  await callers.all(({ tm, value }) => tm.producer().send('sent', { value }))
  await callers.expectRecords('sent')
}

async function libraryTransactions(callers: Callers): Promise<void> {
  const topics = ['debits', 'credits']
  await callers.all(({ tm, value }) => tm.transaction((tx) => Promise.all(topics.map((topic) => tx.send(topic, { value })))))
  for (const topic of topics) await callers.expectRecords(topic)
}

/** Kafka clients auto-create a topic, initialize transactional producers, join groups and commit. */
async function kafkaClients(callers: Callers): Promise<void> {
  const { cluster, values } = callers
  await allowTransactions(cluster)
  const started = values.map((value) => new RawProducer(cluster, `sink-${value}`, { isV2: true }))
  await Promise.all(started.flatMap((producer) => cluster.nodes.map((node) => producer.connection(node))))
  await callers.all(async ({ value, node }) => {
    const client = await (started[Number(value)] as RawProducer).connection(node)
    const { topics } = await client.ask(METADATA, 9, { topics: [{ name: 'sink', topicId: '' }], allowAutoTopicCreation: true })
    expect(topics).toMatchObject([{ errorCode: CODE.none, partitions: { length: 3 } }])
  })
  expect(await Promise.all(started.map((producer) => producer.init()))).toEqual(values.map(() => CODE.none))
  expect(new Set(started.map(({ producerId }) => producerId)).size).toBe(values.length)
  const commits = started.map(async (producer, at) => {
    expect(await untilFinal(() => joinGroup(producer, `group-${at}`))).toBe(CODE.none)
    await producer.stage(producer.id, 'sink', 0)
    await producer.write('sink', `${at}`)
    expect(await producer.end('commit')).toBe(CODE.none)
  })
  await Promise.all(commits)
  await callers.expectRecords('sink')
}

async function joinGroup(producer: RawProducer, groupId: string): Promise<number> {
  const client = await producer.connection(await producer.coordinator(groupId, KEY_TYPE.group))
  const member = { memberId: '', protocolType: 'connect', protocols: [{ name: 'default', metadata: Buffer.alloc(0) }] }
  return (await client.ask(JOIN_GROUP, 3, { groupId, sessionTimeoutMs: 60_000, rebalanceTimeoutMs: 60_000, ...member })).errorCode
}

async function groupWithDeadLetters(callers: Callers): Promise<void> {
  await callers.fill('events')
  await callers.whileRunning(
    ({ tm }, signal) => tm.consumer('events', { group: 'readers', start: 'earliest', signal }).run(reject, { onFailure: 'dead-letter' }),
    () => callers.expectRecords('events.readers.dead'),
  )
}

async function queueWithDeadLetters(callers: Callers): Promise<void> {
  await callers.fill('mails')
  await callers.whileRunning(
    ({ tm }, signal) => tm.queue('mails', { group: 'mailers', start: 'earliest' }).work(reject, { signal, onError: () => {} }),
    () => callers.expectRecords('mails.mailers.dead'),
  )
}

async function queueWithLimits(callers: Callers): Promise<void> {
  await callers.fill('calls')
  const handled = new Set<string>()
  const limits = { perKey: 2, rate: '1000/s' }
  await callers.whileRunning(
    ({ tm }, signal) =>
      tm
        .queue('calls', { group: 'dialers', start: 'earliest' })
        .work(({ value }) => void handled.add(String(value)), { signal, limits, ordering: 'none' }),
    () => expect.poll(() => handled, POLL).toEqual(new Set(callers.values)),
  )
}

/** Reads a restored topic, whose records are only in the archive. */
async function archivedRecords(callers: Callers): Promise<void> {
  const { admin } = callers.cluster.admin
  await admin.createTopic('history', { configs: TIERED })
  await callers.fill('history')
  await untilArchived(callers.cluster, ['history'])
  await admin.archive.restoreTopic('history', { as: 'restored' })
  await callers.all(async ({ tm }) => expect(await valuesIn(tm, 'restored')).toEqual(callers.values))
}

async function jobResults(callers: Callers): Promise<void> {
  const queueOf = (tm: Tidemark) => tm.queue('videos', { group: 'encoders', start: 'earliest', results: 'string' })
  const submit = async ({ tm, value }: Caller) => queueOf(tm).result(await tm.producer().send('videos', { value }))
  await callers.whileRunning(
    ({ tm }, signal) => queueOf(tm).work(({ value }) => String(value), { signal }),
    async () => expect(await callers.all(submit)).toEqual(callers.values),
  )
}

async function delayedRecords(callers: Callers): Promise<void> {
  await callers.all(({ tm, value }) => tm.producer().send('reminders', { value, delay: '100ms' }))
  await callers.expectRecords('reminders')
}

async function tables(callers: Callers): Promise<void> {
  await callers.all(async ({ tm, value }) => {
    await tm.admin.apply({ topics: { flags: { 'cleanup.policy': 'compact' } } })
    await using table = await tm.table('flags')
    await table.set(value, value)
  })
  await callers.expectRecords('flags')
}

async function schedules(callers: Callers): Promise<void> {
  await callers.cluster.admin.admin.createTopic('reports')
  await callers.all(({ tm }) => tm.admin.schedules.create('report', { cron: '0 3 29 2 *', to: 'reports', value: 'due' }))
  expect(await callers.cluster.tm.admin.schedules.list()).toHaveLength(1)
}

async function routes(callers: Callers): Promise<void> {
  await callers.fill('logs')
  const results = await callers.all(({ tm }) => tm.admin.routes.create('copy', { from: 'logs', to: 'copies', start: 'earliest' }))
  expect(results.filter(({ created }) => created)).toHaveLength(1)
  await callers.expectRecords('copies')
}

async function webhooks(callers: Callers): Promise<void> {
  const receiver = await Receiver.start()
  await callers.cluster.admin.admin.createTopic('orders')
  const subscription = { name: 'billing', topic: 'orders', url: receiver.url }
  // Use HTTP, because the library would retry a conflict.
  const results = await callers.post('/tidemark.v1.Push/CreateSubscription', () => ({ subscription }))
  expect((results as { secret?: string }[]).filter(({ secret }) => secret)).toHaveLength(1)
  await callers.fill('orders')
  await expect.poll(() => new Set(receiver.bodies), POLL).toEqual(new Set(callers.values))
}

async function httpTransactions(callers: Callers): Promise<void> {
  const topics = ['debits', 'credits']
  await callers.post('/transactions', (value) => ({ records: topics.map((topic) => ({ topic, value })) }))
  for (const topic of topics) await callers.expectRecords(topic)
}

async function httpQueue(callers: Callers): Promise<void> {
  await callers.post('/topics/tasks/records', (value) => ({ value }))
  const received = await callers.post('/queues/tasks/receive', () => ({ group: 'workers', max: 1, wait: '30s', lease: '10m' }))
  const values = (received as { jobs: { value: unknown }[] }[]).flatMap(({ jobs }) => jobs.map(({ value }) => String(value)))
  expect(values.toSorted()).toEqual(callers.values.toSorted())
}

async function httpDelayedRecords(callers: Callers): Promise<void> {
  await callers.post('/topics/reminders/records', (value) => ({ value, delay: '100ms' }))
  await callers.expectRecords('reminders')
}

function reject(): never {
  throw new Reject('invalid record')
}

/** Each sequence gets a new cluster. Steps that need the same internal topic or feature level are in different sequences. */
const SEQUENCES = [
  { name: 'the library', steps: [libraryTransactions, groupWithDeadLetters, queueWithDeadLetters, jobResults, delayedRecords] },
  { name: 'Kafka clients and the admin API', steps: [kafkaClients, webhooks, schedules, tables, passwordSessions] },
  { name: 'HTTP and queue limits', steps: [httpTransactions, httpQueue, httpDelayedRecords, queueWithLimits] },
  { name: 'producers, routes and the archive', steps: [producers, routes, archivedRecords] },
]

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  describe.each([2, 3, 16, 64])('%i callers', (count) => {
    it.each(SEQUENCES)('succeed in the first use of $name', async ({ steps }) => {
      const options = steps.includes(archivedRecords) ? new Bucket().options({ everyMs: 500 }, OPTIONS) : OPTIONS
      const callers = await Callers.connect(await deploy(options), count)
      for (const step of steps) await step(callers)
    })
  })
})
