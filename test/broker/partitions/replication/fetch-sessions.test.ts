/** Incremental fetch sessions between real followers and leaders, observed at the leader. */
import { describe, expect, it } from 'vitest'
import { type ReplicaFetchResponse, replicaFetch } from '../../../../broker/partitions/operations/replica-fetch.ts'
import type { Partition } from '../../../../broker/partitions/partition.ts'
import { SESSION_PARTITIONS_MAX } from '../../../../broker/partitions/replication/leader-session.ts'
import { LeaderSessions } from '../../../../broker/partitions/replication/leader-sessions.ts'
import { createTopics } from '../../../../controller/metadata/topics.ts'
import { ReplicaFetchPartition, ReplicaFetchRequest } from '../../../../protocol/gen/tidemark/v1/replica.ts'
import { createContext } from '../../../controller/fixtures.ts'
import { batchOf } from '../../../log/support.ts'
import { fromPartial } from '../../../support/partial-messages.ts'
import { createRequestContext } from '../../records/operations/support.ts'
import { ReplicaCluster } from './replica-cluster.ts'

const MANY = 'many'
const PARTITIONS = 18

/** Starts a cluster with a second topic, and records the requests of node 2. Node 1 leads `orders` and a third of the second topic. */
async function withSessions(seed: number) {
  const cluster = new ReplicaCluster(seed)
  await cluster.begin()
  const topics = [{ name: MANY, partitions: PARTITIONS, replicas: 3, configs: {} }]
  cluster.commit(createTopics(cluster.image, { topics, validateOnly: false }, createContext(undefined, 20_000)).records)
  cluster.deliverAll()
  await cluster.time.advance(2000)
  const requests: ReplicaFetchRequest[] = []
  const responses: ReplicaFetchResponse[] = []
  cluster.onRequest = (request) => {
    if (request.nodeId === 2) requests.push(request)
    return request
  }
  cluster.onResponse = (response) => void responses.push(response)
  const running = (nodeId: number) => cluster.nodes[nodeId - 1]?.running ?? expect.unreachable(`node ${nodeId} is down`)
  const replicaOn = (nodeId: number, { topic, partition }: Partition): Partition =>
    running(nodeId).registry.find(topic, partition, undefined)
  const led = running(1)
    .registry.ofTopic(MANY)
    .filter(({ isLeader }) => isLeader)
  /** Writes a record to `orders` every 50 ms, so that no long poll expires. */
  const keepBusy = async (durationMs: number): Promise<void> => {
    for (let elapsedMs = 0; elapsedMs < durationMs; elapsedMs += 50) {
      cluster.produce(cluster.nodes[0] ?? expect.unreachable())
      await cluster.time.advance(50)
    }
  }
  return { cluster, requests, responses, running, replicaOn, led, idle: led[0] as Partition, keepBusy }
}

