/** The limits and costs that depend on the size of the cluster. `test/sim/large/` shows them together. */
import { expect, it } from 'vitest'
import { defaultNodeConfig } from '../../broker/config/config.ts'
import { InternalTopic } from '../../broker/coordinator/internal-topic.ts'
import type { ActiveController } from '../../controller/requests/active-controller.ts'
import { MemoryRaftStore } from '../../controller/quorum/memory-raft-store.ts'
import { archiveRecord, EMPTY_ARCHIVE } from '../../controller/metadata/archives.ts'
import { imageToSnapshot, lazySnapshot } from '../../controller/metadata/snapshot.ts'
import { clusterPartitionsMax, createTopics } from '../../controller/metadata/topics.ts'
import { MetadataView } from '../../controller/feed/metadata-view.ts'
import { decodeSnapshot } from '../../controller/quorum/quorum-codec.ts'
import type { RequestOf } from '../../controller/requests/requests.ts'
import { RECORDS_PER_STEP, SnapshotEncoder } from '../../controller/quorum/snapshot-encoder.ts'
import { MetadataSnapshot } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { CONSUMER_OFFSETS_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { nodeTimers } from '../../runtime/node.ts'
import { Cluster } from './balanced-cluster.ts'
import { clusterOf, createContext } from './fixtures.ts'
import { activeOf, batchOf, followNames, Hub, start, voter } from './quorum-fixtures.ts'

it('the partition limit grows with the brokers', () => {
  expect([3, 25, 100, 200].map((count) => clusterPartitionsMax(clusterOf(count)))).toEqual([100_000, 100_000, 400_000, 500_000])
})

it('a new internal topic has shards for all brokers, and an existing one keeps its shards', async () => {
  const view = new MetadataView(nodeTimers)
  const send = async (_: string, request: RequestOf<'createTopics'>) => {
    const { records, response } = createTopics(view.image, request, createContext())
    view.apply(view.image.version, { records: [...records] })
    return response
  }
  const shardCount = async (partitions = defaultNodeConfig().groups.offsetsPartitions) => {
    const controller = { send } as unknown as ActiveController
    const topic = new InternalTopic({ name: CONSUMER_OFFSETS_TOPIC, view, controller, partitions, replicas: 0, votersCount: 0 })
    await topic.ensure()
    return topic.metadata?.partitions.length
  }
  view.load(imageToSnapshot(clusterOf(3)))
  expect(await shardCount()).toBe(12)
  view.load(imageToSnapshot(clusterOf(100)))
  expect(await shardCount()).toBe(200)
  view.load(imageToSnapshot(clusterOf(100)))
  expect([await shardCount(12), await shardCount()]).toEqual([12, 12])
})

it('archive progress does not make the balancer look at the partitions', async () => {
  const cluster = new Cluster('abc')
  cluster.create(3, 3, 'orders')
  await cluster.settle()
  const stepCount = async (): Promise<number> => {
    let count = 0
    await cluster.balancer.run(async () => {
      count++
    })
    return count
  }
  cluster.commit([archiveRecord(cluster.image.topics.get('orders')?.topicId ?? '', 0, EMPTY_ARCHIVE)])
  expect(await stepCount(), 'only the sessions are checked').toBe(1)
  cluster.stop(1)
  expect(await stepCount()).toBeGreaterThan(1)
})

it.each([-1, 0, 1])('a snapshot that is encoded in steps has the usual bytes (%i records beyond a step)', (extra) => {
  const cluster = new Cluster('abc')
  const recordCount = (): number => imageToSnapshot(cluster.image).records.length
  const emptyCount = recordCount()
  cluster.create(1, 1)
  const recordsPerTopic = recordCount() - emptyCount - 1
  cluster.create(RECORDS_PER_STEP + extra - recordCount() - recordsPerTopic, 1)
  expect(recordCount()).toBe(RECORDS_PER_STEP + extra)
  const encoder = new SnapshotEncoder(lazySnapshot(cluster.image))
  if (extra >= 0) expect(encoder.step()).toBeUndefined()
  expect(Buffer.concat(encoder.step() ?? []).equals(MetadataSnapshot.encode(imageToSnapshot(cluster.image)).finish())).toBe(true)
})

it('the log commits batches during a large snapshot, and keeps them', async () => {
  const snapshotEvery = 4 * RECORDS_PER_STEP
  const store = new MemoryRaftStore()
  const options = { store, firstVoters: [voter(1)], snapshotEvery }
  const log = await start(new Hub(), 1, options)
  const { names } = followNames(await activeOf([log]))
  while (names.length < snapshotEvery) await Promise.all(Array.from({ length: 1000 }, (_, at) => log.propose(batchOf(`t${at}`))))
  await log.propose(batchOf('during'))
  expect(log.publisher.snapshotVersion).toBe(0)
  await expect.poll(() => log.publisher.snapshotVersion).toBe(snapshotEvery)
  await log.close()
  expect(decodeSnapshot((await store.load()).snapshot?.data ?? Buffer.alloc(0)).metadata.records).toHaveLength(snapshotEvery)
  expect(followNames(await activeOf([await start(new Hub(), 1, options)])).names).toEqual(names)
})
