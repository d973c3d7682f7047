/** The replication throttle with real logs, fetchers and leaders, on virtual time. */
import { describe, expect, it } from 'vitest'
import type { Partition } from '../../../../broker/partitions/partition.ts'
import { alterConfigs } from '../../../../controller/metadata/configs.ts'
import type { TopicMetadata } from '../../../../controller/metadata/image.ts'
import { changePartition, nodeStates } from '../../../../controller/metadata/partition-change.ts'
import { reassignmentTo } from '../../../../controller/metadata/reassign.ts'
import { createTopics } from '../../../../controller/metadata/topics.ts'
import { createContext } from '../../../controller/fixtures.ts'
import { batchOf } from '../../../log/support.ts'
import { ReplicaCluster, TOPIC } from './replica-cluster.ts'

const RATE = 20_000
const BACKLOG_SECONDS = 5
const STEP_MS = 20

/** A cluster in which node 1 leads the topic `orders`, and nodes 1 and 2 have records for a new replica to copy. */
class Scene {
  readonly cluster = new ReplicaCluster(7)

  static async start(batchBytes = 1000): Promise<Scene> {
    const scene = new Scene()
    await scene.cluster.begin({ 'min.insync.replicas': '1' })
    scene.move([1, 2])
    await scene.pass(200)
    const batch = (): Buffer => batchOf(['x'.repeat(batchBytes - 70)])
    for (let bytes = 0; bytes < BACKLOG_SECONDS * RATE; bytes += batchBytes) scene.replica(1).append(batch())
    await scene.pass(400)
    return scene
  }

  replica(nodeId: number, topic = TOPIC): Partition {
    return this.cluster.nodes[nodeId - 1]?.running?.registry.find(topic, 0, undefined) as Partition
  }

  move(target: number[], moveThrottle?: number, name = TOPIC): void {
    const { image } = this.cluster
    const topic = image.topics.get(name) as TopicMetadata
    const change = {
      ...reassignmentTo(topic.partitions[0] as never, target),
      moveThrottle,
      election: 'preferred',
      forceRecord: true,
    } as const
    this.cluster.commit([changePartition(topic, 0, change, nodeStates(image)) ?? []].flat())
  }

  /** Sets a replication throttle as `kafka-reassign-partitions.sh` does, but only for one `direction` (leader or follower). */
  configure(direction: string, nodeId: number, rate: number, replicas = `0:${nodeId}`): void {
    const set = { [`${direction}.replication.throttled.replicas`]: replicas }
    const request = { resources: [{ resource: { scope: 'topic', name: TOPIC } as const, set, reset: [] }], validateOnly: false }
    const value = { nodeId, key: `${direction}.replication.throttled.rate`, value: String(rate) }
    this.cluster.commit([...alterConfigs(this.cluster.image, request).records, { record: { $case: 'nodeConfig', value } }])
  }

  async pass(durationMs: number, eachStep = (): void => {}): Promise<void> {
    for (let passedMs = 0; passedMs < durationMs; passedMs += STEP_MS) {
      this.cluster.deliverAll()
      eachStep()
      await this.cluster.time.advance(STEP_MS)
    }
  }

  async secondsUntilInSync(eachStep?: () => void): Promise<number> {
    const { time } = this.cluster
    const startMs = time.nowMs
    while (!this.cluster.state.isr.includes(3) && time.nowMs - startMs < 30_000) await this.pass(STEP_MS, eachStep)
    return (time.nowMs - startMs) / 1000
  }
}

const THROTTLES: Readonly<Record<string, (scene: Scene, rate: number) => void>> = {
  'the throttle of the move': (scene, rate) => scene.move([1, 2, 3], rate),
  "the leader's rate": (scene, rate) => {
    for (const nodeId of [1, 2]) scene.configure('leader', nodeId, rate, '0:1,0:2')
    scene.move([1, 2, 3])
  },
  "the follower's rate": (scene, rate) => {
    scene.configure('follower', 3, rate)
    scene.move([1, 2, 3])
  },
}

