/**
 * Three secured node processes run the application of `bank.ts`, while nodes are killed and the internal topics are compacted. The archive
 * is copied at random instants, and each copy is restored and resumed.
 *
 * `RESTORE_COPIES=50` sets the number of copies, and `SEED` the schedule of the copies, the failovers and the writes.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { inspect } from 'node:util'
import { expect, it } from 'vitest'
import type { OpenStore } from '../../../../broker/archive/store/object-store.ts'
import { openStore } from '../../../../broker/archive/store/open-store.ts'
import { defaultNodeConfig } from '../../../../broker/config/config.ts'
import { type Tidemark, TidemarkError } from '../../../../client/index.ts'
import { nodeRuntime } from '../../../../runtime/node.ts'
import { usePlace } from '../../../faults/support.ts'
import { outOfSync } from '../../../compatibility/stored-nodes.ts'
import { noteFigures } from '../../../support/figures.ts'
import { COMPACTED_INTERNAL_TOPICS } from '../../../support/internal-compaction.ts'
import type { NodeProcess } from '../../../support/node-process.ts'
import { between, pick, streamOf } from '../../../support/random.ts'
import { type SecuredProcesses, startSecuredProcesses } from '../../secured-processes.ts'
import { OPEN_NODE, SECURED_CLUSTER } from '../../topologies.ts'
import { contentOf } from '../archive-support.ts'
import { createBank, processTransfers, type Write, write } from './bank.ts'
import { checkOneMoment, checkResumed } from './check-restored.ts'
import { copyStore } from './copy-store.ts'

const COPIES = Number(process.env['RESTORE_COPIES'] ?? 12)
const SEED = Number(process.env['SEED'] ?? 1)

/** In each round, a node is killed before the third copy, and restarted after the fourth. */
const ROUND_COPIES = 6
const CONCURRENT_RESTORES = 3

/** The maximum difference between the time of a point and the instant whose state it has. */
const TIME_TOLERANCE_MS = 1000

/** The application never creates these. `schemas/kills-and-restore`, `workflows/orders` and `sim/scenarios/workflows` cover them. */
const UNUSED_TOPICS = ['__schemas', '__runs', '__job_output']

const place = usePlace()

interface Copy {
  readonly number: number
  readonly directory: string
  readonly isDuringFailover: boolean
  /** When the last `createPoint` that had returned before the copy was called. */
  readonly requestedMs: number
}

interface Original {
  readonly clusterId: string
  readonly token: string
  readonly writes: readonly Write[]
  readonly copies: readonly Copy[]
}

it(`${COPIES} copies of the archive each restore one moment`, { timeout: 120_000 + COPIES * 10_000 }, async ({ skip }) => {
  if (!existsSync('/proc/self/task')) skip('needs /proc')
  const startedMs = Date.now()
  const original = await runOriginal(await place.directory())
  const copiedMs = Date.now()
  const pending = original.copies.values()
  const failures: string[] = []
  const points = new Set<number>()
  let resumedCount = 0
  const restoreEach = async (): Promise<void> => {
    for (const copy of pending) {
      try {
        const { pointMs, unfinishedCount } = await restore(original, copy)
        points.add(pointMs)
        resumedCount += unfinishedCount
      } catch (error) {
        const { stack, actual } = error as Error & { actual?: unknown }
        failures.push(`copy ${copy.number}: ${stack}\n${inspect(actual).slice(0, 1000)}`)
      }
      if (failures.length > 0) return
    }
  }
  await Promise.all(Array.from({ length: CONCURRENT_RESTORES }, restoreEach))
  expect(failures.join('\n'), `seed ${SEED}`).toBe('')
  expect(points.size, 'distinct points').toBeGreaterThanOrEqual(COPIES / ROUND_COPIES)
  noteFigures('restore-points', {
    copies: COPIES,
    'during failovers': original.copies.filter(({ isDuringFailover }) => isDuringFailover).length,
    'distinct points': points.size,
    writes: original.writes.length,
    'unfinished transfers resumed': resumedCount,
    'seconds of copying': Math.round((copiedMs - startedMs) / 1000),
    seconds: Math.round((Date.now() - startedMs) / 1000),
  })
})

/** Runs the application, copies the archive, and then kills the cluster. */
async function runOriginal(directory: string): Promise<Original> {
  const store = join(directory, 'store')
  const settings = {
    TIDEMARK_ARCHIVE_URL: pathToFileURL(store).href,
    TIDEMARK_ARCHIVE_EVERY: '500ms',
    // Points expire and objects are swept during the test.
    TIDEMARK_ARCHIVE_KEPT: '3s',
    TIDEMARK_RETENTION_CHECK: '500ms',
    TIDEMARK_COMPACTION_CHECK: '500ms',
    TIDEMARK_GROUPS_OFFSETS_PARTITIONS: '2',
    TIDEMARK_QUEUES_STATE_PARTITIONS: '2',
    TIDEMARK_TRANSACTIONS_STATE_PARTITIONS: '2',
  }
  const cluster = await startSecuredProcesses(settings, join(import.meta.dirname, 'compacting-node.ts'))
  const { admin } = cluster.tm
  await admin.rules.add([
    { user: 'bank', operation: 'all', topic: '*' },
    { user: 'bank', operation: 'all', group: '*' },
    { user: 'bank', operation: 'all', cluster: true },
  ])
  const token = await admin.users.createToken('bank', 'test')
  const { clusterId } = await admin.describeCluster()
  await using tm = await cluster.connect({ token })
  await createBank(tm)
  const [stop, writes] = [new AbortController(), [] as Write[]]
  const [copies] = await Promise.all([
    takeCopies(cluster, store, directory).finally(() => stop.abort()),
    write(tm, streamOf(SEED, 'writes'), writes, stop.signal),
    processTransfers(tm, stop.signal),
  ]).finally(() => stop.abort())
  await tm.close()
  await Promise.all(cluster.nodes.map((node) => node.stop('SIGKILL')))
  return { clusterId, token, writes, copies }
}

