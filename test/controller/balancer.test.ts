/**
 * The controller's background work, on simulated time: it fences nodes that send no heartbeats, reassigns partitions to new nodes, and
 * returns leadership to restarted nodes.
 */
import { describe, expect, it } from 'vitest'
import { versionWithLevel } from '../../controller/metadata/feature-levels.ts'
import { Controller } from '../../controller/controller.ts'
import type { PartitionMetadata } from '../../controller/metadata/image.ts'
import { listReassignments } from '../../controller/metadata/reassign.ts'
import { RAISE_BYTES_PER_SECOND } from '../../controller/metadata/raise-replicas.ts'
import { imageFromSnapshot, imageToSnapshot } from '../../controller/metadata/snapshot.ts'
import type { CreateTopic } from '../../controller/requests/requests.ts'
import { MemoryStore } from './memory-store.ts'
import { createRequest, HeldStore, partsOf, requestOf, settle } from './fixtures.ts'
import { openSingleVoterLog } from './single-voter-log.ts'
import { WAITING_MAX } from '../../controller/requests/request-queue.ts'

const SESSION_MS = 6000
const PARTITION_BYTES = 1000

/**
 * Starts a controller whose clock and periodic balancer rounds the test drives. Nodes send a heartbeat in every round, unless the test
 * lists them as silent.
 */
async function start(store: MemoryStore = new MemoryStore()) {
  let nowMs = 0
  let round = (): void => {}
  const parts = partsOf()
  const timers = { ...parts.runtime.timers, after: parts.runtime.timers.after.bind(parts.runtime.timers), nextTurn: () => {} }
  const controller = new Controller(await openSingleVoterLog(store), {
    ...parts,
    defaults: { partitions: 1, replicas: 0 },
    sessionTimeoutMs: SESSION_MS,
    runtime: {
      ...parts.runtime,
      clock: { now: () => nowMs, monotonic: () => nowMs },
      timers: {
        ...timers,
        every: (_ms, run) => {
          round = run
          return { cancel: () => {} }
        },
      },
    },
  })
  await controller.bootstrap()
  const epochs = new Map<number, number>()
  /** The spare disk space of the nodes that have little. */
  const spareBytes = new Map<number, number>()
  const join = async (nodeId: number, version = versionWithLevel('0.1.0')): Promise<void> => {
    epochs.set(nodeId, (await controller.registerNode(requestOf(nodeId, { version }))).nodeEpoch)
    await beat(nodeId)
  }
  const beat = async (nodeId: number): Promise<void> => {
    const nodeEpoch = epochs.get(nodeId) as number
    const { version: metadataVersion, topics } = controller.image
    const sizes = [...topics.values()].flatMap(({ topicId, partitions }) =>
      partitions.flatMap(({ leader }, partition) => (leader === nodeId ? { topicId, partition, sizeBytes: PARTITION_BYTES } : [])),
    )
    const isDue = topics.values().some(({ hasDefaultReplicas }) => hasDefaultReplicas)
    const space = isDue ? { spareBytes: spareBytes.get(nodeId) ?? 2 ** 40, partitions: sizes } : undefined
    await controller.heartbeat({ clusterId: '', nodeId, nodeEpoch, metadataVersion, wantFence: false, wantShutdown: false, space })
  }
  /** Adds every live replica to the ISR, on behalf of the partition leaders. */
  const catchUp = async (): Promise<void> => {
    for (const topic of controller.image.topics.values()) {
      for (const [partition, { leader, leaderEpoch, partitionEpoch, replicas }] of topic.partitions.entries()) {
        if (leader < 0) continue
        const isr = replicas.filter((id) => controller.image.nodes.get(id)?.fenced === false)
        const states = isr.map((nodeId) => ({ nodeId, nodeEpoch: epochs.get(nodeId) as number }))
        const change = { topicId: topic.topicId, partition, leaderEpoch, partitionEpoch, isr: states }
        const { partitions } = await controller.alterPartitions({
          clusterId: '',
          nodeId: leader,
          nodeEpoch: epochs.get(leader) as number,
          partitions: [change],
        })
        expect(partitions[0]?.error).toBeUndefined()
      }
    }
  }
  /** The throttles of all reassignments that `pass` has observed. */
  const throttles = new Set<number | undefined>()
  const pass = async (rounds: number, silent: readonly number[] = []): Promise<void> => {
    for (let at = 0; at < rounds; at++) {
      nowMs += SESSION_MS / 10
      for (const nodeId of epochs.keys()) if (!silent.includes(nodeId)) await beat(nodeId)
      round()
      await settle()
      for (const move of listReassignments(controller.image).partitions) throttles.add(move.throttleBytesPerSecond)
      await catchUp()
    }
  }
  /** Runs rounds without awaiting the heartbeat responses. The check for expired sessions runs before the heartbeats. */
  const passUnanswered = async (rounds: number): Promise<Promise<void>[]> => {
    const beats: Promise<void>[] = []
    for (let at = 0; at < rounds; at++) {
      nowMs += SESSION_MS / 10
      round()
      beats.push(...[...epochs.keys()].map(beat))
      await settle()
    }
    return beats
  }
  const partitions = (): readonly PartitionMetadata[] => controller.image.topics.get('orders')?.partitions ?? []
  const counts = (): Record<string, number> =>
    Object.fromEntries([...epochs.keys()].map((nodeId) => [nodeId, partitions().filter(({ leader }) => leader === nodeId).length]))
  return { controller, join, pass, passUnanswered, counts, partitions, throttles, spareBytes }
}

