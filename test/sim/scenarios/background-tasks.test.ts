/** Background tasks that fail because of disk faults or missing replicas. */
import { expect, it, vi } from 'vitest'
import type { TaskFailure } from '../../../broker/limits/failing-tasks.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { QUEUE_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { SIM_CONFIG } from '../cluster.ts'
import type { SimNode } from '../node.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

const CONFIG = {
  retentionCheckMs: 2000,
  compactionCheckMs: 2000,
  groups: { ...SIM_CONFIG.groups, offsetsPartitions: 1 },
  queues: { ...SIM_CONFIG.queues, statePartitions: 1 },
}

const ONE_NODE = { nodeCount: 1, replicas: 1, config: CONFIG }

const failuresOf = (node: SimNode): TaskFailure[] => node.life?.inside?.broker()?.failingTasks.list() ?? []

/** A node imports modules on first use, which takes real time, so each step waits for pending imports. */
async function until(s: Scenario, what: string, isTrue: () => boolean): Promise<void> {
  for (let step = 0; !isTrue(); step++) {
    if (step > 900) throw new Error(`not within 90 s: ${what}`)
    await s.advance(100)
    await vi.dynamicImportSettled()
  }
}

async function untilFailing(s: Scenario, node: SimNode, task: string, name: string): Promise<void> {
  await until(s, `${task} is reported`, () => failuresOf(node).length > 0)
  expect(failuresOf(node)).toMatchObject([{ task, subject: { name } }])
}

const untilRecovered = (s: Scenario, node: SimNode): Promise<void> => until(s, 'the report has ended', () => failuresOf(node).length === 0)

/** Starts a worker that never finishes its job, and returns the coordinator of its queue. */
async function leaseJob(s: Scenario, group = 'crew', leaseMs = 3000): Promise<SimNode> {
  let hasBegun = false
  await s.send(1)
  const worker = s.cluster.openClient(group)
  const handler = (): Promise<never> => {
    hasBegun = true
    return new Promise(() => {})
  }
  void worker.tm.queue(TOPIC, { group }).work(handler, { lease: leaseMs })
  await until(s, 'the job has begun', () => hasBegun)
  worker.process.kill()
  return s.cluster.leaderOf(QUEUE_STATE_TOPIC) as SimNode
}

it('reports failing compaction until it succeeds', () =>
  play({ ...ONE_NODE, configs: { 'cleanup.policy': 'compact', 'segment.ms': '1000' } }, async (s) => {
    s.acceptDeletion()
    s.cluster.oracles.expectsError = (_nodeId, event) => event === 'compaction.failed'
    await s.send(3)
    s.leader.disk.files.inject({ operation: 'open', code: 'EMFILE', pathEnd: '.log.cleaned', times: 9 })
    await untilFailing(s, s.leader, 'compaction', `${TOPIC}-0`)
    await untilRecovered(s, s.leader)
  }))

it('reports failing retention until the topic is deleted', () =>
  play({ ...ONE_NODE, configs: { 'retention.ms': '1000', 'segment.ms': '1000' } }, async (s) => {
    const node = s.leader
    s.acceptLoss()
    s.cluster.oracles.expectsError = (_nodeId, event) => event === 'retention.failed'
    await s.send(3)
    node.disk.files.inject({ operation: 'rename', code: 'EACCES', pathEnd: '.tmp', times: 1000 })
    await untilFailing(s, node, 'retention', `${TOPIC}-0`)
    await s.cluster.run(s.admin.deleteTopic(TOPIC))
    await untilRecovered(s, node)
  }))

it('reports a deleted file that cannot be removed, without its path, until a retry removes it', () =>
  play({ ...ONE_NODE, configs: { 'retention.ms': '1000', 'segment.ms': '1000', 'file.delete.delay.ms': '0' } }, async (s) => {
    s.acceptDeletion()
    s.leader.disk.files.inject({ operation: 'remove', code: 'EACCES', pathEnd: '.log.deleted' })
    await s.send(3)
    await untilFailing(s, s.leader, 'file-removal', 'the data directory')
    expect(failuresOf(s.leader)[0]?.error.message).toBe('EACCES; the log event trash.remove-failed names the file')
    await untilRecovered(s, s.leader)
  }))

it('reports a queue that cannot store its state until the replicas return', () =>
  play({ config: CONFIG }, async (s) => {
    const node = await leaseJob(s, 'crew', 15_000)
    // The expiry of this lease is the write that shrinks the ISR.
    await leaseJob(s, 'early')
    const fetches = s.cluster.network.hold(({ to, path }) => to === `n${node.nodeId}` && path === '/tidemark.v1.Replica/Fetch')
    await untilFailing(s, node, 'queue-timeouts', `queue crew of ${TOPIC}-0`)
    fetches.release()
    await untilRecovered(s, node)
  }))

it('reports a shard that cannot be loaded on the node that leads it', () =>
  play({ config: CONFIG }, async (s) => {
    const { cluster, admin } = s
    const first = await leaseJob(s)
    const second = cluster.followersOf(QUEUE_STATE_TOPIC)[0] as SimNode
    const lead = async ({ nodeId }: SimNode): Promise<void> => {
      await cluster.run(admin.cluster.reassign(QUEUE_STATE_TOPIC, 0, [nodeId, ...[1, 2, 3].filter((id) => id !== nodeId)]))
      await cluster.run(admin.cluster.electLeaders([{ topic: QUEUE_STATE_TOPIC }]))
    }
    const builder = new BatchBuilder()
    builder.append(Buffer.from('malformed'), Buffer.from('malformed'), 0)
    cluster.partitionOf(first, QUEUE_STATE_TOPIC)?.append(builder.buildSync())
    await s.advance(500)
    await lead(second)
    await untilFailing(s, second, 'shard-load', `${QUEUE_STATE_TOPIC}-0`)
    await lead(first)
    await untilRecovered(s, second)
    await untilFailing(s, first, 'shard-load', `${QUEUE_STATE_TOPIC}-0`)
  }))

it('reports nothing during a failover', () =>
  play({ config: CONFIG }, async (s) => {
    const node = await leaseJob(s)
    node.kill()
    for (let step = 0; step < 200; step++) {
      await s.advance(100)
      expect(s.cluster.nodes.flatMap(failuresOf)).toEqual([])
    }
    expect(s.cluster.leaderOf(QUEUE_STATE_TOPIC)?.isUp).toBe(true)
  }))