describe.each(Object.entries(THROTTLES))('%s', (_name, throttle) => {
  it('copies at the rate, also across a leader failover', async () => {
    const scene = await Scene.start()
    throttle(scene, RATE)
    await scene.pass(2000)
    const [leader] = scene.cluster.nodes
    scene.cluster.crash(leader as never)
    scene.cluster.fence(leader as never)
    expect(2 + (await scene.secondsUntilInSync())).toBeCloseTo(BACKLOG_SECONDS, 0)
  })

  it('copies batches that are larger than the rate', async () => {
    const scene = await Scene.start(2.5 * RATE)
    throttle(scene, RATE)
    // The first of the two batches is sent at once. The second is sent after 2.5 s, the time that the first takes at the throttled rate.
    expect(await scene.secondsUntilInSync()).toBeCloseTo(2.5, 0)
  })

  it('applies a new rate within a second, without the debt of the old one', async () => {
    const scene = await Scene.start()
    throttle(scene, 1)
    await scene.pass(1000)
    expect(scene.replica(3).log.logEndOffset).toBe(1)
    throttle(scene, 1000 * RATE)
    expect(await scene.secondsUntilInSync()).toBeLessThan(1)
  })

  it('delays no acknowledgement, of the reassigned partition or of one that shares its fetch', async () => {
    const scene = await Scene.start()
    const { cluster } = scene
    const request = { topics: [{ name: 'payments', partitions: 1, replicas: 3, configs: {} }], validateOnly: false }
    cluster.commit(createTopics(cluster.image, request, createContext(undefined, 20_000)).records)
    scene.move([1, 2, 3], undefined, 'payments')
    await scene.pass(400)
    const latenciesMs: number[] = []
    const produce = (topic: string, bytes: number): void => {
      const [leader, sentMs] = [scene.replica(1, topic), cluster.time.nowMs]
      const { lastOffset } = leader.append(batchOf(['x'.repeat(bytes)]))
      leader.when('committed', lastOffset + 1, sentMs + 60_000, () => latenciesMs.push(cluster.time.nowMs - sentMs))
    }
    throttle(scene, RATE)
    // `orders` grows at half the throttle rate, so the new replica takes twice as long to catch up.
    const seconds = await scene.secondsUntilInSync(() => {
      produce(TOPIC, 130)
      produce('payments', 1000)
    })
    // From here on `orders` grows faster than the throttle rate. The throttle settings still list the replica, but it is now in sync.
    await scene.pass(1500, () => produce(TOPIC, 2000))
    await scene.pass(200)
    expect(seconds).toBeGreaterThan(1.6 * BACKLOG_SECONDS)
    expect(seconds).toBeLessThan(2.2 * BACKLOG_SECONDS)
    expect(Math.max(...latenciesMs)).toBeLessThan(120)
    expect(latenciesMs).toHaveLength(2 * Math.round((seconds * 1000) / STEP_MS) + 1500 / STEP_MS)
    expect([cluster.state.isr.length, cluster.image.topics.get('payments')?.partitions[0]?.isr.length]).toEqual([3, 3])
  })
})

it('does not throttle a replica that the topic does not list', async () => {
  const scene = await Scene.start()
  scene.configure('leader', 1, 1, '0:2,1:1')
  scene.configure('follower', 3, 1, '0:2,1:3')
  scene.move([1, 2, 3])
  expect(await scene.secondsUntilInSync()).toBeLessThan(1)
})

it('does not throttle the recovery of a replica after its throttled reassignment has ended', async () => {
  const scene = await Scene.start()
  const { cluster } = scene
  scene.move([1, 2, 3], RATE)
  await scene.secondsUntilInSync()
  const node = cluster.nodes[2] as never
  cluster.crash(node)
  cluster.fence(node)
  await scene.pass(1000, () => scene.replica(1).append(batchOf(['x'.repeat(2000)])))
  await cluster.start(node)
  expect(await scene.secondsUntilInSync()).toBeLessThan(1)
})
