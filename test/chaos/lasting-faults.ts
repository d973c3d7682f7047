/**
 * The faults of a run with `--lasting`. Each affects one node or one link, for long enough that the cluster must work around it.
 * `check-lasting.ts` checks the progress and the health reports during the fault.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { pick } from '../support/random.ts'
import { sleep } from './client-process.ts'
import { clockFile } from './disk-faults.ts'
import type { Begun, Fault, Scene } from './fault.ts'
import type { Expectation, NodeReport } from './history.ts'
import { DELAYS_FILE, type DiskDelays } from './slow-disk.ts'
import { nameOfNode, until, type World } from './world.ts'

/** Twice the stall limit of `check-lasting.ts`. */
const HOLD_MS = 40_000
const HEALTH_EVERY_MS = 3000
const HEALTH_TIMEOUT_MS = 2000
/** Longer than the first probation of a slow disk. */
const READMISSION_MS = 50_000
const SLOW_FSYNC_MS = 500

const DEGRADED = { warning: 'NODE_DEGRADED' } as const

export const LASTING_FAULTS: readonly Fault[] = [
  lasting('slow-disk', { ...DEGRADED, medianMaxMs: SLOW_FSYNC_MS / 2 }, (scene) =>
    delayDisk(scene, { fsyncMs: SLOW_FSYNC_MS, quorumMs: SLOW_FSYNC_MS }),
  ),
  lasting('slow-quorum-store', { warning: 'SLOW_QUORUM_STORE' }, (scene) => delayDisk(scene, { quorumMs: 1700 })),
  // The `registrar` client changes the metadata all the time.
  lasting('late-metadata', DEGRADED, (scene) => delayDisk(scene, { quorumMs: 18_000 })),
  lasting('inbound', DEGRADED, ({ world, victim }) => {
    world.network.drop?.([...peersOf(world, victim).map(nameOfNode), ...world.clients.map(({ name }) => name)], nameOfNode(victim))
  }),
  lasting('isolate', { ...DEGRADED, isUnready: true }, ({ world, victim }) => split(world, victim, peersOf(world, victim))),
  onLink('one-way', (world, victim, peer) => world.network.drop?.([nameOfNode(victim)], nameOfNode(peer))),
  onLink('link', (world, victim, peer) => split(world, victim, [peer])),
  lasting('pause', DEGRADED, ({ world, victim }) => world.node(victim).signal('SIGSTOP')),
  lasting('clock', { warning: 'CLOCK_OFF' }, ({ world, victim, chance }) => {
    const path = clockFile(world.directory, victim)
    writeFileSync(path, pick(chance, ['-7200\n', '+7200\n']))
    return () => writeFileSync(path, '+0\n')
  }),
]

/** `inject` returns the function that ends the fault, unless `heal` does that. */
function lasting(name: string, expected: Omit<Expectation, 'suspects'>, inject: (scene: Scene) => Begun['end'] | void): Fault {
  const begin = (scene: Scene): Begun => {
    const end = inject(scene)
    return { target: nameOfNode(scene.victim), expected: { ...expected, suspects: [scene.victim] }, ...(end && { end }) }
  }
  return { kind: `lasting-${name}`, weight: 1, alone: true, begin }
}

/** Health may name either end of a faulty link. */
function onLink(name: string, inject: (world: World, victim: number, peer: number) => void): Fault {
  const begin = ({ world, victim, chance }: Scene): Begun => {
    const peer = pick(chance, peersOf(world, victim))
    inject(world, victim, peer)
    return {
      target: `${nameOfNode(victim)} to ${nameOfNode(peer)}`,
      expected: { ...DEGRADED, mayLoseSession: true, suspects: [victim, peer] },
    }
  }
  return { kind: `lasting-${name}`, weight: 1, alone: true, begin }
}

function peersOf(world: World, victim: number): number[] {
  return world.nodeIds.filter((nodeId) => nodeId !== victim)
}

function split({ network }: World, victim: number, peers: readonly number[]): void {
  network.cut([nameOfNode(victim)], peers.map(nameOfNode))
  network.cut(peers.map(nameOfNode), [nameOfNode(victim)])
}

function delaysFile(directory: string, nodeId: number): string {
  return join(directory, `disk-delays-${nodeId}`)
}

/** Returns the environment variables with which the faults can slow a node's disk. */
export function delayableDisk(directory: string, nodeId: number): Record<string, string> {
  writeFileSync(delaysFile(directory, nodeId), '')
  return { [DELAYS_FILE]: delaysFile(directory, nodeId), NODE_OPTIONS: `--import ${new URL('slow-disk.ts', import.meta.url).href}` }
}

function delayDisk({ world, victim }: Scene, delays: DiskDelays): () => void {
  const path = delaysFile(world.directory, victim)
  writeFileSync(path, JSON.stringify(delays))
  return () => writeFileSync(path, '')
}

/** Leaves a lasting fault in effect, and records the nodes' health reports meanwhile. */
export async function holdLasting(world: World, kind: string, expected: Expectation): Promise<void> {
  world.nemesis.write({ op: 'lasting', kind, ...expected })
  for (const untilMs = performance.now() + HOLD_MS; performance.now() < untilMs;) {
    await sleep(HEALTH_EVERY_MS)
    const described = world.admin.admin.describeCluster({ timeoutMs: HEALTH_TIMEOUT_MS }).catch(() => undefined)
    const [reports, cluster] = await Promise.all([healthReports(world), described])
    world.nemesis.write({ op: 'health', reports, fenced: cluster?.nodes.flatMap(({ nodeId, alive }) => (alive ? [] : [nodeId])) ?? [] })
  }
}

/** Waits until the suspects are readmitted. A probation doubles with each relapse, so a long one is ended by a restart, as an operator would. */
export async function readmit(world: World, suspects: readonly number[]): Promise<void> {
  const isReadmitted = async (): Promise<boolean> =>
    (await healthReports(world)).every(({ warnings }) => warnings.every(({ code }) => code !== 'NODE_DEGRADED'))
  if (await until(isReadmitted, READMISSION_MS)) return
  for (const nodeId of suspects) {
    await world.node(nodeId).stop('SIGTERM')
    await world.node(nodeId).start()
  }
}

/** The reports of the nodes that respond. The requests bypass the test network, like those of a probe on the node's machine. */
async function healthReports(world: World): Promise<NodeReport[]> {
  const reportOf = async (nodeId: number): Promise<NodeReport> => {
    const get = (path: string): Promise<Response> =>
      fetch(`http://${world.node(nodeId).address}${path}`, { signal: AbortSignal.timeout(HEALTH_TIMEOUT_MS) })
    const { warnings = [] } = (await (await get('/healthz')).json()) as Partial<NodeReport>
    return { nodeId, warnings, isReady: (await (await get('/readyz')).text()) === 'ok\n' }
  }
  const results = await Promise.allSettled(world.nodeIds.map(reportOf))
  return results.flatMap((result) => (result.status === 'fulfilled' ? [result.value] : []))
}
