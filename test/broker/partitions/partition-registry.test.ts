import { expect, it, vi } from 'vitest'
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { parseTopicConfig } from '../../../protocol/settings/topic-config.ts'
import { overwrite, PARTITION, readWhole } from '../../log/support.ts'
import { idOf } from '../../controller/fixtures.ts'
import { ReplicaCluster, TOPIC } from './replication/replica-cluster.ts'

const NOTHING = {
  changedTopics: [],
  createdTopics: [],
  removedTopics: [],
  changedPartitions: [],
  changedNodes: [],
  removedNodes: [],
  changedAccess: [],
  changedGroups: [],
}

it('a replica that is removed and reassigned twice before the node processes the changes is eventually opened', async () => {
  const cluster = new ReplicaCluster(31)
  await cluster.begin()
  const registry = cluster.nodes[2]?.running?.registry
  const here = cluster.image.topics.get(TOPIC) as TopicMetadata
  const elsewhere = { ...here, partitions: here.partitions.map((metadata) => ({ ...metadata, replicas: [1, 2], isr: [1, 2] })) }
  for (const topic of [elsewhere, here, elsewhere, here]) registry?.apply({ ...NOTHING, changedTopics: [topic] })
  await cluster.time.advance(2000)
  expect(registry?.peekById(here.topicId, 0)).toBeDefined()
})

it('a replica found corrupt during truncation is fetched again as soon as it is no longer trusted', async () => {
  const cluster = new ReplicaCluster(5)
  await cluster.begin()
  const leader = cluster.nodes[cluster.state.leader - 1]
  const follower = cluster.nodes.find((node) => node !== leader)
  const partition = follower?.partition
  const registry = follower?.running?.registry
  if (leader === undefined || follower === undefined || partition === undefined || registry === undefined) throw new Error('no follower')
  for (let count = 0; count < 20; count++) {
    cluster.produce(leader)
    await cluster.time.advance(20)
  }
  await cluster.time.advance(1000)
  const path = `${PARTITION}/00000000000000000000.log`
  const content = await cluster.run(readWhole(follower.files, path))
  await cluster.run(overwrite(follower.files, path, content.fill(0xee, content.length - 75, content.length - 40)))
  await expect(cluster.run(registry.truncate(partition, 15))).rejects.toMatchObject({ code: 'CORRUPT_LOG' })
  expect(registry.failures()).toMatchObject([{ error: { code: 'CORRUPT_LOG' } }])
  const here = cluster.image.topics.get(TOPIC) as TopicMetadata
  const isr = cluster.state.isr.filter((id) => id !== follower.nodeId)
  const partitions = here.partitions.map((metadata) => ({
    ...metadata,
    isr,
    elr: [],
    leaderEpoch: metadata.leaderEpoch + 1,
    partitionEpoch: metadata.partitionEpoch + 1,
  }))
  for (const { running } of cluster.nodes) running?.registry.apply({ ...NOTHING, changedTopics: [{ ...here, partitions }] })
  await cluster.time.advance(3000)
  expect(registry.failures()).toEqual([])
  expect(follower.partition?.log.logEndOffset).toBe(leader.partition?.log.logEndOffset)
})

it('a node finishes opening its partitions while topics are continuously created', async () => {
  const cluster = new ReplicaCluster(7)
  await cluster.begin()
  const [node] = cluster.nodes
  const registry = node?.running?.registry
  if (node === undefined || registry === undefined) throw new Error('no node')
  vi.spyOn(node.files, 'makeDirectory').mockReturnValue(new Promise(() => {}))
  const here = cluster.image.topics.get(TOPIC) as TopicMetadata
  registry.apply({ ...NOTHING, changedTopics: [{ ...here, name: 'later', topicId: idOf(77) }] })
  let isOpen = false
  void registry.openAll(cluster.image).then(() => {
    isOpen = true
  })
  await cluster.time.advance(1000)
  expect(isOpen).toBe(true)
})

it('a partition with fewer replicas than min.insync.replicas acknowledges writes when all of them are in sync', async () => {
  const cluster = new ReplicaCluster(9, 1)
  await cluster.begin({})
  const partition = cluster.nodes[0]?.partition
  if (partition === undefined) throw new Error('no partition')
  const produced = (): Promise<void> => {
    cluster.produce(cluster.nodes[0] as (typeof cluster.nodes)[number])
    return cluster.time.advance(50)
  }
  await produced()
  partition.configure(parseTopicConfig({ 'min.insync.replicas': '2' }))
  await produced()
  expect(partition.highWatermark).toBe(2)
  expect(cluster.acknowledged.size).toBe(2)
})
