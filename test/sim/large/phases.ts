/** The life of a large cluster. Each phase checks its result, and returns a summary. */
import assert from 'node:assert/strict'
import { isReassigning } from '../../../controller/metadata/lookup.ts'
import { REASSIGNMENTS_MAX } from '../../../controller/metadata/move-slots.ts'
import { imageFromSnapshot } from '../../../controller/metadata/snapshot.ts'
import { RestorePoint } from '../../../protocol/gen/tidemark/v1/archive_records.ts'
import { sleep } from '../../../protocol/retry.ts'
import type { LargeCluster } from './cluster.ts'

export interface Size {
  readonly nodes: number
  readonly partitions: number
}

const TOPIC_PARTITIONS = 20
const NEW_TOPIC_EVERY_MS = 50
const ATTEMPTS_MAX = 20
const DRAINED_ID = 2
const LOST_RACK = 'rack-0'

export const PHASES: Readonly<Record<string, (cluster: LargeCluster, size: Size) => Promise<string>>> = {
  async 'Create the topics'(cluster, { nodes, partitions }) {
    await cluster.start(nodes)
    while (cluster.image.partitionCount < partitions) await cluster.run(cluster.createTopic(TOPIC_PARTITIONS))
    for (const broker of cluster.brokers) await cluster.run(broker.startArchiving())
    return `${cluster.image.topics.size} topics`
  },

  async Archive(cluster) {
    const { version } = cluster.image
    await cluster.run(sleep(30_000, cluster.time))
    const perSecond = Math.round((cluster.image.version - version) / 30)
    assert.ok(perSecond > 0 && perSecond <= 2000 / cluster.brokers.length, `${perSecond} batches a second`)
    return `${4 * cluster.brokers.length} commits a second in ${perSecond} metadata batches`
  },

  async 'Restore point while topics are created'(cluster) {
    const attempts = await takePoint(cluster)
    assert.equal(attempts, 1)
    return `attempt ${attempts} succeeded`
  },

  async 'Drain a node, with a restore point'(cluster, { nodes }) {
    const left = (): number => cluster.countPartitions(({ replicas }) => replicas.includes(DRAINED_ID))
    const count = left()
    await cluster.run(cluster.controller.alterNodes({ nodes: [{ nodeId: DRAINED_ID, action: 'drain' }] }))
    await cluster.run(sleep(5000, cluster.time))
    const moves = [...cluster.image.topics.values().flatMap(({ partitions }) => partitions.filter(isReassigning))]
    assert.equal(moves.length, REASSIGNMENTS_MAX * Math.floor(nodes / 4))
    assert.ok(
      Map.groupBy(moves, ({ addingReplicas }) => addingReplicas[0])
        .values()
        .every(({ length }) => length <= REASSIGNMENTS_MAX),
    )
    const attempts = await takePoint(cluster)
    assert.ok(cluster.resumedCount > 0 && left() > 0, 'leaders have changed during the point')
    await cluster.until('the node is drained', () => left() === 0)
    assert.equal(
      cluster.countPartitions(({ replicas }) => new Set(replicas.map((id) => id % 3)).size < 3),
      0,
      'replicas share no rack',
    )
    return `${count} replicas, ${moves.length} at a time; attempt ${attempts} succeeded, ${cluster.resumedCount} partitions resumed`
  },

  async 'Lose a rack'(cluster) {
    const lost = cluster.brokers.filter(({ rack }) => rack === LOST_RACK)
    for (const broker of lost) broker.isUp = false
    await cluster.until('the rack is fenced', () => lost.every(({ nodeId }) => cluster.image.nodes.get(nodeId)?.fenced))
    assert.equal(
      cluster.countPartitions(({ leader, isr }) => cluster.brokers[leader - 1]?.isUp !== true || isr.length !== 2),
      0,
    )
    assert.ok(cluster.largestBatchRecords <= 11_000, `a batch changes ${cluster.largestBatchRecords} partitions`)
    return `${lost.length} nodes fenced, no partition offline`
  },

  'Restore point without the rack': async (cluster) => `attempt ${await takePoint(cluster)} succeeded`,

  async 'The rack returns'(cluster) {
    for (const broker of cluster.brokers) broker.isUp = true
    await cluster.until(
      'the leaders are back',
      () => cluster.countPartitions(({ leader, replicas, isr }) => leader !== replicas[0] || isr.length < 3) === 0,
    )
    assert.deepEqual(new Set(cluster.warnings), new Set(['nodes.fenced']))
    return 'all replicas in sync, preferred leaders'
  },
}

/** Takes a restore point while topics are created, and returns the number of attempts. */
async function takePoint(cluster: LargeCluster): Promise<number> {
  await cluster.run(sleep(200, cluster.time))
  const before = cluster.image
  const creating = cluster.time.every(NEW_TOPIC_EVERY_MS, () => void cluster.createTopic(1))
  let attempts = 0
  for (let isTaken = false; !isTaken;) {
    attempts++
    isTaken = await cluster.run(sleep(2 * NEW_TOPIC_EVERY_MS, cluster.time).then(() => cluster.taker.take(true))).then(
      () => true,
      (error: Error) => (attempts < ATTEMPTS_MAX ? false : Promise.reject(error)),
    )
  }
  creating.cancel()
  const { metadata, partitions } = RestorePoint.decode(cluster.newestPoint as Buffer)
  assert.equal(
    new Set(partitions.map(({ topicId, partition }) => `${topicId} ${partition}`)).size,
    metadata && imageFromSnapshot(metadata).partitionCount,
  )
  assert.equal(
    partitions.filter(({ topicId, manifest }) => before.topicNamesById.has(topicId) && manifest !== '').length,
    before.partitionCount,
  )
  return attempts
}
