/**
 * One simulation run: a cluster with clients, a phase of seeded faults, and a recovery phase in which the cluster must become healthy
 * again.
 */
import { ARCHIVE_CONFIG, ArchiveWorkload, TIERED } from './archive-workload.ts'
import { SimCluster } from './cluster.ts'
import { DAMAGE_CONFIG, dataFaultOf, Faults } from './faults.ts'
import { GroupWorkload } from './group-workload.ts'
import { History } from './history.ts'
import { ACCOUNTING_CONFIG, JobAccounting } from './job-accounting.ts'
import { SimKafkaProducer } from './kafka-producer.ts'
import { checkLiveness } from './liveness.ts'
import { Operator } from './operator.ts'
import { checkGroupRecovery, checkRecovery, checkQueueRecovery } from './recovery-checks.ts'
import { QueueWorkload } from './queue-workload.ts'
import { checkRestore } from './restored-cluster.ts'
import { between, streamOf } from '../support/random.ts'
import { TRANSACTION_CONFIG, TransactionWorkload } from './transaction-workload.ts'
import { SimProducer, SimReader, watchEnds } from './workload.ts'

export interface RunOptions {
  readonly seed: number
  /** Duration of the fault phase. */
  readonly faultMs?: number
  /** Multiplier for the intervals between faults and between sends, which gives the cluster time to recover. Default: 1. */
  readonly calm?: number
  /** Uses the production defaults for nodes, and scales the other durations to match; see `SimCluster.pace`. */
  readonly isShipped?: boolean
  /** Adds the transaction workload. By default, the seed decides. */
  readonly hasTransactions?: boolean
  /** Enables the archive and adds its workload. By default, the seed decides. */
  readonly hasArchive?: boolean
  /** Runs transactions, queues and the archive together. By default, the seed decides. */
  readonly isCombined?: boolean
  /** Makes consumers read from the replica in their rack. */
  readonly hasRacks?: boolean
  readonly print?: (line: string) => void
}

export interface RunResult {
  readonly seed: number
  /** Whether the run had transactions, queues and the archive together. */
  readonly isCombined: boolean
  /** Whether a copy of the archive was restored and resumed. */
  readonly isRestored: boolean
  readonly traceHash: number
  readonly virtualMs: number
  readonly eventCount: number
  readonly faultCount: number
  readonly acknowledgedCount: number
  readonly readCount: number
  readonly failure: Error | undefined
  /** The last lines of the trace. */
  readonly recent: readonly string[]
}

interface Plan extends Required<Pick<RunOptions, 'faultMs' | 'hasTransactions' | 'hasArchive'>> {
  /** Multiplier for the intervals between faults and between sends. */
  readonly slower: number
  readonly hasQueue: boolean
}

const TOPICS = ['orders', 'audit'] as const
const FAULT_MS = 6000
/** The first seeds omit transactions and the archive, because the mutation tests run them for each mutant. */
const QUICK_SEEDS = 10

let warmedUp: Promise<void> | undefined

export async function runSeed(options: RunOptions): Promise<RunResult> {
  const { seed, faultMs = FAULT_MS, calm = 1, isShipped = false, hasRacks, print } = options
  const { hasTransactions, hasQueue, hasArchive } = workloadsOf(options)
  if (hasTransactions || hasArchive) await (warmedUp ??= warmUpTransactions())
  const config = {
    ...(hasAccounting(seed) && ACCOUNTING_CONFIG),
    ...(hasTransactions && TRANSACTION_CONFIG),
    ...(hasArchive && ARCHIVE_CONFIG),
    ...(dataFaultOf(seed) === 'damage' && DAMAGE_CONFIG),
    // An explicit session timeout delays demotions until it expires. Every second seed demotes earlier, as the default settings do.
    ...(!isShipped && seed > QUICK_SEEDS && seed % 2 === 1 && { stallTimeoutMs: 400 }),
  }
  const cluster = new SimCluster({
    seed,
    isShipped,
    hasRacks,
    config,
    nodeCount: seed % 5 === 0 ? 4 : 3,
    ...(print !== undefined && { print }),
  })
  const history = new History()
  const faults = new Faults(cluster, streamOf(seed, 'faults'))
  let failure: Error | undefined
  let isRestored = false
  try {
    isRestored = await play(cluster, history, faults, { faultMs, slower: calm * cluster.pace, hasTransactions, hasQueue, hasArchive })
  } catch (error) {
    failure = error instanceof Error ? error : new Error(String(error))
  }
  const isCombined = hasTransactions && hasQueue && hasArchive
  return { ...measure(cluster, history), isCombined, isRestored, faultCount: faults.count, failure }
}

