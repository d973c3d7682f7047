/**
 * The liveness invariant: once faults and clients have stopped, every request ends and the cluster stops writing.
 *
 * A request has ended when its handler has finished. The clients cannot check that, because a retry hides a handler that never finishes.
 */
import type { SimCluster } from './cluster.ts'
import type { SimNode } from './node.ts'
import { Broken } from './oracles.ts'
import { HEAL_MS } from './recovery-checks.ts'

/** How long the cluster must not write. It is longer than a node's session and than the periods of retention, compaction and archiving. */
const QUIET_MS = 2000

const POLL_MS = 100

/** Kills all clients, and waits until the cluster is idle. Call it last, after the faults have been repaired. */
export async function checkLiveness(cluster: SimCluster): Promise<void> {
  const { time, pace } = cluster
  const deadlineMs = time.nowMs + HEAL_MS * pace
  cluster.killClients()
  // Nodes always send heartbeats and long polls to each other, so later requests do not count.
  const cutoffMs = time.nowMs + POLL_MS
  for (let lastWriteMs = time.nowMs, writers: string[] = []; ;) {
    const before = writeCounts(cluster)
    await cluster.advance(POLL_MS * pace)
    const changed = [...writeCounts(cluster)].filter(([name, count]) => before.get(name) !== count).map(([name]) => name)
    if (changed.length > 0) [lastWriteMs, writers] = [time.nowMs, changed]
    const problems = cluster.nodes.flatMap((node) => unfinishedRequests(node, cutoffMs))
    if (time.nowMs - lastWriteMs < QUIET_MS * pace) problems.push(`writes continue to ${writers.join(', ')}`)
    if (problems.length === 0) return
    if (time.nowMs > deadlineMs) throw new Broken(`the cluster does not become idle without clients: ${problems.join('; ')}`)
  }
}

/** Counters that change with every write. Those of the metadata and the partitions serve to name the cause of disk writes. */
function writeCounts(cluster: SimCluster): Map<string, number> {
  const counts = new Map([
    ['the metadata log', cluster.image.version],
    ['the object store', cluster.bucket.writeCount],
  ])
  for (const { host, life } of cluster.nodes) {
    counts.set(`the disk of ${host}`, cluster.diskWriteCounts.get(host) ?? 0)
    for (const { name, log, isLeader } of life?.inside?.broker()?.partitions.open() ?? []) if (isLeader) counts.set(name, log.logEndOffset)
  }
  return counts
}

function unfinishedRequests({ host, life }: SimNode, cutoffMs: number): string[] {
  if (life?.process.isAlive !== true) return []
  const names = new Set([...life.process.requests].filter(({ startedMs }) => startedMs <= cutoffMs).map(({ name }) => name))
  // A produce request on a stream has no handler of its own, but holds memory until it ends.
  if ((life.inside?.broker()?.produceBudget.usedBytes ?? 0) > 0) names.add('Produce')
  return [...names].map((name) => `${name} does not end on ${host}`)
}
