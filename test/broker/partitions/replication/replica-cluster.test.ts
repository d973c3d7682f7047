/** Replicas in one process. Acknowledged records survive crashes, network partitions and failovers, and all replicas converge. */
import { describe, expect, it } from 'vitest'
import { describePartition } from '../../../../broker/records/operations/logs.ts'
import type { Partition } from '../../../../broker/partitions/partition.ts'
import { contentOf } from '../../../log/support.ts'
import { ReplicaCluster } from './replica-cluster.ts'

type Node = ReplicaCluster['nodes'][number]

function partitionOf(node: Node | undefined): Partition {
  const partition = node?.partition
  if (partition === undefined) throw new Error('the node has no open replica')
  return partition
}

function leaderOf(cluster: ReplicaCluster): Node {
  return cluster.nodes[cluster.state.leader - 1] as Node
}

function followersOf(cluster: ReplicaCluster): Node[] {
  return cluster.nodes.filter(({ nodeId }) => nodeId !== cluster.state.leader)
}

async function produce(cluster: ReplicaCluster, node: Node, count: number): Promise<void> {
  for (let i = 0; i < count; i++) {
    cluster.produce(node)
    await cluster.time.advance(5)
  }
}

async function bytesOf({ log }: Partition): Promise<string> {
  const chunks: Buffer[] = []
  for (let next = log.logStartOffset; next < log.logEndOffset;) {
    const read = await log.read(next, 1 << 20, log.logEndOffset)
    chunks.push(...read)
    next = (await contentOf(log, next)).at(-1)?.[0] ?? next
    next++
  }
  return Buffer.concat(chunks).toString('hex')
}

/** Restores all nodes and links, and checks that the cluster recovers with no acknowledged record missing. */
async function checkConverged(cluster: ReplicaCluster): Promise<void> {
  cluster.lossiness = 0
  cluster.network.heal()
  for (const node of cluster.nodes) {
    if (node.running === undefined) await cluster.start(node)
    cluster.unfence(node)
  }
  cluster.deliverAll()
  for (let round = 0; round < 200 && !isConverged(cluster); round++) {
    await cluster.time.advance(100)
    cluster.deliverAll()
    cluster.check()
  }
  const partitions = cluster.nodes.map(partitionOf)
  expect(new Set(cluster.state.isr)).toEqual(new Set([1, 2, 3]))
  const end = partitionOf(leaderOf(cluster)).log.logEndOffset
  expect(partitions.map(({ log }) => log.logEndOffset)).toEqual([end, end, end])
  expect(partitionOf(leaderOf(cluster)).highWatermark).toBe(end)
  const [first, ...others] = await Promise.all(partitions.map(bytesOf))
  for (const other of others) expect(other).toBe(first)
  const present = new Map((await contentOf(partitionOf(cluster.nodes[0]).log)).map(([offset, value]) => [value, offset]))
  for (const [value, offset] of cluster.acknowledged) expect(present.get(value), `${value} was acknowledged at ${offset}`).toBe(offset)
  expect(cluster.errors).toEqual([])
}

function isConverged(cluster: ReplicaCluster): boolean {
  const leader = leaderOf(cluster)?.partition
  if (leader === undefined || cluster.state.isr.length < 3) return false
  const { logStartOffset, logEndOffset } = leader.log
  const isSame = ({ partition }: Node): boolean =>
    partition?.log.logEndOffset === logEndOffset && partition.log.logStartOffset === logStartOffset
  return leader.highWatermark === logEndOffset && cluster.nodes.every(isSame)
}