async function takeCopies({ tm, nodes }: SecuredProcesses, store: string, directory: string): Promise<Copy[]> {
  const chance = streamOf(SEED, 'copies')
  for (const topic of COMPACTED_INTERNAL_TOPICS.filter((name) => !UNUSED_TOPICS.includes(name)))
    await expect.poll(() => isCompacted(tm, topic), { interval: 500 }).toBe(true)
  const copies: Copy[] = []
  let requestedMs = 0
  const createPoint = async (): Promise<void> => {
    const calledMs = Date.now()
    await tm.admin.archive.createPoint()
    requestedMs = calledMs
  }
  const copyAfter = async (maxMs: number, isDuringFailover: boolean): Promise<void> => {
    if (copies.length === COPIES) return
    await sleep(between(chance, 0, maxMs))
    const copy = { number: copies.length, directory: join(directory, `copy-${copies.length}`), isDuringFailover, requestedMs }
    copyStore(nodes, store, copy.directory)
    copies.push(copy)
  }
  for (let round = 0; copies.length < COPIES; round++) {
    await createPoint()
    for (const maxMs of [1000, 1500]) await copyAfter(maxMs, false)
    // Node 1 coordinates the points.
    const victim = (round % 2 === 0 ? nodes[0] : pick(chance, nodes.slice(1))) as NodeProcess
    await sleep(between(chance, 0, 500))
    await victim.stop('SIGKILL')
    for (const maxMs of [700, 2000]) await copyAfter(maxMs, true)
    victim.launch()
    for (const maxMs of [2000, 2000]) await copyAfter(maxMs, false)
    await victim.untilReady()
    await expect.poll(() => outOfSync(tm), { interval: 200 }).toEqual([])
    await tm.admin.cluster.electLeaders('all')
  }
  return copies
}

/** Whether compaction has removed a record of the topic. */
async function isCompacted(tm: Tidemark, topic: string): Promise<boolean> {
  const records = await contentOf(tm, topic).catch((error: unknown) => {
    if (TidemarkError.from(error).code !== 'UNKNOWN_TOPIC') throw error
    return []
  })
  return Map.groupBy(records, ({ partition }) => partition)
    .values()
    .some((own) => own.some(({ offset }, at) => offset !== at))
}

/** Restores every tenth copy into three secured nodes, and the others into one node. Every fifth restore selects the oldest point. */
async function restore({ clusterId, token, writes, copies }: Original, copy: Copy): Promise<{ pointMs: number; unfinishedCount: number }> {
  const archive = { ...defaultNodeConfig().archive, url: pathToFileURL(copy.directory).href }
  // The nodes have their own files in memory.
  const onDisk: OpenStore = (options) => openStore(options, nodeRuntime())
  const { deploy, isSecured } = copy.number % 10 === 3 ? SECURED_CLUSTER : OPEN_NODE
  const cluster = await deploy({ settings: { archive }, start: { openStore: onDisk } as never, failover: true, shared: true })
  try {
    const { admin } = cluster.admin
    const { points } = await admin.archive.list({ cluster: clusterId })
    const times = points.map(({ takenAt }) => takenAt.getTime())
    const runningMs = copies[0]?.requestedMs ?? 0
    const until = copy.number % 5 === 4 ? times.find((timeMs) => timeMs >= runningMs) : undefined
    const { asOf } = await admin.archive.restoreCluster({
      ...(!isSecured && { replicas: 1 }),
      ...(until !== undefined && { until }),
    })
    const pointMs = Number(asOf)
    expect(pointMs, 'the time of the restored point').toBe(until ?? times.at(-1))
    await using tm = await cluster.connect(isSecured ? { auth: { token } } : {})
    const { earliestMs, latestMs } = await checkOneMoment(tm, writes)
    if (until === undefined) expect(latestMs, 'the acknowledgement of the first missing write').toBeGreaterThanOrEqual(copy.requestedMs)
    expect(pointMs).toBeGreaterThan(earliestMs - TIME_TOLERANCE_MS)
    expect(pointMs).toBeLessThan(latestMs + TIME_TOLERANCE_MS)
    return { pointMs, unfinishedCount: await checkResumed(tm) }
  } finally {
    await cluster.close()
  }
}