describe('topics of a single node', () => {
  /** Creates the topics on node 1, which runs `version` at that time. Nodes 2 and 3 join afterwards. */
  async function grown(topics: readonly (Partial<CreateTopic> & { name: string })[], version?: string) {
    const cluster = await start()
    const { controller, join } = cluster
    await join(1, version)
    for (const topic of topics) await controller.createTopics({ topics: [{ configs: {}, ...topic }], validateOnly: false })
    if (version !== undefined) await cluster.pass(11, [1])
    for (const nodeId of version === undefined ? [2, 3] : [1, 2, 3]) await join(nodeId)
    /** The lowest number of replicas and the minimum ISR of each topic, as they are in a snapshot. */
    const shapes = (): string[] =>
      topics.map(({ name }) => {
        const { partitions = [], config } = imageFromSnapshot(imageToSnapshot(controller.image)).topics.get(name) ?? {}
        return `${Math.min(...partitions.map(({ replicas }) => replicas.length))}/${config?.minInsyncReplicas}`
      })
    return { ...cluster, shapes, [Symbol.asyncDispose]: () => controller.close() }
  }

  it('are raised with their companions and a throttle, unless they have chosen their replicas', async () => {
    await using cluster = await grown([
      { name: 'orders', partitions: 40 },
      { name: 'orders.billing.dead', replicas: 1 },
      { name: 'lenient', configs: { 'min.insync.replicas': '1' } },
      { name: 'scratch', replicas: 1 },
      { name: 'scratch.billing.dead', replicas: 1 },
      { name: 'placed', places: [[1]] },
    ])
    expect(imageFromSnapshot(imageToSnapshot(cluster.controller.image)).topics.get('orders')?.hasDefaultReplicas).toBe(true)
    await cluster.pass(1)
    expect([cluster.shapes()[0], [...cluster.throttles]]).toEqual(['1/1', [RAISE_BYTES_PER_SECOND]])
    await cluster.pass(12)
    expect(cluster.shapes()).toEqual(['3/2', '3/2', '3/1', '1/1', '1/1', '1/1'])
    expect(Math.min(...Object.values(cluster.counts())), 'leaders on the least loaded node').toBeGreaterThanOrEqual(10)
  })

  it('wait for disk space, count the copies in progress against it, and use the throttle of a receiving node', async () => {
    await using cluster = await grown([{ name: 'orders', partitions: 2 }])
    const { controller, pass, spareBytes, partitions } = cluster
    spareBytes.set(3, PARTITION_BYTES)
    await pass(5)
    expect(cluster.shapes()).toEqual(['1/1'])
    await controller.alterNodes({ nodes: [{ nodeId: 3, action: 'undrain', throttleBytesPerSecond: 7 }] })
    spareBytes.set(3, 2 * PARTITION_BYTES)
    await pass(1)
    expect([partitions().map(({ replicas }) => replicas.length), cluster.throttles.has(7)]).toEqual([[3, 1], true])
    await pass(3)
    expect(cluster.shapes()).toEqual(['3/2'])
  })

  it('keep the number of replicas that an operator assigns', async () => {
    await using cluster = await grown([{ name: 'orders' }])
    await cluster.controller.reassign({ partitions: [{ topic: 'orders', partition: 0, replicas: [1, 2] }] })
    await cluster.pass(5)
    expect(cluster.shapes()).toEqual(['2/1'])
  })

  it('are raised only on request if an earlier version has created them', async () => {
    await using cluster = await grown([{ name: 'orders' }, { name: 'scratch' }], '0.4.0+level.8')
    const choose = async (topics: string[], keep = false) =>
      (await cluster.controller.reassign({ partitions: [], choice: { topics, keep } })).chosen?.names
    await cluster.pass(5)
    expect(cluster.shapes()).toEqual(['1/1', '1/1'])
    await expect(choose([], true)).rejects.toMatchObject({ code: 'INVALID_REQUEST' })
    await expect(choose(['orders', 'typo'])).rejects.toMatchObject({ code: 'UNKNOWN_TOPIC' })
    expect([await choose(['scratch'], true), await choose([]), await choose([])]).toEqual([['scratch'], ['orders'], ['orders']])
    await cluster.pass(5)
    expect([cluster.shapes(), await choose([])]).toEqual([['3/2', '1/1'], []])
    await cluster.join(4, '0.4.0+level.8')
    await expect(choose(['scratch'])).rejects.toMatchObject({ code: 'UPGRADE_REQUIRED' })
  })
})