describe('three replicas', () => {
  it('acknowledge records that all have flushed, and send the high watermark to followers', async () => {
    const cluster = new ReplicaCluster(1)
    await cluster.begin()
    await produce(cluster, leaderOf(cluster), 20)
    await cluster.time.advance(1000)
    expect(cluster.acknowledged.size).toBe(20)
    expect(cluster.nodes.map(({ partition }) => partition?.highWatermark)).toEqual([20, 20, 20])
    await checkConverged(cluster)
  })

  it('continue without a partitioned replica, and readmit it when it has caught up', async () => {
    const cluster = new ReplicaCluster(2)
    await cluster.begin()
    const leader = leaderOf(cluster)
    const [lost] = followersOf(cluster) as [Node, Node]
    cluster.network.cut(leader.nodeId, lost.nodeId)
    await produce(cluster, leader, 3)
    expect(cluster.acknowledged.size).toBe(0)
    await cluster.time.advance(1500)
    expect(cluster.acknowledged.size).toBe(3)
    expect(cluster.state.isr).not.toContain(lost.nodeId)
    await produce(cluster, leader, 3)
    await checkConverged(cluster)
  })

  it('reject writes with fewer than two in sync', async () => {
    const cluster = new ReplicaCluster(3)
    await cluster.begin()
    const leader = leaderOf(cluster)
    for (const follower of followersOf(cluster)) cluster.fence(follower)
    cluster.deliverAll()
    const partition = partitionOf(leader)
    expect(() => partition.checkEnoughReplicas()).toThrow(expect.objectContaining({ code: 'NOT_ENOUGH_REPLICAS', outcome: 'failed' }))
    expect(cluster.state.elr.length).toBeGreaterThan(0)
    await checkConverged(cluster)
  })

  it('notify a waiting producer that its records may still commit when the ISR falls below two', async () => {
    const cluster = new ReplicaCluster(4)
    await cluster.begin()
    const partition = partitionOf(leaderOf(cluster))
    for (const follower of followersOf(cluster)) cluster.network.cut(follower.nodeId, cluster.state.leader)
    const told: (string | undefined)[] = []
    cluster.produce(leaderOf(cluster))
    partition.when('committed', partition.log.logEndOffset, Number.POSITIVE_INFINITY, (error) =>
      told.push(`${error?.code} ${error?.outcome}`),
    )
    await cluster.time.advance(20)
    for (const follower of followersOf(cluster)) cluster.fence(follower)
    cluster.deliver(leaderOf(cluster))
    expect(told).toEqual(['NOT_ENOUGH_REPLICAS_AFTER_APPEND indeterminate'])
    await checkConverged(cluster)
  })

  it('truncate records that only a deposed leader had', async () => {
    const cluster = new ReplicaCluster(5)
    await cluster.begin()
    const old = leaderOf(cluster)
    const followers = followersOf(cluster)
    await produce(cluster, old, 5)
    await cluster.time.advance(100)
    for (const follower of followers) cluster.network.cut(old.nodeId, follower.nodeId)
    await cluster.time.advance(50)
    // The old leader misses the failover, and accepts records that are never replicated.
    cluster.fence(old)
    for (const follower of followers) cluster.deliver(follower)
    for (let i = 0; i < 3; i++) cluster.produce(old)
    await produce(cluster, leaderOf(cluster), 4)
    await cluster.time.advance(300)
    expect(leaderOf(cluster)).not.toBe(old)
    expect(cluster.acknowledged.size).toBe(9)
    expect(partitionOf(old).log.logEndOffset).toBe(8)
    await checkConverged(cluster)
    expect(partitionOf(old).leaderEpoch).toBe(cluster.state.leaderEpoch)
  })

  it('a new leader does not report a high watermark before it has established one', async () => {
    const cluster = new ReplicaCluster(6)
    await cluster.begin()
    const old = leaderOf(cluster)
    await produce(cluster, old, 5)
    for (const follower of followersOf(cluster)) {
      for (const other of cluster.nodes) cluster.network.cut(other.nodeId, follower.nodeId)
    }
    cluster.fence(old)
    const next = leaderOf(cluster)
    cluster.deliver(next)
    expect(() => partitionOf(next).checkWatermarkKnown()).toThrow(
      expect.objectContaining({ code: 'OFFSET_NOT_AVAILABLE', retriable: true }),
    )
    expect(describePartition(partitionOf(next)).error).toMatchObject({ code: 'OFFSET_NOT_AVAILABLE', retriable: true })
    await checkConverged(cluster)
    expect(() => partitionOf(leaderOf(cluster)).checkWatermarkKnown()).not.toThrow()
    expect(describePartition(partitionOf(leaderOf(cluster))).error).toBeUndefined()
    // A follower returns an error instead of its own high watermark, which may be stale.
    expect(describePartition(partitionOf(followersOf(cluster)[0] as Node)).error).toMatchObject({ code: 'NOT_LEADER', retriable: true })
  })

  it('a replica that becomes leader as its disk fills up establishes the high watermark without the records it could not write', async () => {
    const cluster = new ReplicaCluster(1)
    await cluster.begin()
    const former = leaderOf(cluster)
    cluster.produce(former)
    await cluster.time.advance(250)
    const next = cluster.nodes[(cluster.state.isr.find((id) => id !== former.nodeId) as number) - 1] as Node
    const { log } = partitionOf(next)
    next.files.inject({ operation: 'write', code: 'ENOSPC', pathEnd: '.log' })
    for (let i = 0; i < 20; i++) cluster.produce(former)
    while (log.writtenOffset === log.logEndOffset) await cluster.time.advance(1)
    const taken = log.logEndOffset
    cluster.fence(former)
    cluster.deliverAll()
    expect(partitionOf(next).isLeader).toBe(true)
    await cluster.time.advance(50)
    expect(log.logEndOffset).toBeLessThan(taken)
    partitionOf(next).checkWatermarkKnown()
    await checkConverged(cluster)
  })

  it('a follower that needs deleted records restarts at the log start of the leader', async () => {
    const cluster = new ReplicaCluster(7)
    await cluster.begin()
    const leader = leaderOf(cluster)
    const [away] = followersOf(cluster) as [Node, Node]
    await produce(cluster, leader, 4)
    await cluster.time.advance(100)
    cluster.crash(away)
    cluster.fence(away)
    cluster.deliverAll()
    await produce(cluster, leader, 20)
    await cluster.time.advance(200)
    await cluster.run(partitionOf(leader).log.deleteRecordsBefore(15))
    cluster.acknowledged.clear()
    await checkConverged(cluster)
    expect(partitionOf(away).log.logStartOffset).toBe(15)
  })
})

