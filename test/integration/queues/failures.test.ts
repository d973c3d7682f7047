/** When workers or nodes fail, every job is completed, and no job is delivered to a second worker during its lease. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, describe, expect, it } from 'vitest'
import { connect } from '../../../client/index.ts'
import { QueuesService, type WorkResponse } from '../../../protocol/gen/tidemark/v1/queues.ts'
import { ClusterProcess } from '../../support/cluster-process.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { callGrpc, type GrpcTarget, targetOf } from '../grpc-support.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { done, StreamWorker } from './worker-support.ts'

const LEASE_MS = 1500
const AT = { group: 'g', topic: 'jobs', partition: 0 }

/** Tracks the jobs that workers leased and the acknowledgements that were confirmed. */
class Ledger {
  readonly done = new Set<number>()
  /** The last worker of each job and its lease expiry, in monotonic time. Violations are collected in `wrong`. */
  readonly #held = new Map<number, { readonly worker: string; readonly untilMs: number }>()
  readonly wrong: string[] = []

  /**
   * Records the jobs that `worker` has leased. As in the client library, the lease expiry is computed from `requestedMs`, the time of the
   * request on the worker's clock.
   */
  taken(worker: string, requestedMs: number, { jobs, waitedMs }: WorkResponse): void {
    const nowMs = performance.now()
    for (const { offset, leaseMs } of jobs) {
      const holder = this.#held.get(offset)
      if (this.done.has(offset)) this.wrong.push(`${offset} is done, and ${worker} gets it`)
      if (holder !== undefined && holder.untilMs > nowMs) this.wrong.push(`${offset} is with ${holder.worker}, and ${worker} gets it`)
      this.#held.set(offset, { worker, untilMs: requestedMs + waitedMs + leaseMs })
    }
  }

  settled({ jobs }: WorkResponse, { lost }: WorkResponse): void {
    const late = new Set(lost.map(({ offset }) => offset))
    for (const { offset } of jobs) {
      this.#held.delete(offset)
      if (!late.has(offset)) this.done.add(offset)
    }
  }
}

const workers = new Set<StreamWorker>()
afterEach(() => {
  for (const worker of workers) worker.close()
  workers.clear()
})

/**
 * Processes jobs until `isOver`, trying the nodes in turn to find the leader. After `silentAfter` responses, the worker stops without
 * settling its jobs.
 */
async function work(
  targets: readonly GrpcTarget[],
  name: string,
  ledger: Ledger,
  isOver: () => boolean,
  silentAfter = Number.POSITIVE_INFINITY,
): Promise<void> {
  let worker: StreamWorker | undefined
  const leave = (): void => {
    worker?.close()
    if (worker !== undefined) workers.delete(worker)
    worker = undefined
  }
  for (let at = 0, answers = 0; !isOver();) {
    if (worker === undefined) {
      worker = new StreamWorker(targets[at % targets.length] as GrpcTarget, name)
      workers.add(worker)
    }
    try {
      const requestedMs = performance.now()
      const taken = await worker.ask({ ...AT, maxJobs: 5, maxWaitMs: 500, leaseMs: LEASE_MS, attemptsMax: 1000 })
      if (taken.error !== undefined) throw new Error(taken.error.code)
      ledger.taken(name, requestedMs, taken)
      if (++answers > silentAfter) return
      if (taken.jobs.length === 0) continue
      const settled = await worker.ask({ ...AT, settlements: done(taken) })
      if (settled.error !== undefined) throw new Error(settled.error.code)
      ledger.settled(taken, settled)
    } catch {
      leave()
      at++
      await new Promise((resolve) => setTimeout(resolve, 50))
    }
  }
  leave()
}

/** Resolves when the cluster reports that all jobs are finished. */
async function allDone(target: GrpcTarget, count: number): Promise<void> {
  await expect
    .poll(
      async () => {
        const { queues } = await callGrpc(target, QueuesService.describeQueues, { group: AT.group, topic: AT.topic }).catch(() => ({
          queues: [],
        }))
        return queues[0]?.startOffset
      },
      { timeout: 100_000, interval: 100 },
    )
    .toBe(count)
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('many workers share one partition while some stop without settling their jobs', async () => {
    const cluster = await deploy()
    const { tm } = cluster
    await cluster.createTopic('jobs', { partitions: 1 })
    const leader = targetOf(cluster, await cluster.leaderOf('jobs'))
    const count = 5000
    const producer = tm.producer()
    const ledger = new Ledger()
    let isOver = false
    const working = Array.from({ length: 60 }, (_, at) => work([leader], `w${at}`, ledger, () => isOver, at % 3 === 0 ? at / 3 : undefined))
    await Promise.all(Array.from({ length: count }, (_, at) => producer.send('jobs', { value: `${at}` })))
    await allDone(targetOf(cluster), count)
    isOver = true
    await Promise.all(working)
    expect(ledger.wrong).toEqual([])
    expect(ledger.done.size).toBe(count)
  }, 120_000)
})

// Does not use the topology fixture, because SIGKILL needs nodes in separate processes.
it('every job is completed when two successive partition leaders are killed', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'tidemark-queues-'))
  const cluster = await ClusterProcess.start(directory, 3, {
    TIDEMARK_SESSION_TIMEOUT: '1500ms',
    TIDEMARK_HEARTBEAT_INTERVAL: '200ms',
    TIDEMARK_ELECTION_TIMEOUT: '400ms',
    TIDEMARK_ELECTION_HEARTBEAT_INTERVAL: '50ms',
    TIDEMARK_QUEUES_STATE_PARTITIONS: '1',
    TIDEMARK_LIMITS_DISK_MIN_FREE: '0B',
  })
  const tm = await connect(cluster.addresses)
  let isOver = false
  try {
    await tm.admin.createTopic('jobs', { partitions: 1, replicas: 3 })
    const count = 3000
    const producer = tm.producer()
    await Promise.all(Array.from({ length: count }, (_, at) => producer.send('jobs', { value: `${at}` })))
    const ledger = new Ledger()
    const targets = cluster.addresses.map((address) => ({ address }))
    const working = Array.from({ length: 10 }, (_, at) => work(targets, `w${at}`, ledger, () => isOver))
    for (const part of [0.1, 0.4]) {
      await expect.poll(() => ledger.done.size, { timeout: 60_000, interval: 5 }).toBeGreaterThan(count * part)
      const leaderOf = async () => (await tm.admin.describeTopic('jobs')).partitions[0]?.leader ?? 0
      const leader = await leaderOf()
      const node = cluster.nodes[leader - 1] as NodeProcess
      await node.stop('SIGKILL')
      await expect.poll(leaderOf, { timeout: 60_000 }).not.toBe(leader)
      await node.start()
    }
    await allDone(targets[0] as GrpcTarget, count)
    isOver = true
    await Promise.all(working)
    expect(ledger.wrong).toEqual([])
    expect(ledger.done.size).toBeGreaterThan(count * 0.9)
  } finally {
    isOver = true
    await tm.close()
    await cluster.stop('SIGKILL')
    await rm(directory, { recursive: true, force: true })
  }
}, 180_000)