/** The part of a result that every kind of run has. */
export function measure(cluster: SimCluster, history: History): Omit<RunResult, 'isCombined' | 'isRestored' | 'faultCount' | 'failure'> {
  return {
    seed: cluster.seed,
    traceHash: cluster.trace.hash,
    virtualMs: Math.round(cluster.time.elapsedMs),
    eventCount: cluster.time.eventCount,
    acknowledgedCount: history.acknowledgedCount,
    readCount: history.readCount,
    recent: cluster.trace.recent,
  }
}

/**
 * Selects the optional workloads. Six of every 17 seeds combine them all. The period is a prime, so that these seeds meet every other
 * variation, such as the node count and the queue's ordering.
 */
function workloadsOf({ seed, ...options }: RunOptions): Pick<Plan, 'hasTransactions' | 'hasQueue' | 'hasArchive'> {
  const isCombined = options.isCombined ?? (seed > QUICK_SEEDS && (6 * seed) % 17 < 6)
  return {
    hasTransactions: options.hasTransactions ?? (isCombined || (seed > QUICK_SEEDS && seed % 9 === 4)),
    hasQueue: isCombined || seed % 4 === 1 || seed % 8 === 3,
    hasArchive: options.hasArchive ?? (isCombined || (seed > QUICK_SEEDS && seed % 19 === 1)),
  }
}

/** Returns whether a copy of the archive was restored. */
async function play(
  cluster: SimCluster,
  history: History,
  faults: Faults,
  { faultMs, slower, hasTransactions, hasQueue, hasArchive }: Plan,
): Promise<boolean> {
  const { seed } = cluster
  const chance = streamOf(seed, 'workload')
  await cluster.begin()
  const admin = cluster.openClient('admin').tm.admin
  await cluster.run(admin.createTopic('orders', { partitions: 2, replicas: 3, configs: hasArchive ? TIERED : { 'segment.ms': '1s' } }))
  await cluster.run(
    admin.createTopic('audit', { partitions: 1, replicas: 3, configs: { 'min.insync.replicas': seed % 4 === 0 ? '1' : '2' } }),
  )
  const producers = ['p1', 'p2'].map((name) => {
    const isOfKafka = name === 'p2' && seed % 8 === 3
    return new (isOfKafka ? SimKafkaProducer : SimProducer)(cluster, history, name, streamOf(seed, name))
  })
  for (const producer of producers) producer.start(TOPICS, slower * between(chance, 5, 60))
  new SimReader(cluster, history, 'r1').follow(TOPICS)
  watchEnds(cluster, TOPICS, slower * 100)
  const operator = new Operator(cluster, streamOf(seed, 'operator'), TOPICS)
  if (seed % 3 !== 0) operator.start()
  const group = seed % 2 === 0 ? new GroupWorkload(cluster, streamOf(seed, 'group'), TOPICS) : undefined
  group?.start()
  const queue = hasQueue ? new QueueWorkload(cluster, streamOf(seed, 'queue'), 'orders') : undefined
  queue?.start()
  const accounting = hasAccounting(seed) ? new JobAccounting(cluster) : undefined
  await accounting?.start()
  const transactions = hasTransactions ? new TransactionWorkload(cluster) : undefined
  await transactions?.start(slower)
  const archive = hasArchive ? new ArchiveWorkload(cluster) : undefined
  const copied = transactions && archive?.points.copyAtRandom((point) => point.offsetOf('results', 0) > 0)
  await archive?.start(slower)
  const until = cluster.time.nowMs + faultMs
  while (cluster.time.nowMs < until) {
    await cluster.advance(slower * (chance() < 0.2 ? between(chance, 500, 1500) : between(chance, 5, 250)))
    faults.step()
  }
  faults.heal()
  operator.stop()
  for (const producer of producers) producer.stop()
  group?.stop()
  queue?.stop()
  accounting?.stop()
  transactions?.stop()
  archive?.stop()
  await checkRecovery(cluster, history, TOPICS)
  if (group !== undefined) await checkGroupRecovery(cluster, group)
  if (queue !== undefined) await checkQueueRecovery(cluster, queue)
  if (accounting !== undefined) await checkQueueRecovery(cluster, accounting)
  await transactions?.checkFinal()
  await archive?.checkFinal(TOPICS)
  await checkLiveness(cluster)
  const copy = copied?.()
  if (transactions !== undefined && copy !== undefined) await checkRestore(cluster, transactions.ledger, copy)
  return copy !== undefined
}

/**
 * Runs a few transactions on a cluster that is then discarded. Some lazy imports are cached per process, so the first run would otherwise
 * differ from its repetition.
 */
async function warmUpTransactions(): Promise<void> {
  const cluster = new SimCluster({ seed: 0 })
  await cluster.begin()
  await new TransactionWorkload(cluster).start(1)
}

function hasAccounting(seed: number): boolean {
  return seed % 8 === 7
}