const SEED_COUNT = Number(process.env.TIDEMARK_TEST_RUNS ?? 40)

/** Seeds that once found a bug. With seed 1228, a failover during a truncation gave the new leader the state of the old log. */
const FOUND = [1228]

async function disturb(cluster: ReplicaCluster): Promise<void> {
  const { chance, nodes, network } = cluster
  const node = nodes[Math.floor(chance() * nodes.length)] as Node
  const other = nodes[Math.floor(chance() * nodes.length)] as Node
  const kind = chance()
  if (kind < 0.45)
    for (let i = chance() * 4; i > 0; i--) cluster.produce(chance() < 0.8 && cluster.state.leader > 0 ? leaderOf(cluster) : node)
  else if (kind < 0.65) cluster.deliver(node, 1 + Math.floor(chance() * 3))
  else if (kind < 0.7) network.cut(node.nodeId, other.nodeId)
  else if (kind < 0.75) network.heal()
  else if (kind < 0.8) cluster.fence(node)
  else if (kind < 0.88) cluster.unfence(node)
  else if (kind < 0.92) cluster.crash(node)
  else if (node.running === undefined) await cluster.start(node)
  await cluster.time.advance(chance() < 0.1 ? 500 * chance() : 15 * chance())
}

describe('three replicas under random crashes, network partitions, failovers and lost responses', () => {
  it.each([...FOUND, ...Array.from({ length: SEED_COUNT }, (_, at) => 1000 + at)])(
    'keep acknowledged records and converge (seed %i)',
    async (seed) => {
      const cluster = new ReplicaCluster(seed)
      cluster.lossiness = seed % 3 === 0 ? 0.3 : 0.05
      // Some seeds allow an ISR of one. The leader then commits alone, so only that replica may be the next leader.
      await cluster.begin({ 'min.insync.replicas': seed % 5 === 0 ? '1' : '2' })
      for (let step = 0; step < 150; step++) {
        await disturb(cluster)
        cluster.check()
      }
      await checkConverged(cluster)
    },
  )
})
