/** Late settlement, plain expiry, the complete purge and job retention while nodes fail. */
import { expect, it, vi } from 'vitest'
import type { Broker } from '../../../broker/broker.ts'
import { UNLIMITED_ATTEMPTS } from '../../../broker/queues/state/attempts.ts'
import { ensureQueue } from '../../../broker/queues/operations/ensure-queue.ts'
import { type ReceiveRequest, receiveJobs, settleJobs } from '../../../broker/queues/operations/jobs.ts'
import { nodeContext } from '../../../broker/records/node-context.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

const QUEUE = { topic: TOPIC, group: 'g' }
const RULES = { 'jobs.late.settlement': 'true', 'jobs.lease.expiry': 'count' }
const AGING = { config: { retentionCheckMs: 500 }, configs: { ...RULES, 'jobs.retention.ms': '20s' } }

/** Runs an operation on a node that does not lead the partition. */
async function onNode<Result>(
  s: Scenario,
  run: (context: ReturnType<typeof nodeContext>, broker: Broker) => Promise<Result>,
): Promise<Result> {
  const broker = s.followers[0].life?.inside?.broker() as Broker
  return s.cluster.run(run(nodeContext(broker, 'test'), broker))
}

async function receive(s: Scenario, worker: string, changes: Partial<ReceiveRequest> = {}): Promise<number[]> {
  const wanted = { max: 10, leaseMs: 1000, attemptsMax: UNLIMITED_ATTEMPTS, isOrdered: false, fromEnd: false, ...changes }
  const jobs = await onNode(s, (context, broker) => receiveJobs(context, broker, { ...QUEUE, worker }, wanted, 5000))
  return jobs.map(({ record }) => record.offset)
}

async function acknowledges(s: Scenario, worker: string, offset: number): Promise<boolean> {
  const settlements = [{ offset, attempt: 0, outcome: { kind: 'done' } }] as const
  return (await onNode(s, (context, broker) => settleJobs(context, broker, { ...QUEUE, worker }, 0, settlements))).lost.length === 0
}

const statsOf = async (s: Scenario) => (await s.cluster.run(s.admin.queues.describe(QUEUE)))[0]

async function restartAll(s: Scenario): Promise<void> {
  for (const node of s.cluster.nodes) node.kill()
  for (const node of s.cluster.nodes) node.start()
  await s.advance(3000)
  await vi.dynamicImportSettled()
  await s.until('the cluster has recovered', () => s.cluster.isWhole && s.cluster.leaderOf(TOPIC) !== undefined)
}

it('late receipts, exhausted attempts and a complete purge survive restarts', () =>
  play({ configs: RULES }, async (s) => {
    await s.send(3)
    expect(await receive(s, 'a', { max: 2, attemptsMax: 1 })).toEqual([0, 1])
    await s.advance(2000)
    await restartAll(s)
    expect(await acknowledges(s, 'a', 0)).toBe(true)
    expect(await receive(s, 'b', { attemptsMax: 1, leaseMs: 60_000 })).toEqual([2])
    expect(await acknowledges(s, 'a', 1)).toBe(false)
    await s.cluster.run(s.admin.queues.purgeCompletely(QUEUE))
    await restartAll(s)
    expect(await acknowledges(s, 'b', 2)).toBe(false)
    expect(await receive(s, 'c')).toEqual([])
    expect(await statsOf(s)).toMatchObject({ completed: 1, deadLettered: 1, purged: 1 })
  }))

it('job retention drops a job that is leased again as soon as its lease expires', () =>
  play(AGING, async (s) => {
    await s.send(1)
    const sentMs = s.cluster.time.nowMs
    for (let count = 0; (await receive(s, `w${count}`, { leaseMs: 3000 })).length > 0; count++)
      expect(s.cluster.time.nowMs - sentMs).toBeLessThan(22_000)
    expect(await statsOf(s)).toMatchObject({ expired: 1, failed: 7 })
    expect(s.countOf('queue.jobs-expired')).toBe(1)
  }))

it('job retention releases the retention hold of a queue that never had a worker', () =>
  play({ ...AGING, configs: { ...AGING.configs, 'retention.ms': '1s', 'retention.hold.unfinished': 'true' } }, async (s) => {
    s.acceptDeletion()
    await s.send(3)
    await onNode(s, (context, broker) => ensureQueue(context, broker, QUEUE))
    await restartAll(s)
    expect(await statsOf(s)).toMatchObject({ ready: 3, expired: 0 })
    await s.until('the records are deleted', () => s.cluster.partitionOf(s.node(1), TOPIC)?.log.logStartOffset === 3, 60_000)
    expect(await statsOf(s)).toMatchObject({ ready: 0, expired: 3 })
  }))
