/**
 * Checks for the recovery phase after the last fault: all nodes return, every send completes, the replicas converge, and no
 * acknowledged record is lost.
 */
import type { Partition } from '../../broker/partitions/partition.ts'
import { DOUBLINGS_MAX, SLOW_DISK_PROBATION_MS } from '../../controller/liveness/demotions.ts'
import type { PartitionLog } from '../../log/partition-log.ts'
import { readLastOffset } from '../../protocol/records/batch-header.ts'
import { splitBatches } from '../../protocol/records/batch-reader.ts'
import type { SimCluster } from './cluster.ts'
import type { GroupWorkload } from './group-workload.ts'
import type { History } from './history.ts'
import { Broken } from './oracles.ts'
import type { QueueWorkload } from './queue-workload.ts'
import { reasonOf } from './trace.ts'
import { SimReader } from './workload.ts'

/** Deadline for recovery. Longer than the session timeouts, elections and retry backoffs combined. */
export const HEAL_MS = 60_000

const PROBATION_MAX_MS = SLOW_DISK_PROBATION_MS * 2 ** DOUBLINGS_MAX

export async function checkRecovery(cluster: SimCluster, history: History, topics: readonly string[]): Promise<void> {
  const whole = await cluster.until(() => cluster.isWhole, HEAL_MS)
  if (!whole)
    throw new Broken(
      `nodes do not come back: ${cluster.nodes.map((node) => `n${node.nodeId} ${stateOf(cluster, node.nodeId)}`).join(', ')}`,
    )
  if (!(await cluster.until(() => history.isSettled, HEAL_MS))) {
    const open = history.sends.filter(({ outcome }) => outcome === 'open').map(({ value }) => value)
    throw new Broken(`sends do not end: ${open.join(', ')}`)
  }
  await untilConverged(cluster, topics)
  for (const topic of topics) {
    const reader = new SimReader(cluster, history, `final-${topic}`)
    const final = await cluster.run(reader.readAll(topic), HEAL_MS)
    cluster.oracles.check()
    history.checkFinal(topic, final)
    // Wait for the replicas to converge again, because a restarted node may have been assigned replicas during the read.
    await untilConverged(cluster, [topic])
    await checkSameBytes(cluster, topic)
  }
}

/** Checks that every partition has an owner and that no committed offset was lost. */
export async function checkGroupRecovery(cluster: SimCluster, group: GroupWorkload): Promise<void> {
  if (!(await cluster.until(() => group.isWell && group.checks.acknowledgedCount > 0, HEAL_MS)))
    throw new Broken(`the group does not become well again: ${group.describe()}`)
  await cluster.run(group.checkFinal(), HEAL_MS)
  cluster.oracles.check()
}

/** Checks that every job was processed and that the queue reports it as finished. */
export async function checkQueueRecovery(cluster: SimCluster, queue: Pick<QueueWorkload, 'unfinished'>): Promise<void> {
  const reported = new Set<string>()
  let untilMs = 0
  for (let left = await cluster.run(queue.unfinished()); left !== undefined; left = await cluster.run(queue.unfinished())) {
    // A long run can leave a backlog that takes minutes, so progress extends the deadline.
    if (!reported.has(left)) untilMs = cluster.time.nowMs + HEAL_MS
    reported.add(left)
    if (cluster.time.nowMs > untilMs) throw new Broken(`jobs are left: ${left}`)
    await cluster.advance(500)
  }
  cluster.oracles.check()
}

export async function untilConverged(cluster: SimCluster, topics: readonly string[]): Promise<void> {
  const degraded = (): number[] => [...cluster.image.nodes.values()].flatMap(({ nodeId, degradation }) => (degradation ? nodeId : []))
  if (!(await cluster.until(() => degraded().length === 0, PROBATION_MAX_MS + HEAL_MS)))
    throw new Broken(`node ${degraded().join()} is not readmitted`)
  if (!(await cluster.until(() => topics.every((topic) => isConverged(cluster, topic)), HEAL_MS)))
    throw new Broken(`replicas do not become the same: ${topics.map((topic) => describe(cluster, topic)).join('; ')}`)
}

function partitionsOf(cluster: SimCluster, topic: string): (Partition | undefined)[][] {
  const { partitions } = cluster.image.topics.get(topic) ?? { partitions: [] }
  return partitions.map((state, number) => state.replicas.map((id) => cluster.partitionOf(cluster.node(id), topic, number)))
}

/** Whether all replicas are in the ISR and have the same log end offset, with all records committed. */
function isConverged(cluster: SimCluster, topic: string): boolean {
  const states = cluster.image.topics.get(topic)?.partitions ?? []
  return partitionsOf(cluster, topic).every((replicas, number) => {
    const state = states[number]
    const leader = replicas.find((replica) => replica?.isLeader)
    if (state === undefined || leader === undefined || state.isr.length !== state.replicas.length) return false
    const end = leader.log.logEndOffset
    return (
      leader.highWatermark === end && replicas.every((replica) => replica?.log.flushedOffset === end && replica.log.logEndOffset === end)
    )
  })
}

export async function checkSameBytes(cluster: SimCluster, topic: string): Promise<void> {
  for (const replicas of partitionsOf(cluster, topic)) {
    const logs = replicas.map((replica) => (replica as Partition).log)
    const batches = await cluster.run(Promise.all(logs.map((log) => batchesOf(log, log.logEndOffset))))
    // Each replica deletes archived records at its own time.
    const from = Math.max(...replicas.map((replica) => replica?.archiveState?.localStartOffset ?? 0))
    const [first, ...others] = batches.map((all) => Buffer.concat(all.filter((batch) => readLastOffset(batch) >= from)))
    for (const other of others)
      if (!other.equals(first as Buffer)) throw new Broken(`replicas of ${topic} differ: ${describe(cluster, topic)}`)
  }
}

/** Reads all batches of a log below `endOffset`. Retention and compaction may run meanwhile. */
export async function batchesOf(log: Pick<PartitionLog, 'logStartOffset' | 'read'>, endOffset: number): Promise<Buffer[]> {
  const batches: Buffer[] = []
  for (let next = 0; Math.max(next, log.logStartOffset) < endOffset;) {
    const read = (await log.read(Math.max(next, log.logStartOffset), 1 << 20, endOffset)).flatMap(splitBatches)
    batches.push(...read)
    next = read.length === 0 ? endOffset : readLastOffset(read.at(-1) as Buffer) + 1
  }
  return batches
}

function describe(cluster: SimCluster, topic: string): string {
  const states = cluster.image.topics.get(topic)?.partitions ?? []
  return states
    .map(({ leader, leaderEpoch, isr, elr, replicas }, number) => {
      const ends = replicas.map((id) => {
        const replica = cluster.partitionOf(cluster.node(id), topic, number)
        return replica === undefined
          ? `n${id} has none`
          : `n${id} ${replica.log.flushedOffset}/${replica.log.logEndOffset} hw ${replica.highWatermark}`
      })
      return `${topic}-${number}: leader ${leader} epoch ${leaderEpoch}, ISR ${isr.join()}, ELR ${elr.join()}, ${ends.join(', ')}`
    })
    .join('; ')
}

function stateOf(cluster: SimCluster, nodeId: number): string {
  const { life } = cluster.node(nodeId)
  if (life === undefined) return 'is down'
  if (life.failure !== undefined) return `failed: ${reasonOf(life.failure)}`
  if (!life.isStarted) return 'is starting'
  return cluster.image.nodes.get(nodeId)?.fenced === true ? 'is fenced' : 'is up'
}
