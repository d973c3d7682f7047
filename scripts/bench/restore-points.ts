/**
 * Measures how much a restore point over 1,000 partitions delays acknowledgements on three nodes, from the request until the point is in the
 * store. The store is a directory on the disk of the nodes.
 */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { connect, type Tidemark } from '../../client/index.ts'
import { ClusterProcess } from '../../test/support/cluster-process.ts'
import type { NodeProcess } from '../../test/support/node-process.ts'
import { type Case, differenceResult, inDirectory, median, type Result, timed } from './harness.ts'
import { Latencies } from './latencies.ts'

const RUNS = 5
const PARTITIONS = 1000
const BUDGET_MS = 100
const SEND_INTERVAL_MS = 10
const VALUE = Buffer.alloc(100)

/** Shorter than `session_timeout`, so that the frozen node is not fenced and every attempt at the point waits for it. */
const FROZEN_MS = 3000

const WIDE = 'wide'
/** The measured writes go to this topic, which has no replica on the node that is frozen. */
const PROBE = 'probe'
const PROBE_PARTITIONS = 2

export const restorePoint: Case = {
  name: 'archive, restore point',
  run: () =>
    inDirectory(async (directory) => {
      const cluster = await ClusterProcess.start(directory, 3, {
        TIDEMARK_LOG_LEVEL: 'warn',
        TIDEMARK_ARCHIVE_URL: pathToFileURL(join(directory, 'archive')).href,
        TIDEMARK_ARCHIVE_EVERY: '1h',
      })
      try {
        return await measure(cluster)
      } finally {
        await cluster.stop('SIGKILL')
      }
    }),
}

async function measure({ nodes, addresses }: ClusterProcess): Promise<Result[]> {
  await using setup = await connect(addresses)
  // Node 1 coordinates the points, and a frozen active controller would be replaced.
  const frozenId = (await setup.admin.cluster.describeQuorum()).leaderId === 3 ? 2 : 3
  const frozen = nodes[frozenId - 1] as NodeProcess
  await setup.admin.createTopic(WIDE, { partitions: PARTITIONS, replicas: 3 })
  await createProbe(setup, [1, 5 - frozenId])
  await using tm = await connect(addresses.slice(0, 1))
  const createPoint = (): Promise<unknown> => tm.admin.archive.createPoint()
  const writeEverywhere = (): Promise<unknown> =>
    setup.producer().send(
      WIDE,
      Array.from({ length: PARTITIONS }, (_, partition) => ({ partition, value: VALUE })),
    )
  // A warm-up, which also creates the partitions' folders in the store.
  await writeEverywhere()
  await probe(tm, new Latencies(), createPoint)

  const healthy = await compare('all nodes running', async (ours, baseline) => {
    await writeEverywhere()
    const pointMs = await probe(tm, ours, createPoint)
    await writeEverywhere()
    await probe(tm, baseline, () => sleep(pointMs))
    return pointMs
  })
  const whileFrozen = async (latencies: Latencies, begin: () => Promise<unknown>): Promise<number> => {
    await writeEverywhere()
    frozen.signal('SIGSTOP')
    const thaw = (): void => frozen.signal('SIGCONT')
    const [durationMs] = await Promise.all([timed(begin), probe(tm, latencies, () => sleep(FROZEN_MS)).finally(thaw)])
    return durationMs
  }
  const degraded = await compare('one node frozen', async (ours, baseline) => {
    await whileFrozen(baseline, async () => {})
    return whileFrozen(ours, createPoint)
  })
  return [healthy, degraded]
}

/** Each of the two nodes leads one partition. */
async function createProbe({ admin }: Tidemark, nodeIds: readonly number[]): Promise<void> {
  await admin.createTopic(PROBE, { partitions: PROBE_PARTITIONS, replicas: nodeIds.length })
  const targets = [nodeIds, nodeIds.toReversed()]
  for (const [partition, target] of targets.entries()) await admin.cluster.reassign(PROBE, partition, target)
  for (;;) {
    const { partitions } = await admin.describeTopic(PROBE)
    const isMoved = partitions.every(({ replicas, isr }, at) => replicas.join() === targets[at]?.join() && isr.length === nodeIds.length)
    if (isMoved && partitions.every(({ leader, replicas }) => leader === replicas[0])) return
    if (isMoved) await admin.cluster.electLeaders([{ topic: PROBE }])
    await sleep(100)
  }
}

/** Sends at a fixed rate while `work` runs. Returns the duration of `work`. */
async function probe(tm: Tidemark, latencies: Latencies, work: () => Promise<unknown>): Promise<number> {
  const sends: Promise<void>[] = []
  const send = (): void => {
    const startedMs = performance.now()
    for (let partition = 0; partition < PROBE_PARTITIONS; partition++)
      sends.push(
        tm
          .producer()
          .send(PROBE, { partition, value: VALUE })
          .then(() => latencies.note(startedMs)),
      )
  }
  const timer = setInterval(send, SEND_INTERVAL_MS)
  send()
  const durationMs = await timed(work).finally(() => clearInterval(timer))
  await Promise.all(sends)
  return durationMs
}

/** `run` measures once with a point and once without, and returns how long the point took. */
async function compare(condition: string, run: (ours: Latencies, baseline: Latencies) => Promise<number>): Promise<Result> {
  const [ours, baseline] = [new Latencies(), new Latencies()]
  const pointsMs: number[] = []
  for (let count = 0; count < RUNS; count++) pointsMs.push(await run(ours, baseline))
  const [during, without] = [ours.percentiles, baseline.percentiles]
  return differenceResult({
    name: `archive: slowest acknowledgement during a restore point over 1,000 partitions, ${condition}`,
    ours: during.max,
    baseline: without.max,
    unit: 'ms',
    against: 'the same without a point',
    budget: `≤ ${BUDGET_MS} ms above`,
    atMost: BUDGET_MS,
    figures: {
      'p50 ms': during.p50,
      'p99 ms': during.p99,
      'baseline p50 ms': without.p50,
      'baseline p99 ms': without.p99,
      'point ms': median(pointsMs),
    },
  })
}
