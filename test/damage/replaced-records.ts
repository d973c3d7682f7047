/** Replaces records of a node with others of the same size, at the same offsets and file positions. */
import type { Tidemark } from '../../client/index.ts'
import type { SimCluster } from '../sim/cluster.ts'
import { must } from '../sim/oracles.ts'
import { RECREATED, TRUNCATED } from './workload.ts'

/** The values of the replaced records. */
export const STALE = { deleted: 'old topic', truncated: 'old epoch' }

/** Deletes a topic and creates it again. Both topics have the same leader epochs, so replication cannot tell their records apart. */
export async function recreateTopic(cluster: SimCluster, tm: Tidemark, leaderId: number): Promise<void> {
  for (const values of [Array<string>(3).fill(STALE.deleted), ['new topic', 'new topic']]) {
    await cluster.run(tm.admin.deleteTopic(RECREATED))
    await cluster.run(tm.admin.createTopic(RECREATED, { partitions: 1, replicas: cluster.nodes.length }))
    await lead(cluster, tm, RECREATED, leaderId)
    const producer = tm.producer()
    for (const value of values) await cluster.run(producer.send(RECREATED, { value }))
  }
}

/** Makes the leader write a record that no follower receives, and truncate it after a failover. It then leads again. */
export async function divergeLog(cluster: SimCluster, tm: Tidemark, leaderId: number): Promise<void> {
  const logOf = () => cluster.partitionOf(cluster.node(leaderId), TRUNCATED)?.log
  // The first write after a start bypasses the journal.
  await cluster.run(tm.producer().send(TRUNCATED, { value: 'committed' }))
  const endOffset = (logOf()?.logEndOffset ?? 0) + 1
  const hold = cluster.network.hold(({ from, path, isAnswer }) => from === `n${leaderId}` && isAnswer && path.endsWith('Replica/Fetch'))
  const lost = cluster.openClient()
  lost.tm
    .producer()
    .send(TRUNCATED, { value: STALE.truncated })
    .catch(() => {})
  must(await cluster.until(() => logOf()?.flushedOffset === endOffset, 10_000), 'the leader does not write the record')
  lost.process.kill()
  await lead(cluster, tm, TRUNCATED, cluster.nodes.length)
  hold.release()
  await cluster.run(tm.producer().send(TRUNCATED, { value: 'new epoch' }))
  await lead(cluster, tm, TRUNCATED, leaderId)
}

async function lead(cluster: SimCluster, { admin }: Tidemark, topic: string, leaderId: number): Promise<void> {
  const others = cluster.nodes.map(({ nodeId }) => nodeId).filter((nodeId) => nodeId !== leaderId)
  await cluster.run(admin.cluster.reassign(topic, 0, [leaderId, ...others]))
  must(await cluster.until(() => cluster.stateOf(topic)?.isr.includes(leaderId) === true, 10_000), `node ${leaderId} is not in sync`)
  await cluster.run(admin.cluster.electLeaders([{ topic }]))
  const isLeader = (): boolean => cluster.partitionOf(cluster.node(leaderId), topic)?.isLeader === true
  must(await cluster.until(isLeader, 10_000), `node ${leaderId} does not lead ${topic}`)
}
