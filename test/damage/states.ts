/** Prepares the states from which the cells start: a cluster that has used every feature, was restarted, wrote more and was stopped. */
import type { Tidemark } from '../../client/index.ts'
import { MemoryRaftStore } from '../../controller/quorum/memory-raft-store.ts'
import type { RaftState } from '../../controller/quorum/raft-store.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { startReceiver } from '../compatibility/webhook-receiver.ts'
import { ARCHIVE_CONFIG } from '../sim/archive-workload.ts'
import { SIM_CONFIG, SimCluster } from '../sim/cluster.ts'
import type { SimNode } from '../sim/node.ts'
import type { SimBucket } from '../sim/object-store.ts'
import { must } from '../sim/oracles.ts'
import { streamOf } from '../support/random.ts'
import type { Versions } from './damages.ts'
import { isNative, loadNative, RecordingDisk, writeNative } from './native-files.ts'
import { divergeLog, recreateTopic, STALE } from './replaced-records.ts'
import { DATA, filterTree, readTree, type Tree, writeTree } from './tree.ts'
import { checkObserved, createFeatures, fillAbortedIndex, observe, writeRound } from './workload.ts'

/** The node whose disk is damaged. It is the preferred leader of every partition, and the voter that bootstraps a quorum. */
export const DAMAGED = 1

export const ROUND_COUNT = 5

const ATTEMPTS_MAX = 5

/** Which nodes stop; see the README. */
export const SCOPES = ['cluster', 'staggered', 'node', 'single'] as const

export interface Stop {
  readonly scope: (typeof SCOPES)[number]
  readonly how: 'clean' | 'crash'
}

export type Print = ((line: string) => void) | undefined

/** A cluster whose nodes are all down. */
export interface SavedCluster {
  readonly seed: number
  readonly nowMs: number
  readonly objects: SimBucket['objects']
  readonly disks: readonly { readonly tree: Tree; readonly quorum: RaftState }[]
}

export interface StoppedState {
  readonly versions: Versions
  /** The result of `observe` before the stop. */
  readonly acknowledged: readonly string[]
  /** Returns a new cluster in this state. */
  readonly open: (print: Print) => Promise<SimCluster>
}

const CONFIG = {
  ...ARCHIVE_CONFIG,
  recoveryWaitMs: 1000,
  pushAllow: ['127.0.0.1'],
  scrubPeriodMs: 0,
  groups: { ...SIM_CONFIG.groups, offsetsPartitions: 1 },
  queues: { ...SIM_CONFIG.queues, statePartitions: 1 },
  transactions: { ...SIM_CONFIG.transactions, statePartitions: 1 },
}

/** After the first run, uploads are rare, so that the archive cannot hide a loss. */
const LATER_CONFIG = { ...CONFIG, archive: { ...CONFIG.archive, everyMs: 600_000 }, retentionCheckMs: 5000 }

/** `SimCluster` derives each node's journal settings from the seed. With 1 modulo this step, node 1 journals every write and rotates. */
const SEED_STEP = 3

/** The first run of a cluster, which ends with a clean shutdown. */
export async function firstRun(seed: number, nodeCount: number, hasAbortedIndex: boolean): Promise<SavedCluster> {
  const cluster = withRecordingDisks(new SimCluster({ seed: 1 + 3 * SEED_STEP * seed, nodeCount, config: CONFIG }))
  await cluster.begin()
  const client = cluster.openClient()
  using receiver = await startReceiver()
  await cluster.run(createFeatures(client, nodeCount, receiver.url))
  if (hasAbortedIndex) await cluster.run(fillAbortedIndex(client.tm, client.process.timers))
  const nodeIds = cluster.nodes.map(({ nodeId }) => nodeId)
  for (const { name } of cluster.image.topics.values()) await cluster.run(client.tm.admin.cluster.reassign(name, 0, nodeIds))
  await cluster.advance(500)
  await stopNodes(cluster, cluster.nodes, 'clean')
  return await save(cluster, await damagedTree(cluster, new Map(), true))
}

export async function prepareState(first: SavedCluster, stop: Stop): Promise<StoppedState> {
  const previous = first.disks[0]?.tree as Tree
  let older = previous
  const { cluster, acknowledged } = await lastRun(first, stop, undefined, async (running) => {
    older = await damagedTree(running, previous, false)
  })
  const current = await damagedTree(cluster, previous, stop.how === 'clean')
  const saved = await save(cluster, current)
  // Running nodes cannot be copied, so the run is repeated. It is deterministic.
  const repeat = async (print: Print): Promise<SimCluster> => {
    const again = (await lastRun(first, stop, print)).cluster
    must(again.trace.hash === cluster.trace.hash, 'the run before the damage is not deterministic')
    return again
  }
  const open = stop.scope === 'node' ? repeat : (print: Print) => restore(saved, print)
  return { versions: { current, older, 'previous-run': previous }, acknowledged, open }
}

