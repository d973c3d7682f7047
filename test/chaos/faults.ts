/**
 * The faults of a run. Three nodes with durability `fsync` must survive all of them without losing an acknowledged record. A fault marked
 * `alone` is not combined with others, because the combination could destroy the only copy of some data.
 */
import { damage, damageDuringRestart, fillDisk, moveClock, replaceNode } from './disk-faults.ts'
import { between, type Chance } from '../support/random.ts'
import type { ChaosClient } from './chaos-client.ts'
import type { Begun, Fault, Scene } from './fault.ts'
import { STORE_FAULTS } from './features/store.ts'
import { FEATURE_TOPICS } from './features/topics.ts'
import { MACHINE_FAULTS } from './machine-faults.ts'
import { NETWORK_FAULTS } from './network-faults.ts'
import { HTTP_TOPIC, TOPIC, TRANSACTION_TOPICS } from './topics.ts'
import { nameOfNode, until, type World } from './world.ts'

const kill = ({ world, victim }: Scene): Promise<Begun | undefined> => killNodes(world, [victim])
const pause = ({ world, victim }: Scene): Begun | undefined => pauseNodes(world, [victim])

export const FAULTS: readonly Fault[] = [
  { kind: 'kill', weight: 3, begin: kill },
  { kind: 'kill-controller', weight: 2, hitsController: true, begin: kill },
  { kind: 'kill-all', weight: 1, begin: ({ world }) => killNodes(world, world.nodeIds) },
  {
    kind: 'kill-majority',
    weight: 1,
    begin: ({ world, victim }) =>
      killNodes(
        world,
        world.nodeIds.filter((nodeId) => nodeId !== victim),
      ),
  },
  { kind: 'pause', weight: 2, begin: pause },
  { kind: 'pause-controller', weight: 1, hitsController: true, begin: pause },
  { kind: 'pause-all', weight: 1, begin: ({ world }) => pauseNodes(world, world.nodeIds) },
  { kind: 'stop', weight: 1, begin: stop },
  { kind: 'rolling-restart', weight: 1, alone: true, begin: restartAll },
  ...NETWORK_FAULTS,
  { kind: 'clock', weight: 1, begin: moveClock },
  { kind: 'reassign', weight: 1, begin: reassign },
  { kind: 'replace', weight: 1, alone: true, begin: replaceNode },
  { kind: 'damage', weight: 2, alone: true, begin: damage },
  { kind: 'restart-damaged', weight: 2, alone: true, begin: damageDuringRestart },
  { kind: 'disk-full', weight: 1, begin: fillDisk },
  { kind: 'client-kill', weight: 2, begin: killClients },
  { kind: 'client-pause', weight: 1, begin: pauseClients },
  ...STORE_FAULTS,
  ...MACHINE_FAULTS,
]

/** Heals the network, and resumes or restarts all processes. */
export function heal(world: World): void {
  world.network.heal()
  for (const one of [...world.clients, ...world.cluster.nodes]) one.signal('SIGCONT')
  restart(world)
}

/** Restarts every process that has exited, as a supervisor would. */
export function restart(world: World): void {
  for (const node of world.cluster.nodes) if (!node.isRunning) node.launch()
  for (const client of world.clients) if (!client.isRunning) client.start()
}

async function killNodes(world: World, nodeIds: readonly number[]): Promise<Begun | undefined> {
  const victims = nodeIds.filter((nodeId) => world.node(nodeId).isRunning)
  await Promise.all(victims.map((nodeId) => world.node(nodeId).stop('SIGKILL')))
  return hit(victims.map(nameOfNode))
}

function pauseNodes(world: World, nodeIds: readonly number[]): Begun | undefined {
  const victims = nodeIds.filter((nodeId) => world.node(nodeId).isAwake)
  for (const nodeId of victims) world.node(nodeId).signal('SIGSTOP')
  return hit(victims.map(nameOfNode))
}

function hit(names: readonly string[]): Begun | undefined {
  return names.length === 0 ? undefined : { target: names.join(' ') }
}

async function stop({ world, victim }: Scene): Promise<Begun | undefined> {
  if (!world.node(victim).isRunning) return undefined
  // A paused process would not handle SIGTERM.
  world.node(victim).signal('SIGCONT')
  await world.node(victim).stop('SIGTERM')
  return { target: nameOfNode(victim) }
}

async function restartAll({ world }: Scene): Promise<Begun> {
  for (const nodeId of world.nodeIds) {
    await world.node(nodeId).stop('SIGTERM')
    world.node(nodeId).launch()
    await until(async () => (await world.trouble()) === undefined, 60_000)
  }
  return { target: 'all nodes, one after the other' }
}

/** Reorders the replicas of some partitions, or removes one replica. */
async function reassign({ world, chance }: Scene): Promise<Begun | undefined> {
  const { cluster } = world.admin.admin
  const topics: readonly string[] = [TOPIC, HTTP_TOPIC, ...TRANSACTION_TOPICS, ...FEATURE_TOPICS]
  const partitions = (await world.partitions()).filter(({ topic }) => topics.includes(topic) && chance() < 0.5)
  const shuffled = (): number[] =>
    world.brokerIds
      .map((nodeId) => ({ nodeId, rank: chance() }))
      .sort((a, b) => a.rank - b.rank)
      .map(({ nodeId }) => nodeId)
  // Send the requests concurrently, because each waits for its full timeout if there is no active controller.
  const changes = await Promise.allSettled(
    partitions.map(({ topic, partition }) => cluster.reassign(topic, partition, shuffled().slice(0, chance() < 0.5 ? 2 : 3))),
  )
  const count = changes.filter(({ status }) => status === 'fulfilled').length
  return count === 0 ? undefined : { target: `${count} partitions` }
}

/** Restores the replication factor of all partitions, including those whose reassignment got no response. */
export async function restoreReplicas(world: World): Promise<void> {
  const { brokerIds: ids, admin } = world
  const short = (await world.partitions()).filter(({ replicas }) => replicas.length < ids.length)
  for (const { topic, partition } of short) {
    const first = partition % ids.length
    await admin.admin.cluster.reassign(topic, partition, [...ids.slice(first), ...ids.slice(0, first)])
  }
}

/** Kills random clients, which leaves uncommitted offsets and in-flight sends. They are restarted when the faults are healed. */
async function killClients({ world, chance }: Scene): Promise<Begun | undefined> {
  const victims = someClients(world, chance).filter(({ isRunning }) => isRunning)
  await Promise.all(victims.map((client) => client.stop('SIGKILL')))
  return hit(victims.map(({ name }) => name))
}

function pauseClients({ world, chance }: Scene): Begun | undefined {
  const victims = someClients(world, chance).filter(({ isAwake }) => isAwake)
  for (const client of victims) client.signal('SIGSTOP')
  return hit(victims.map(({ name }) => name))
}

/**
 * Picks random clients to kill or pause. It excludes the observer, the HTTP readers, which must keep their cursors for the whole run, and
 * the webhook receiver, which must keep its port.
 */
function someClients(world: World, chance: Chance): readonly ChaosClient[] {
  return world
    .clientsOf('producer', 'worker', 'reader', 'member', 'keeper', 'registrar', 'http-writer', 'http-worker', 'txn-', 'feature-')
    .filter(() => chance() < 0.3)
}

/** Draws the time for which injected faults last. More than half of the draws exceed the session timeout. */
export function holdMs(chance: Chance, sessionMs: number): number {
  return between(chance, sessionMs * 0.3, sessionMs * 1.8)
}
