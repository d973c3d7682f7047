/** The faults that last for a whole run, and what the cluster must achieve during each. */
import { pick, streamOf } from '../../support/random.ts'
import type { ClusterOptions, SimCluster } from '../cluster.ts'
import type { SimNode } from '../node.ts'
import { openQueue } from '../pipelines/jobs/outcome.ts'
import { reasonOf } from '../trace.ts'
import type { OperationKind } from './progress.ts'
import { JOBS } from './workload.ts'

export interface Target {
  readonly cluster: SimCluster
  readonly victim: SimNode
  /** The other end of a faulty link. */
  readonly peer: SimNode
}

export interface LastingFault {
  readonly name: string
  readonly topology?: Pick<ClusterOptions, 'nodeCount' | 'controllerCount'>
  /** Runs before the clients connect. */
  prepare?(target: Target): Promise<void>
  begin?(target: Target): void
  /** The code of the health warning that must name the victim. */
  readonly warning?: 'NODE_DEGRADED' | 'SLOW_QUORUM_STORE' | 'CLOCK_OFF'
  /** The fault is on the link to the peer, so health may name either end, and neither end has to serve HTTP requests. */
  readonly isOnLink?: true
  /** Neither end of the link reaches the other, so one of them must fail `/readyz`. */
  readonly hasUnreadyEnd?: true
  /** The fault may block the heartbeats of a suspect. If it is fenced, the warning is not required. */
  readonly mayLoseSession?: true
  /** The victim must serve HTTP requests like any other node. */
  readonly keepsServing?: true
  /** The victim must fail `/readyz`. */
  readonly isUnready?: true
  /** The HTTP writes begin with the fault, so that the nodes have yet to request producer ids. */
  readonly delaysHttp?: true
  /** The latency of writes must return to its earlier level. */
  readonly checksLatency?: true
  /** Replaces the default limits for the duration of an operation. */
  readonly limitsMs?: Readonly<Partial<Record<OperationKind, number>>>
}

const HOUR_MS = 3_600_000

/** Longer than an election timeout, and than a node waits for most responses of the controller. */
const SLOW_COMMIT_MS = 1700

/** The hosts of the clients in `workload.ts`. */
const CLIENTS = ['producer', 'member', 'submitter', 'worker', 'reader']

/** The number of faults is odd, so that each meets both kinds of victim: see `targetOf`. */
export const LASTING_FAULTS: readonly LastingFault[] = [
  {
    name: 'slow disk',
    begin({ cluster, victim }) {
      const extraMs = pick(streamOf(cluster.seed, 'disk'), [200, 500])
      victim.disk.extraMs = { datasync: extraMs, save: extraMs }
    },
    warning: 'NODE_DEGRADED',
    checksLatency: true,
  },
  {
    name: 'slow quorum store',
    begin(target) {
      target.victim.disk.extraMs = { save: SLOW_COMMIT_MS }
      moveCoordinators(target)
    },
    warning: 'SLOW_QUORUM_STORE',
  },
  {
    name: 'slow quorum store of the only controller',
    topology: { controllerCount: 1 },
    begin: ({ cluster }) => void (cluster.node(1).disk.extraMs = { save: SLOW_COMMIT_MS }),
    keepsServing: true,
    delaysHttp: true,
  },
  {
    name: 'late metadata',
    // In half of the runs the victim coordinates no queue, so that it forwards the workers' requests to a former coordinator.
    async prepare(target) {
      if (target.cluster.seed % 4 >= 2) return
      await runJob(target.cluster)
      await target.cluster.run(moveCoordinatorsFrom(target, (node) => node === target.victim))
    },
    begin(target) {
      target.victim.disk.extraMs = { save: 18_000 }
      moveCoordinators(target)
    },
    warning: 'NODE_DEGRADED',
  },
  {
    name: 'inbound traffic dropped',
    begin({ cluster, victim }) {
      for (const host of [...CLIENTS, ...othersOf(cluster, victim)]) cluster.network.drop(host, victim.host)
    },
    warning: 'NODE_DEGRADED',
  },
  {
    name: 'isolated from the other nodes',
    begin: ({ cluster, victim }) => cluster.split([victim.host], othersOf(cluster, victim)),
    warning: 'NODE_DEGRADED',
    isUnready: true,
  },
  {
    name: 'one-way cut',
    begin: ({ cluster, victim, peer }) => cluster.network.drop(victim.host, peer.host),
    warning: 'NODE_DEGRADED',
    mayLoseSession: true,
    isOnLink: true,
  },
  {
    name: 'single-link cut',
    begin: ({ cluster, victim, peer }) => cluster.split([victim.host], [peer.host]),
    warning: 'NODE_DEGRADED',
    mayLoseSession: true,
    isOnLink: true,
    hasUnreadyEnd: true,
  },
  { name: 'frozen', begin: ({ victim }) => victim.life?.process.pause(), warning: 'NODE_DEGRADED', limitsMs: { write: 2500, job: 4000 } },
  { name: 'clock behind', begin: ({ victim }) => setClock(victim, -2 * HOUR_MS), warning: 'CLOCK_OFF', keepsServing: true },
  { name: 'clock ahead', begin: ({ victim }) => setClock(victim, 2 * HOUR_MS), warning: 'CLOCK_OFF', keepsServing: true },
  { name: 'corrected clock of the only node', topology: { nodeCount: 1 }, prepare: runJobWithWrongClock, keepsServing: true },
  {
    name: 'outbound traffic dropped',
    begin({ cluster, victim }) {
      for (const host of othersOf(cluster, victim)) cluster.network.drop(victim.host, host)
    },
    warning: 'NODE_DEGRADED',
    mayLoseSession: true,
    isUnready: true,
  },
]

