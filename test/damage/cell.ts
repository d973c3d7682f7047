/** Runs one cell: installs the damaged directory, starts the nodes, and checks the recovery. */
import type { RequestContext } from '../../broker/access/request-context.ts'
import { nodeHealth } from '../../broker/monitoring/operations/health.ts'
import { SNAPSHOT_EVERY } from '../../controller/quorum/raft-snapshots.ts'
import { verifyDataDir } from '../../log/tools/verify.ts'
import type { SimCluster } from '../sim/cluster.ts'
import { Broken, must } from '../sim/oracles.ts'
import type { Damage } from './damages.ts'
import { Operator } from './operator.ts'
import { DAMAGED, installTree, type Print, partitionsOf, ROUND_COUNT, type Stop, type StoppedState, stopNodes } from './states.ts'
import { DATA, type Tree } from './tree.ts'
import { observe, PROBE } from './workload.ts'

type Start = 'first' | 'last' | 'pair'

export const STARTS: Readonly<Record<Stop['scope'], readonly Start[]>> = {
  cluster: ['first', 'last', 'pair'],
  node: ['first', 'last', 'pair'],
  staggered: ['pair'],
  single: ['first'],
}

export interface Cell {
  readonly name: string
  readonly kind: string
  readonly damage: Damage
  readonly stop: Stop
  readonly start: Start
  readonly state: StoppedState
  /** The damaged directory. */
  readonly tree: Tree
}

/** How a cell passed; see the README. */
export type Outcome = 'repaired' | 'remedied' | 'reported' | 'undetectable'

/** Longer than an election, a session timeout and the `recovery_wait` of both the quorum and the partitions. */
const PAIR_MS = 5500
const RECOVERY_MS = 30_000

/** Rejects if the cell fails. */
export async function runCell(cell: Cell, print: Print): Promise<Outcome> {
  const cluster = await cell.state.open(print)
  // A damaged replica counts as complete until the damage is found, so durability is checked at the end instead of after every event.
  cluster.oracles.acceptsLoss = true
  cluster.oracles.expectsError = (nodeId, event) => nodeId === DAMAGED || event === 'replica.incomplete' || event === 'cluster.lost'
  for (const node of cluster.nodes) node.snapshotEvery = SNAPSHOT_EVERY
  cluster.trace.say('test', `DAMAGE ${cell.name}`)
  await installTree(cluster.node(DAMAGED), cell.tree)
  // If only the absent node can reveal a loss, it must return within `recovery_wait`. In the other cells, that wait expires.
  const recoveryWaitMs = (cell.stop.scope === 'staggered' || cell.kind === './') && isUndetectable(cell) ? 3 * PAIR_MS : 1000
  const operator = new Operator(cluster, cell.tree, cell.state.versions.current, recoveryWaitMs)
  return cell.stop.scope === 'single' ? recoverSingle(cell, cluster, operator) : recoverCluster(cell, cluster, operator)
}

async function recoverCluster(cell: Cell, cluster: SimCluster, operator: Operator): Promise<Outcome> {
  const { tm } = cluster.openClient('writer')
  // A leader that lacks records would give this record the offset of an acknowledged one.
  const probe = tm.producer().send('orders', { value: PROBE })
  probe.catch(() => {})
  await startNodes(cell, cluster, operator)
  const until = async (isTrue: () => boolean, what: string): Promise<void> => {
    if (!(await operator.until(isTrue, RECOVERY_MS))) throw new Broken(`${what}: ${problemsOf(cluster).join('; ')}`)
  }
  await until(
    () => isScrubbed(cluster) && areInSync(cluster, [1, 2, 3]) && problemsOf(cluster).length === 0,
    'the cluster does not recover',
  )
  await cluster.run(probe)
  // Read from the damaged node, to check its repaired replicas.
  await cluster.run(tm.admin.cluster.electLeaders('all'))
  await until(
    () => partitionsOf(cluster).every(({ topic }) => cluster.partitionOf(cluster.node(DAMAGED), topic)?.isLeader),
    'it does not lead',
  )
  const difference = await differenceFrom([...cell.state.acknowledged, PROBE], cluster)
  must(difference === '', difference)
  const files = cluster.node(DAMAGED).disk.files.imageAfterCrash({ keep: () => true }, async () => {})
  for await (const { findings } of verifyDataDir(files, DATA))
    for (const { severity, file, problem } of findings) must(severity !== 'damage', `${file} is still damaged: ${problem}`)
  return operator.refusals.length > 0 ? 'remedied' : 'repaired'
}