it('throttles every reassignment of a drain and of the following fill, and removes the throttle when the node is filled', async () => {
  const { controller, join, pass, counts, throttles } = await start()
  for (const nodeId of [1, 2]) await join(nodeId)
  // Create enough partitions that each node has more than the controller reassigns at a time.
  await controller.createTopics({ topics: [{ name: 'orders', partitions: 40, replicas: 1, configs: {} }], validateOnly: false })
  await pass(2)
  await controller.alterNodes({ nodes: [{ nodeId: 2, action: 'drain', throttleBytesPerSecond: 1000 }] })
  await pass(5)
  expect([counts(), [...throttles]]).toEqual([{ 1: 40, 2: 0 }, [1000]])
  await controller.alterNodes({ nodes: [{ nodeId: 2, action: 'undrain', throttleBytesPerSecond: 2000 }] })
  await pass(6)
  expect([counts(), [...throttles]]).toEqual([{ 1: 20, 2: 20 }, [1000, 2000]])
  expect(controller.image.nodes.get(2)?.moveThrottle).toBeUndefined()

  await controller.alterNodes({ nodes: [{ nodeId: 1, action: 'undrain', throttleBytesPerSecond: 3000 }] })
  await pass(2)
  expect(controller.image.nodes.get(1)?.moveThrottle, 'a node that needs no replicas').toBeUndefined()
  await controller.close()
})

it('balances leaders across nodes that join or return', async () => {
  const { controller, join, pass, counts } = await start()
  await join(1)
  await controller.createTopics({ topics: [{ name: 'orders', partitions: 12, replicas: 1, configs: {} }], validateOnly: false })
  await join(2)
  await join(3)
  await pass(10)
  expect(counts()).toEqual({ 1: 4, 2: 4, 3: 4 })
  expect(await controller.listReassignments({})).toEqual({ partitions: [] })
  const { version } = controller.image
  await pass(10)
  expect(controller.image.version, 'where nothing is to do nothing is recorded').toBe(version)
  await controller.close()
})

