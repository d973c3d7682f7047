/** The kinds of state that the capacity benchmark grows. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import type { OutgoingRecord } from '../../../client/index.ts'
import type { NodeProcess } from '../../../test/support/node-process.ts'
import { type Lab, times, until } from './lab.ts'

export interface Study {
  readonly items: string
  readonly count: number
  readonly settings?: (directory: string) => Record<string, string>
  prepare(lab: Lab, count: number): Promise<Run>
}

interface Run {
  readonly create: () => Promise<unknown>
  /** Lists or reads all items, and rejects if one is missing. */
  readonly check: () => Promise<unknown>
  /** A request about one item. `at` counts up from 0. */
  readonly request: (at: number) => Promise<unknown>
  /** Further phases after the reload. */
  readonly finally?: Readonly<Record<string, () => Promise<unknown>>>
}

const TOPIC = 'items'
const GROUP = 'group'
const DAY_MS = 86_400_000

const queues: Study = {
  items: 'queues',
  count: 10_000,
  prepare: async (lab, count) => ({
    async create() {
      await createTopics(lab, count)
      await times(count, 64, (at) => lab.http(at, `/queues/topic-${at}/receive`, { group: GROUP, wait: '10s', lease: '1h' }))
    },
    async check() {
      const all = await lab.tm.admin.queues.describe({})
      assert.equal(all.filter(({ leased, ready }) => leased + ready === 1).length, count)
    },
    request: (at) => lab.tm.admin.queues.describe({ topic: `topic-${at % count}`, group: GROUP }),
  }),
}

const topics: Study = {
  items: 'archived topics',
  count: 10_000,
  settings: (directory) => ({ TIDEMARK_ARCHIVE_URL: pathToFileURL(`${directory}/archive`).href }),
  prepare: async (lab, count) => ({
    create: () => createTopics(lab, count).then(() => lab.tm.admin.archive.createPoint()),
    check: async () => assert.equal((await lab.tm.admin.listTopics()).length, count),
    request: (at) => lab.http(at, `/topics/topic-${at % 10}/records`, { value: 'v' }),
    finally: { 'restore point': () => lab.tm.admin.archive.createPoint() },
  }),
}

const members: Study = {
  items: 'members of a group',
  count: 1000,
  async prepare(lab, count) {
    const { admin } = lab.tm
    await admin.createTopic(TOPIC, { partitions: count })
    const states = Array.from({ length: count }, () => ({ memberEpoch: '0', assignment: [] as Assigned[] }))
    let coordinator = 0
    const heartbeat = async (at: number, sessionTimeoutMs = 600_000): Promise<void> => {
      const { memberEpoch, assignment = [] } = states[at] ?? {}
      const owned = assignment.map(({ topicId, partitions }) => ({ topicId, partitions }))
      const request = { group: GROUP, memberId: `member-${at}-of-the-group`, memberEpoch, topics: [TOPIC], owned, sessionTimeoutMs }
      try {
        states[at] = JSON.parse(await lab.http(coordinator, '/tidemark.v1.Groups/Heartbeat', request))
      } catch (error) {
        const nodeId = /NOT_COORDINATOR: node (\d)/.exec(String(error))?.[1]
        if (nodeId === undefined) throw error
        coordinator = Number(nodeId) - 1
        await heartbeat(at, sessionTimeoutMs)
      }
    }
    const check = async (): Promise<void> => {
      await heartbeat(0)
      const hasOneEach = (): boolean => states.every(({ assignment }) => assignment?.[0]?.partitions.length === 1)
      await until('each member has one partition', () => times(count, count, heartbeat).then(hasOneEach))
      assert.equal((await admin.groups.describe(GROUP)).members.length, count)
    }
    const expire = async (): Promise<void> => {
      await times(count, count, (at) => heartbeat(at, 6000))
      await sleep(6000)
      await until('the sessions have expired', async () => (await admin.groups.describe(GROUP)).members.length === 0)
    }
    return { create: check, check, request: (at) => heartbeat(at % count), finally: { expire } }
  },
}

interface Assigned {
  readonly topicId: string
  readonly partitions: readonly number[]
}

const workers: Study = {
  items: 'workers of a queue',
  count: 2000,
  async prepare({ tm, signal }, count) {
    await tm.admin.createTopic(TOPIC, { partitions: 3 })
    const producer = tm.producer()
    const waiting = new Map<string, () => void>()
    let nextId = 0
    const runJob = (): Promise<unknown> => {
      const [id, partition] = [String(nextId), nextId++ % 3]
      return Promise.all([new Promise<void>((resolve) => waiting.set(id, resolve)), producer.send(TOPIC, { value: id, partition })])
    }
    const check = (): Promise<void> => times(5 * count, count, runJob)
    const create = (): Promise<void> => {
      for (let at = 0; at < count; at++)
        void tm.queue(TOPIC, { group: GROUP }).work(({ value }) => waiting.get(String(value))?.(), { signal, onError() {} })
      return check()
    }
    return { create, check, request: runJob }
  },
}