describe('a fetch session', () => {
  it('lists only the partitions that changed, in requests and in responses', async () => {
    const { cluster, requests, responses, idle, keepBusy } = await withSessions(1)
    await keepBusy(1500)
    expect(cluster.acknowledged.size).toBe(30)
    expect(requests.every(({ sessionEpoch }) => sessionEpoch > 1)).toBe(true)
    const listed = [...requests, ...responses].flatMap(({ partitions }) => partitions.map(({ topicId }) => topicId))
    expect(listed.length).toBeGreaterThan(30)
    expect(listed).not.toContain(idle.topicId)
  })

  it('keeps the follower of an idle partition caught up, so that the next record does not shrink the ISR', async () => {
    const { cluster, idle, keepBusy } = await withSessions(2)
    await keepBusy(3 * cluster.replicaLagMaxMs)
    const before = cluster.image.version
    idle.append(batchOf(['a']))
    await keepBusy(200)
    expect(idle.highWatermark).toBe(1)
    expect(cluster.image.version).toBe(before)
  })

  it('does not keep a silent follower in the ISR, and lets it rejoin an idle partition', async () => {
    const { cluster, idle } = await withSessions(3)
    const isr = (): readonly number[] => cluster.image.topics.get(MANY)?.partitions[idle.partition]?.isr.toSorted() ?? []
    cluster.network.cut(2, 1)
    idle.append(batchOf(['a']))
    await cluster.time.advance(2000)
    expect(isr()).toEqual([1, 3])
    cluster.network.heal()
    await cluster.time.advance(6000)
    expect(isr()).toEqual([1, 2, 3])
  })

  it('delivers the high watermark and the log start offset of an idle partition while another one is busy', async () => {
    const { cluster, replicaOn, idle, keepBusy } = await withSessions(4)
    idle.append(batchOf(['a']))
    idle.append(batchOf(['b']))
    await keepBusy(1000)
    expect(replicaOn(2, idle).highWatermark).toBe(2)
    await cluster.run(idle.log.deleteRecordsBefore(1))
    await keepBusy(200)
    expect(replicaOn(2, idle).log.logStartOffset).toBe(1)
  })

  it('serves all partitions in turn when each response has room for only one batch', async () => {
    const { cluster, led, replicaOn } = await withSessions(5)
    cluster.onRequest = (request) => ({ ...request, maxBytes: Math.min(request.maxBytes, 1) })
    await cluster.time.advance(600)
    for (const partition of led) for (let count = 0; count < 50; count++) partition.append(batchOf(['a']))
    // A partition takes its turn only once the leader has written its batches.
    await cluster.run(Promise.all(led.map(({ log }) => log.flush())))
    await cluster.time.advance(100)
    const before = new Map(led.map((partition) => [partition, replicaOn(2, partition).log.logEndOffset]))
    await cluster.time.advance(400)
    const copied = led.map((partition) => replicaOn(2, partition).log.logEndOffset - (before.get(partition) ?? 0))
    expect(Math.min(...copied)).toBeGreaterThan(2)
    expect(Math.max(...copied) - Math.min(...copied)).toBeLessThanOrEqual(1)
  })

  it('drops a partition while its log is being truncated', async () => {
    const { requests, replicaOn, idle, keepBusy } = await withSessions(6)
    const replica = replicaOn(2, idle)
    replica.beginChange()
    await keepBusy(200)
    expect(requests.flatMap(({ forgotten }) => forgotten)).toEqual([{ topicId: idle.topicId, partition: idle.partition }])
    idle.append(batchOf(['a']))
    await keepBusy(200)
    expect(replica.log.logEndOffset).toBe(0)
    replica.replaceLog(replica.log)
    await keepBusy(200)
    expect(replica.log.logEndOffset).toBe(1)
  })

  it('is replaced by a full fetch after a lost progress report', async () => {
    const { cluster, requests, idle, keepBusy } = await withSessions(7)
    const record = cluster.onRequest
    let lostCount = 0
    cluster.onRequest = (request) => (request.nodeId === 2 && request.maxBytes === 0 && lostCount++ === 0 ? undefined : record(request))
    idle.append(batchOf(['a']))
    await cluster.time.advance(100)
    expect([lostCount > 0, idle.highWatermark]).toEqual([true, 0])
    await keepBusy(500)
    expect(requests.filter(({ sessionEpoch }) => sessionEpoch === 1)).toHaveLength(1)
    expect(idle.highWatermark).toBe(1)
  })

  it('is not used if one side is of an older version', async () => {
    const { cluster, requests, led, keepBusy } = await withSessions(8)
    const record = cluster.onRequest
    cluster.onRequest = (request) => record(request) && { ...request, sessionEpoch: 0, forgotten: [] }
    for (const nodeId of [2, 3]) cluster.network.breakStreams(nodeId)
    await keepBusy(1500)
    expect(cluster.acknowledged.size).toBe(30)
    const fetches = requests.filter(({ maxBytes }) => maxBytes > 0)
    expect(fetches.length).toBeGreaterThan(20)
    expect(Math.min(...fetches.map(({ partitions }) => partitions.length))).toBeGreaterThanOrEqual(led.length - 1)
    expect(requests.filter(({ sessionEpoch }) => sessionEpoch > 1)).toEqual([])
  })
})

describe('a leader', () => {
  /** Sends requests as node 2 to separate sessions of node 1. */
  async function asking(seed: number) {
    const { cluster, running } = await withSessions(seed)
    const { view, registry } = running(1)
    const source = { view, partitions: registry, runtime: cluster.runtime, checkServing: () => {}, damage: () => undefined }
    const sessions = new LeaderSessions(source)
    const follower = { clusterId: view.image.clusterId, nodeId: 2, nodeEpoch: running(2).nodeEpoch, maxBytes: 1 }
    const ask = (stream: ReturnType<typeof createRequestContext>, changes: Partial<ReplicaFetchRequest>): Promise<string | boolean> =>
      new Promise((resolve) => {
        const request = fromPartial(ReplicaFetchRequest, { ...follower, ...changes })
        replicaFetch(stream, source, sessions, request, ({ error, hasSession }) => resolve(error?.code ?? hasSession))
      })
    return { ask, follower, stream: createRequestContext() }
  }

  it('holds one session per registered node, for one stream and one node epoch', async () => {
    const { ask, follower, stream } = await asking(9)
    const other = createRequestContext()
    expect(await ask(stream, { sessionEpoch: 1, nodeId: 9 })).toBe(false)
    expect(await ask(stream, { sessionEpoch: 1 })).toBe(true)
    expect(await ask(other, { sessionEpoch: 2 })).toBe('UNAVAILABLE')
    const parked = ask(stream, { sessionEpoch: 2, maxWaitMs: 500 })
    expect(await ask(other, { sessionEpoch: 1 })).toBe(true)
    expect(await parked).toBe('UNAVAILABLE')
    expect(await ask(other, { sessionEpoch: 2, nodeEpoch: follower.nodeEpoch + 1 })).toBe('UNAVAILABLE')
    expect(await ask(other, { sessionEpoch: 2 })).toBe('UNAVAILABLE')
  })

  it('ends a session that grows beyond its limits', async () => {
    const { ask, stream } = await asking(10)
    const position = (partition: number, topicId = 'unknown'): ReplicaFetchPartition =>
      fromPartial(ReplicaFetchPartition, { topicId, partition })
    const partitions = Array.from({ length: SESSION_PARTITIONS_MAX }, (_, at) => position(at))
    expect(await ask(stream, { sessionEpoch: 1, partitions })).toBe(true)
    expect(await ask(stream, { sessionEpoch: 2, partitions: [position(-1)] })).toBe('LIMIT_EXCEEDED')
    expect(await ask(stream, { sessionEpoch: 3 })).toBe('UNAVAILABLE')
    expect(await ask(stream, { sessionEpoch: 1, partitions: [position(0, 'x'.repeat(23))] })).toBe('INVALID_REQUEST')
  })
})
