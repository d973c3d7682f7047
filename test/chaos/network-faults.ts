/**
 * Network faults: partitions, broken connections and packet-level faults. The network's `heal` ends them. Each network lists the kinds that
 * it does not support in `skips`.
 */
import { between, type Chance, pick } from '../support/random.ts'
import { sleep } from './client-process.ts'
import type { Begun, Fault, Scene } from './fault.ts'
import type { Hit } from './network.ts'
import { nameOfNode, type World } from './world.ts'

export const NETWORK_FAULTS: readonly Fault[] = [
  { kind: 'isolate', weight: 2, begin: isolate },
  { kind: 'split', weight: 2, begin: splitCluster },
  { kind: 'isolate-controller', weight: 1, hitsController: true, begin: cutFromNodes },
  { kind: 'one-way', weight: 2, begin: cutOneWay },
  { kind: 'not-transitive', weight: 1, begin: cutOneLink },
  { kind: 'ring', weight: 1, begin: cutRing },
  { kind: 'cut-clients', weight: 1, begin: cutClients },
  { kind: 'blips', weight: 1, healsNetwork: true, begin: blips },
  { kind: 'slow-network', weight: 1, begin: slowNetwork },
  { kind: 'reset', weight: 1, begin: ({ world, chance }) => hitConnections(world, chance, 'reset') },
  { kind: 'half-open', weight: 1, begin: ({ world, chance }) => hitConnections(world, chance, 'half-open') },
  {
    kind: 'cut-after-bytes',
    weight: 1,
    begin: ({ world, chance }) => hitConnections(world, chance, { cutAfterBytes: Math.floor(between(chance, 1, 20_000)) }),
  },
  { kind: 'loss', weight: 2, begin: losePackets },
  { kind: 'duplicate', weight: 1, begin: doublePackets },
  { kind: 'corrupt', weight: 1, begin: corruptPackets },
  { kind: 'link-down', weight: 2, begin: unplug },
]

/** Cuts the links between the running processes of two sides, in both directions. Returns false if no link was open. */
function split(world: World, side: readonly string[], other: readonly string[]): boolean {
  const there = cut(world, side, other)
  return cut(world, other, side) || there
}

function cut(world: World, from: readonly string[], to: readonly string[]): boolean {
  return world.network.cut(world.awake(from), world.awake(to)) > 0
}

function others(world: World, victim: number): string[] {
  return world.nodeIds.filter((nodeId) => nodeId !== victim).map(nameOfNode)
}

/** Cuts a node off from all other nodes and all clients. */
function isolate({ world, victim }: Scene): Begun | undefined {
  const rest = [...others(world, victim), ...world.clients.map(({ name }) => name)]
  return split(world, [nameOfNode(victim)], rest) ? { target: nameOfNode(victim) } : undefined
}

/** Partitions one node from the others, with some of the clients on each side. */
function splitCluster({ world, victim, chance }: Scene): Begun | undefined {
  const withVictim = world.clients.filter(() => chance() < 0.5)
  const rest = world.clients.filter((client) => !withVictim.includes(client))
  const side = [nameOfNode(victim), ...withVictim.map(({ name }) => name)]
  const isHit = split(world, side, [...others(world, victim), ...rest.map(({ name }) => name)])
  return isHit ? { target: `${nameOfNode(victim)} and ${withVictim.length} clients` } : undefined
}

/** Cuts a node off from the other nodes, but not from the clients. */
function cutFromNodes({ world, victim }: Scene): Begun | undefined {
  return split(world, [nameOfNode(victim)], others(world, victim)) ? { target: nameOfNode(victim) } : undefined
}

function cutOneWay({ world, victim, chance }: Scene): Begun | undefined {
  const ways = [[nameOfNode(victim)], others(world, victim)] as const
  const isOutward = chance() < 0.5
  const isHit = isOutward ? cut(world, ways[0], ways[1]) : cut(world, ways[1], ways[0])
  return isHit ? { target: `${isOutward ? 'from' : 'to'} ${nameOfNode(victim)}` } : undefined
}

/** Cuts the link between two nodes, which can both still reach the third. */
function cutOneLink({ world, victim, chance }: Scene): Begun | undefined {
  const other = pick(chance, others(world, victim))
  return split(world, [nameOfNode(victim)], [other]) ? { target: `${nameOfNode(victim)} and ${other}` } : undefined
}

/**
 * Cuts one direction of each link, in a ring. Each of three nodes can then send to one peer and receive from the other, so no pair has a
 * two-way link.
 */
function cutRing({ world }: Scene): Begun | undefined {
  const nodes = world.nodeIds.map(nameOfNode)
  const hits = nodes.filter((node, at) => cut(world, [node], [nodes[(at + 1) % nodes.length] as string]))
  return hits.length === 0 ? undefined : { target: hits.join(' ') }
}

function cutClients({ world, victim, chance }: Scene): Begun | undefined {
  const some = world.clients.filter(() => chance() < 0.5).map(({ name }) => name)
  return split(world, some, [nameOfNode(victim)]) ? { target: `${some.length} clients from ${nameOfNode(victim)}` } : undefined
}

/** Isolates a node repeatedly, for 1 to 200 ms at a time. */
async function blips(scene: Scene): Promise<Begun | undefined> {
  let hits = 0
  for (let left = 8; left > 0; left--) {
    if (isolate(scene) !== undefined) hits++
    await sleep(between(scene.chance, 1, 200))
    scene.world.network.heal()
    await sleep(between(scene.chance, 10, 200))
  }
  return hits === 0 ? undefined : { target: nameOfNode(scene.victim) }
}

function slowNetwork({ world, chance }: Scene): Begun | undefined {
  if (world.awake(world.nodeIds.map(nameOfNode)).length === 0) return undefined
  const delayMs = Math.round(between(chance, 5, 80))
  const bytesPerSecond = Math.round(between(chance, 50_000, 1_000_000))
  world.network.slow(delayMs, bytesPerSecond)
  return { target: `${delayMs} ms, ${bytesPerSecond} bytes/s` }
}

function hitConnections(world: World, chance: Chance, what: Hit): Begun | undefined {
  const share = between(chance, 0.2, 1)
  const count = world.network.each(what, () => chance() < share)
  return count === 0 ? undefined : { target: `${count} connections` }
}

/** Drops a fraction of the packets to and from a node. */
function losePackets({ world, victim, chance }: Scene): Begun | undefined {
  if (!world.node(victim).isAwake) return undefined
  const share = between(chance, 0.02, 0.4)
  world.network.packets?.lose([nameOfNode(victim)], share)
  return { target: `${percent(share)} of ${nameOfNode(victim)}` }
}

function doublePackets({ world, chance }: Scene): Begun | undefined {
  if (world.awake(world.nodeIds.map(nameOfNode)).length === 0) return undefined
  const share = between(chance, 0.05, 0.5)
  world.network.packets?.double(share)
  return { target: percent(share) }
}

function corruptPackets({ world, victim, chance }: Scene): Begun | undefined {
  if (!world.node(victim).isAwake) return undefined
  const share = between(chance, 0.01, 0.1)
  world.network.packets?.corrupt([nameOfNode(victim)], share)
  return { target: `${percent(share)} of ${nameOfNode(victim)}` }
}

function unplug({ world, victim }: Scene): Begun | undefined {
  if (!world.node(victim).isAwake) return undefined
  world.network.packets?.unplug([nameOfNode(victim)])
  return { target: nameOfNode(victim) }
}

function percent(share: number): string {
  return `${Math.round(share * 100)} %`
}