const connections: Study = {
  items: 'connections to a node',
  count: 10_000,
  // All connections come from one address, which has its own limits.
  settings: () => ({ TIDEMARK_LIMITS_CONNECTIONS: '12000', TIDEMARK_LIMITS_NEW_CONNECTIONS_PER_ADDRESS: '100000' }),
  async prepare(lab, count) {
    await lab.tm.admin.createTopic(TOPIC, { partitions: 1 })
    const { host, port } = lab.cluster.nodes[0] as NodeProcess
    const sockets: Socket[] = []
    // Kafka's ApiVersions request, version 0.
    const apiVersions = Buffer.from('0000000a00120000000000010000', 'hex')
    const use = async (at: number): Promise<void> => {
      const socket = sockets[at]?.writable ? sockets[at] : connect(port, host).on('error', () => {})
      sockets[at] = socket
      socket.write(apiVersions)
      await once(socket, 'data')
    }
    const check = async (): Promise<void> => {
      await times(count, 200, use)
      assert.equal(sockets.filter(({ writable }) => writable).length, count)
    }
    const disconnect = (): Promise<void> => times(count, count, async (at) => sockets[at]?.destroy()).then(() => sleep(1000))
    return { create: check, check, request: () => lab.http(0, `/topics/${TOPIC}/records`, { value: 'v' }), finally: { disconnect } }
  },
}

const delayed: Study = {
  items: 'delayed jobs',
  count: 5_000_000,
  async prepare(lab, count) {
    const { admin } = lab.tm
    await admin.createTopic(TOPIC, { partitions: 1 })
    const fromMs = Date.now() + DAY_MS
    let cancelledCount = 0
    return {
      create: () =>
        fill(lab, count, (at) => ({ key: `k${at}`, value: 'v', deliverAt: new Date(fromMs + ((at * 1_000_003) % (30 * DAY_MS))) })),
      async check() {
        assert.equal((await admin.delayed.count(TOPIC)).waiting, count - cancelledCount)
        for await (const _ of admin.delayed.list(TOPIC)) break
      },
      async request(at) {
        assert.equal((await admin.delayed.cancel(TOPIC, { key: `k${at}` })).cancelled, 1)
        cancelledCount++
      },
    }
  },
}

const keys: Study = {
  items: 'compacted keys',
  count: 10_000_000,
  settings: () => ({ TIDEMARK_COMPACTION_CHECK: '1s' }),
  async prepare(lab, count) {
    const { tm, cluster } = lab
    await tm.admin.createTopic(TOPIC, { partitions: 1 })
    const producer = tm.producer()
    const recordCount = count + count / 10
    return {
      async create() {
        await fill(lab, recordCount, (at) => ({ key: `k${at % count}`, value: 'v' }))
        // Only closed segments are compacted.
        await tm.admin.alterConfigs(TOPIC, { set: { 'segment.ms': '1s' } })
        await sleep(1500)
        await producer.send(TOPIC, { key: 'last', value: 'v' })
        await tm.admin.alterConfigs(TOPIC, { set: { 'cleanup.policy': 'compact', 'segment.ms': '1d' } })
        await until('all replicas are compacted', () => cluster.nodes.every(({ stderr }) => stderr.includes('log.compacted')))
      },
      async check() {
        let readCount = 0
        for await (const { offset } of tm.consumer(TOPIC, { start: 'earliest' })) {
          if (offset >= recordCount) break
          readCount++
        }
        assert.equal(readCount, count)
      },
      request: (at) => producer.send(TOPIC, { key: `k${at}`, value: 'w' }),
    }
  },
}

const schemas: Study = {
  items: 'schemas',
  count: 100_000,
  async prepare(lab, count) {
    const register = (at: number): Promise<string> => {
      const schema = JSON.stringify({ type: 'record', name: `R${at}`, fields: [{ name: 'id', type: 'long' }] })
      return lab.http(at, `/subjects/s${at}/versions`, { schema })
    }
    return {
      create: () => times(count, 32, register),
      check: () => times(3, 1, async (at) => assert.equal(JSON.parse(await lab.http(at, '/subjects')).length, count)),
      request: (at) => lab.http(at, `/subjects/s${at % count}/versions/latest`),
    }
  },
}

export const STUDIES: Readonly<Record<string, Study>> = { queues, topics, members, workers, connections, delayed, keys, schemas }

/** Creates topics with one partition and one record. */
async function createTopics({ tm }: Lab, count: number): Promise<void> {
  await times(count, 64, (at) => tm.admin.createTopic(`topic-${at}`, { partitions: 1 }))
  await using producer = tm.producer()
  await times(count, 64, (at) => producer.send(`topic-${at}`, { value: 'v' }))
}

async function fill({ tm }: Lab, count: number, recordAt: (at: number) => OutgoingRecord<string, string>): Promise<void> {
  const step = 10_000
  await using producer = tm.producer()
  for (let from = 0; from < count; from += step)
    await producer.send(
      TOPIC,
      Array.from({ length: Math.min(step, count - from) }, (_, at) => recordAt(from + at)),
    )
}
