/**
 * A run with one fault that lasts until its end. Progress and health are checked while the fault is in effect.
 *
 * The nodes have the production timeouts, because the limits are those of the manual, and because the timeouts of the clients do not scale.
 */
import { defaultNodeConfig } from '../../../broker/config/config.ts'
// Preload lazily imported modules, because loading one from the real disk during a run takes real time.
import { SimCluster } from '../cluster.ts'
import { History } from '../history.ts'
import '../job-modules.ts'
import { Broken } from '../oracles.ts'
import { checkRecovery } from '../recovery-checks.ts'
import { measure, type RunOptions, type RunResult } from '../run.ts'
import { reasonOf } from '../trace.ts'
import { faultOf, type LastingFault, repair, type Target, targetOf } from './faults.ts'
import { checkHealth, checkReadmission } from './health.ts'
import { SimHttp } from './http.ts'
import type { OperationKind } from './progress.ts'
import { createTopics, ORDERS, Workload, type WorkloadParts } from './workload.ts'

const HEALTHY_MS = 8000
const FAULT_MS = 45_000
/** After this time, health must name the fault and the latency must have recovered. */
const DETECTION_MS = 15_000
const HEALTH_EVERY_MS = 3000
const READMISSION_MS = 300_000
const AFTER_REPAIR_MS = 3000
/** Longer than a delay plus the longest limit, so that an unfinished operation exceeds its limit. */
const DRAIN_MS = 25_000

/** The longest time that an operation may take. */
const LIMITS_MS: Readonly<Record<OperationKind, number>> = {
  write: 10_000,
  read: 15_000,
  commit: 15_000,
  job: 15_000,
  'HTTP write': 15_000,
  'HTTP job': 15_000,
  delay: 15_000,
  schedule: 15_000,
}

const { groups, queues, transactions } = defaultNodeConfig()

/** The internal topics are small, because idle partitions cost CPU time too. */
const CONFIG = {
  groups: { ...groups, offsetsPartitions: 1 },
  queues: { ...queues, statePartitions: 3 },
  transactions: { ...transactions, statePartitions: 1 },
}

let warmedUp: Promise<unknown> | undefined

export async function runLastingFault(options: RunOptions): Promise<RunResult> {
  // Some lazy imports are cached per process, so the first run would otherwise differ from its repetition.
  await (warmedUp ??= runOnce({ seed: 1, faultMs: 0 }))
  return runOnce(options)
}

async function runOnce({ seed, faultMs = FAULT_MS, print }: RunOptions): Promise<RunResult> {
  const fault = faultOf(seed)
  const cluster = new SimCluster({ seed, isShipped: true, config: CONFIG, ...fault.topology, ...(print !== undefined && { print }) })
  const violations = new Map<string, string>()
  const report = (kind: string, message: string): void => {
    if (violations.has(kind)) return
    violations.set(kind, message)
    cluster.trace.say('!', message)
  }
  const parts = { cluster, history: new History(), http: new SimHttp(), report }
  let title = fault.name
  try {
    await cluster.begin()
    await createTopics(cluster)
    const target = targetOf(cluster)
    const role = target.victim === cluster.activeController ? ', the active controller' : ''
    title += ` (node ${target.victim.nodeId}${role}${fault.isOnLink ? `, to node ${target.peer.nodeId}` : ''})`
    await play(parts, fault, target, faultMs)
  } catch (error) {
    report('error', reasonOf(error))
  }
  parts.http.close()
  const failure = violations.size === 0 ? undefined : new Broken([title, ...violations.values()].join('\n  '))
  // The end of the trace shows the recovery, not the fault.
  return { ...measure(cluster, parts.history), recent: [], isCombined: false, isRestored: false, faultCount: 1, failure }
}

async function play(parts: WorkloadParts, fault: LastingFault, target: Target, faultMs: number): Promise<void> {
  const { cluster, history, report } = parts
  const { time, trace } = cluster
  const workload = new Workload(parts)
  const { progress } = workload
  const isSuspect = (node: unknown): boolean => node === target.victim || (fault.isOnLink === true && node === target.peer)
  const startHttp = (): void => {
    for (const node of cluster.nodes) if (fault.keepsServing || !isSuspect(node)) workload.startHttp(node)
  }
  await fault.prepare?.(target)
  await workload.start(fault.delaysHttp ? 1 : 1 + (cluster.seed % cluster.nodes.length))
  if (!fault.delaysHttp) startHttp()
  await cluster.advance(HEALTHY_MS)

  const beginMs = time.nowMs
  trace.say('!', `${fault.name}, n${target.victim.nodeId}`)
  fault.begin?.(target)
  if (fault.delaysHttp) startHttp()
  for (let atMs = DETECTION_MS; atMs <= faultMs; atMs += HEALTH_EVERY_MS) {
    await cluster.advance(Math.max(0, beginMs + atMs - time.nowMs))
    await checkHealth(parts, fault, target, `after ${atMs / 1000} s`)
  }
  await checkProgress(parts, fault, workload)
  if (fault.checksLatency) {
    const [beforeMs, afterMs] = [progress.writeP90Ms(0, beginMs), progress.writeP90Ms(beginMs + DETECTION_MS, time.nowMs)]
    if (afterMs > 3 * beforeMs) report('latency', `the p90 of writes rose from ${beforeMs.toFixed(0)} to ${afterMs.toFixed(0)} ms`)
  }

  trace.say('!', 'the fault is repaired')
  repair(target)
  await checkReadmission(parts, READMISSION_MS)
  // The same clients must be able to use the readmitted node.
  workload.isPaused = false
  await cluster.advance(AFTER_REPAIR_MS)
  await checkProgress(parts, fault, workload)
  await checkRecovery(cluster, history, [ORDERS])
}

async function checkProgress({ cluster, report }: WorkloadParts, fault: LastingFault, workload: Workload): Promise<void> {
  const limitsMs = { ...LIMITS_MS, ...fault.limitsMs }
  await workload.drain(DRAIN_MS)
  for (const { kind, durationMs, description } of workload.progress.slowest()) {
    if (durationMs > limitsMs[kind]) report(kind, `${description}; the limit is ${limitsMs[kind]} ms`)
    else cluster.trace.say('!', `slowest ${description}`)
  }
}