export function faultOf(seed: number): LastingFault {
  return LASTING_FAULTS.at((seed - 1) % LASTING_FAULTS.length) as LastingFault
}

/** With an odd seed, the victim is the active controller. */
export function targetOf(cluster: SimCluster): Target {
  const chance = streamOf(cluster.seed, 'victim')
  const controller = cluster.activeController as SimNode
  const otherThan = (node: SimNode): SimNode =>
    pick(
      chance,
      cluster.nodes.filter((one) => one !== node),
    ) ?? node
  const victim = cluster.seed % 2 === 1 ? controller : otherThan(controller)
  return { cluster, victim, peer: otherThan(victim) }
}

export function repair({ cluster }: Target): void {
  cluster.network.heal()
  for (const node of cluster.nodes) {
    node.disk.extraMs = {}
    setClock(node, 0)
    node.life?.process.resume()
  }
}

function othersOf({ nodes }: SimCluster, victim: SimNode): string[] {
  return nodes.filter((node) => node !== victim).map(({ host }) => host)
}

function setClock({ life }: SimNode, offsetMs: number): void {
  if (life !== undefined) life.process.wallOffsetMs = offsetMs
}

/** Moves each coordinator that runs on a healthy node to the other healthy node. The victim learns of that late. */
function moveCoordinators(target: Target): void {
  const { cluster, victim } = target
  moveCoordinatorsFrom(target, (node) => node !== victim).catch((error: unknown) =>
    cluster.trace.say('op', `cannot move a coordinator: ${reasonOf(error)}`),
  )
}

async function moveCoordinatorsFrom({ cluster, victim, peer }: Target, isSource: (node: SimNode) => boolean): Promise<void> {
  const { admin } = cluster.openClient('operator', peer.nodeId).tm
  const healthy = cluster.nodes.filter((node) => node !== victim)
  const move = async (topic: string, partition: number): Promise<void> => {
    const from = cluster.leaderOf(topic, partition)
    if (from === undefined || !isSource(from)) return
    const replicas = [...(from === healthy[0] ? healthy.toReversed() : healthy), victim].map(({ nodeId }) => nodeId)
    await admin.cluster.reassign(topic, partition, replicas)
    await admin.cluster.electLeaders([{ topic, partitions: [partition] }])
  }
  const partitionsOf = (topic: string): readonly unknown[] => cluster.image.topics.get(topic)?.partitions ?? []
  await Promise.all(['__queue_state', '__consumer_offsets'].flatMap((topic) => partitionsOf(topic).map((_, at) => move(topic, at))))
}

/** Starts the node with a clock that is ahead, as with a hardware clock in local time. NTP corrects it after the first job. */
async function runJobWithWrongClock({ cluster, victim }: Target): Promise<void> {
  await cluster.run(victim.stop())
  victim.start().process.wallOffsetMs = 2 * HOUR_MS
  await cluster.until(() => cluster.isWhole, 30_000)
  await runJob(cluster)
  setClock(victim, 0)
  await cluster.advance(40_000)
}

/** Runs one job, which starts the queue coordinators. */
async function runJob(cluster: SimCluster): Promise<void> {
  const queue = openQueue(cluster.openClient('early').tm, JOBS)
  const done = new AbortController()
  const working = queue.work(() => 'done', { signal: done.signal })
  await cluster.run(queue.add('first').then((id) => queue.result(id)))
  done.abort()
  await cluster.run(working)
}