async function lastRun(first: SavedCluster, { scope, how }: Stop, print: Print, atBackup?: (cluster: SimCluster) => Promise<void>) {
  const cluster = await restore(first, print)
  await cluster.begin()
  const { tm, process } = cluster.openClient()
  const isInSync = (): boolean => partitionsOf(cluster).every(({ isr }) => isr.length === cluster.nodes.length)
  must(await cluster.until(isInSync, 30_000), 'the undamaged replicas are not in sync')
  await cluster.run(tm.admin.cluster.electLeaders('all'))
  await cluster.run(writeRound(tm, process.timers, ROUND_COUNT - 2))
  await atBackup?.(cluster)
  if (scope === 'staggered') await stopNodes(cluster, [cluster.node(2)], how)
  await cluster.run(writeRound(tm, process.timers, ROUND_COUNT - 1))
  if (scope === 'cluster') {
    await cluster.run(tm.admin.createTopic('removed', { partitions: 1, replicas: 3 }))
    await cluster.run(tm.admin.deleteTopic('removed'))
  }
  do await cluster.advance(100)
  while ((await cluster.run(tm.admin.routes.describe('copier'))).lag !== 0)
  if (how === 'crash') await replaceRecords(cluster, tm)
  const acknowledged = await cluster.run(observe(cluster, tm, ROUND_COUNT))
  checkObserved(acknowledged, ROUND_COUNT)
  process.kill()
  // A single node saves its committed offsets once a second. Damage to later writes looks like a torn write.
  if (scope === 'single') await cluster.advance(1100)
  await stopNodes(cluster, scope === 'node' ? [cluster.node(DAMAGED)] : cluster.nodes, how)
  return { cluster, acknowledged }
}

/** Leaves records of a deleted topic, and in a cluster truncated ones, in the journal. Repeats that if the journal has retired them. */
async function replaceRecords(cluster: SimCluster, tm: Tidemark): Promise<void> {
  const isReplicated = cluster.nodes.length > 1
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    if (isReplicated) await divergeLog(cluster, tm, DAMAGED)
    await recreateTopic(cluster, tm, DAMAGED)
    const journal = Buffer.concat([...filterTree(await simulatedTree(cluster.node(DAMAGED)), (path) => path.endsWith('.journal')).values()])
    if (journal.includes(STALE.deleted) && (!isReplicated || journal.includes(STALE.truncated))) return
  }
  must(false, 'the journal does not keep the replaced records')
}

export function partitionsOf({ image }: SimCluster) {
  return [...image.topics.values()].flatMap(({ name, partitions }) => partitions.map((state) => ({ topic: name, ...state })))
}

export async function stopNodes(cluster: SimCluster, nodes: readonly SimNode[], how: Stop['how']): Promise<void> {
  if (how === 'clean') await cluster.run(Promise.all(nodes.map((node) => node.stop())))
  else for (const node of nodes) node.losePower()
}

/** Replaces the disk of a node that is down. Without `quorum`, the Raft state is loaded from the files in `tree`. */
export async function installTree(node: SimNode, tree: Tree, quorum?: RaftState): Promise<void> {
  const disk = node.disk as RecordingDisk
  const loaded = quorum ?? (await loadNative(tree))
  disk.wiped()
  await writeTree(
    disk.files,
    DATA,
    filterTree(tree, (path) => !isNative(path)),
  )
  disk.loadError = TidemarkError.is(loaded) ? loaded : undefined
  disk.restored({ files: disk.files, quorum: TidemarkError.is(loaded) ? await new MemoryRaftStore().load() : loaded })
}

/** Reads the files of a simulated disk without advancing virtual time. */
export function simulatedTree({ disk }: SimNode): Promise<Tree> {
  return readTree(
    disk.files.imageAfterCrash({ keep: () => true }, async () => {}),
    DATA,
  )
}

/** All files of the node that will be damaged. `before` is the directory from which it was started. */
async function damagedTree(cluster: SimCluster, before: Tree, isClean: boolean): Promise<Tree> {
  const node = cluster.node(DAMAGED)
  return new Map([...(await simulatedTree(node)), ...(await writeNative(before, (node.disk as RecordingDisk).writes, isClean))])
}

async function save({ seed, time, bucket, nodes }: SimCluster, damaged: Tree): Promise<SavedCluster> {
  const disks = nodes.map(async (node) => ({
    tree: node.nodeId === DAMAGED ? damaged : await simulatedTree(node),
    quorum: (await node.disk.image()).quorum,
  }))
  return { seed, nowMs: time.nowMs, objects: bucket.objects, disks: await Promise.all(disks) }
}

async function restore({ seed, nowMs, objects, disks }: SavedCluster, print: Print): Promise<SimCluster> {
  // With the same seed, the nodes would generate the ids of their previous run again.
  const options = { seed: seed + SEED_STEP, nodeCount: disks.length, config: LATER_CONFIG, ...(print && { print }) }
  const cluster = withRecordingDisks(new SimCluster(options))
  cluster.time.nowMs = nowMs + 1000
  for (const [key, object] of objects) cluster.bucket.objects.set(key, object)
  for (const [at, { tree, quorum }] of disks.entries()) await installTree(cluster.node(at + 1), tree, quorum)
  return cluster
}

function withRecordingDisks(cluster: SimCluster): SimCluster {
  for (const node of cluster.nodes) node.disk = new RecordingDisk(streamOf(cluster.seed, `disk ${node.nodeId}`))
  cluster.isSupervised = () => false
  return cluster
}