async function startNodes({ stop, start }: Cell, cluster: SimCluster, operator: Operator): Promise<void> {
  const startIfDown = (...nodeIds: number[]): void => operator.start(...nodeIds.filter((id) => cluster.node(id).life === undefined))
  if (start === 'first') {
    startIfDown(DAMAGED)
    await operator.until(() => false, 200)
  } else if (start === 'last') {
    startIfDown(2, 3)
    await operator.until(() => areInSync(cluster, [2, 3]), PAIR_MS)
  } else {
    if (stop.scope === 'node') await stopNodes(cluster, [cluster.node(3)], stop.how)
    startIfDown(DAMAGED, 2)
    await operator.until(() => areInSync(cluster, [DAMAGED, 2]), PAIR_MS)
  }
  startIfDown(1, 2, 3)
}

async function recoverSingle(cell: Cell, cluster: SimCluster, operator: Operator): Promise<Outcome> {
  operator.start(DAMAGED)
  must(await operator.until(() => isScrubbed(cluster), RECOVERY_MS), `the node does not recover: ${problemsOf(cluster).join('; ')}`)
  // The manual's procedure for a restored directory that holds the only replica.
  if (operator.refusals.some(({ code }) => code === 'DATA_DIR_OUTDATED'))
    await cluster.run(cluster.openClient().tm.admin.cluster.electLeaders('all', { unclean: true }))
  const isReported = (): boolean => problemsOf(cluster).some((problem) => /(RECORDS_LOST|CORRUPT_LOG): \S+-0\b/.test(problem))
  if (isReported()) return 'reported'
  const difference = await differenceFrom(cell.state.acknowledged, cluster).catch(String)
  if (difference === '') return operator.refusals.length > 0 ? 'remedied' : 'repaired'
  if (isReported()) return 'reported'
  // The whole directory includes the saved offsets.
  must(cell.kind === './', `the loss is not reported: ${difference}`)
  return 'undetectable'
}

/** Whether the damaged directory is one that an intact node of a cluster could have left, so that only another replica can reveal the loss. */
function isUndetectable({ kind, damage, stop }: Cell): boolean {
  if (kind === './') return true
  if (stop.how === 'clean') return false
  // After a crash, the loss of writes since the last checkpoint looks like an earlier crash.
  if (kind === 'topics/P/ACTIVE.log') return true
  if (kind === 'journal/N.journal') return ['flip-end', 'truncated', 'emptied', 'older'].includes(damage)
  return ['journal/', 'topics/', 'topics/P/'].includes(kind) && (damage === 'older' || damage === 'previous-run')
}

/** Describes how the cluster's contents differ from `expected`. Empty if they are equal. */
async function differenceFrom(expected: readonly string[], cluster: SimCluster): Promise<string> {
  const unexpected = await cluster.run(observe(cluster, cluster.openClient('reader').tm, ROUND_COUNT))
  const lost = expected.filter((line) => !unexpected.includes(line) || unexpected.splice(unexpected.indexOf(line), 1).length === 0)
  return lost.length + unexpected.length === 0 ? '' : `lost: [${lost.join('; ')}], unexpected: [${unexpected.join('; ')}]`
}

/** Whether these nodes are up, and are exactly the ISR of every partition. */
function areInSync(cluster: SimCluster, nodeIds: readonly number[]): boolean {
  const isExpected = (isr: readonly number[]): boolean => isr.length === nodeIds.length && nodeIds.every((id) => isr.includes(id))
  return nodeIds.every((id) => cluster.node(id).isUp) && partitionsOf(cluster).every(({ isr }) => isExpected(isr))
}

/** Whether the damaged node has verified all its records once. */
function isScrubbed(cluster: SimCluster): boolean {
  const { isUp, life } = cluster.node(DAMAGED)
  return isUp && (life?.inside?.broker()?.counters.scrubPassCount ?? 0) > 0
}

/** The reasons for which `cluster health` would fail. */
function problemsOf({ nodes }: SimCluster): string[] {
  return nodes.flatMap(({ nodeId, isUp, life }) => {
    const broker = life?.inside?.broker()
    if (!isUp || broker === undefined) return [`node ${nodeId} has not started`]
    return nodeHealth({} as RequestContext, broker).reasons.map(({ code, message }) => `node ${nodeId} ${code}: ${message}`)
  })
}