it('fences a node whose session expires, and restores its leadership when heartbeats resume', async () => {
  const { controller, join, pass, counts } = await start()
  for (const nodeId of [1, 2, 3]) await join(nodeId)
  await controller.createTopics({ topics: [{ name: 'orders', partitions: 6, replicas: 3, configs: {} }], validateOnly: false })
  await pass(9, [1])
  expect(counts()).toEqual({ 1: 2, 2: 2, 3: 2 })
  await pass(3, [1])
  expect(counts()[1]).toBe(0)
  expect(controller.image.nodes.get(1)?.fenced).toBe(true)
  await pass(3)
  expect(counts()).toEqual({ 1: 2, 2: 2, 3: 2 })
  await controller.close()
})

it('does not fence a node that sends heartbeats, however long client requests take', async () => {
  const store = new HeldStore()
  const { controller, join, passUnanswered } = await start(store)
  for (const nodeId of [1, 2, 3]) await join(nodeId)
  store.hold()
  const created = Array.from({ length: WAITING_MAX }, (_, at) => controller.createTopics(createRequest(`t${at}`)))
  const fenced: number[] = []
  controller.view.subscribe((_, { changedNodes }) => fenced.push(...changedNodes.map(({ nodeId }) => nodeId)))
  const beats = await passUnanswered(15)
  store.release()
  await Promise.all([...beats, ...created])
  expect(fenced).toEqual([])
  await controller.close()
})

it('empties a drained node, which can then be removed', async () => {
  const { controller, join, pass, counts, partitions } = await start()
  for (const nodeId of [1, 2, 3]) await join(nodeId)
  await controller.createTopics({ topics: [{ name: 'orders', partitions: 6, replicas: 2, configs: {} }], validateOnly: false })
  await controller.alterNodes({ nodes: [{ nodeId: 2, action: 'drain' }] })
  await pass(5)
  expect(partitions().flatMap(({ replicas }) => replicas)).not.toContain(2)
  expect(counts()).toEqual({ 1: 3, 2: 0, 3: 3 })
  await pass(12, [2])
  expect((await controller.alterNodes({ nodes: [{ nodeId: 2, action: 'remove' }] })).nodes[0]?.error).toBeUndefined()
  expect([...controller.image.nodes.keys()]).toEqual([1, 3])
  await controller.close()
})

it('accepts reassignment and election requests', async () => {
  const { controller, join, pass, partitions } = await start()
  for (const nodeId of [1, 2]) await join(nodeId)
  await controller.createTopics(createRequest('orders'))
  const [first = 0] = partitions()[0]?.replicas ?? []
  const other = first === 1 ? 2 : 1
  await controller.reassign({ partitions: [{ topic: 'orders', partition: 0, replicas: [other, first] }] })
  expect((await controller.listReassignments({})).partitions).toMatchObject([{ adding: [other], removing: [] }])
  await pass(1)
  const { partitions: elected } = await controller.electLeaders({
    type: 'preferred',
    topics: [{ topic: 'orders', partitions: [0] }],
  })
  expect(elected[0]).toMatchObject({ error: undefined, leader: other })
  await controller.close()
})

it('filling a node does not undo a reassignment that an operator makes meanwhile', async () => {
  const { controller, join, pass, counts, partitions } = await start()
  for (const nodeId of [1, 2, 3]) await join(nodeId)
  await controller.createTopics({ topics: [{ name: 'orders', partitions: 9, replicas: 3, configs: {} }], validateOnly: false })
  await controller.reassign({ partitions: partitions().map((_, partition) => ({ topic: 'orders', partition, replicas: [2, 3, 1] })) })
  await pass(5)
  expect(counts()).toEqual({ 1: 0, 2: 9, 3: 0 })
})
