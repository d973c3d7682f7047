/**
 * The faults of a run and their frequencies. Three nodes with durability `fsync` must survive all of them without losing an acknowledged
 * record. Flipped bits in segments are covered by separate scenarios.
 */
import { minInsyncOf } from '../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { SimClient, SimCluster } from './cluster.ts'
import { loseRecords } from './data-loss.ts'
import type { SimDisk } from './disk.ts'
import type { SimNode } from './node.ts'
import { reasonOf } from './trace.ts'
import { between, type Chance, pick, pickWeighted } from '../support/random.ts'

interface Fault {
  readonly name: string
  /** Relative frequency. */
  readonly weight: number
  begin(faults: Faults, node: SimNode): void
}

const FAULTS: readonly Fault[] = [
  { name: 'kill', weight: 3, begin: ({ cluster }, node) => (node.kill(), cluster.trace.say(`n${node.nodeId}`, 'KILLED')) },
  {
    name: 'power',
    weight: 3,
    begin: (faults, node) => (faults.losePower(node), faults.cluster.trace.say(`n${node.nodeId}`, 'POWER LOST')),
  },
  { name: 'power of all', weight: 0.4, begin: (faults) => faults.losePowerOfAll() },
  { name: 'kill all', weight: 0.3, begin: ({ cluster }) => cluster.nodes.forEach((node) => node.kill()) },
  { name: 'stop all', weight: 0.3, begin: (faults) => faults.cluster.nodes.forEach((node) => faults.stop(node)) },
  { name: 'damage', weight: 2.5, begin: (faults, node) => faults.damageDisk(node) },
  { name: 'stop', weight: 1.5, begin: (faults, node) => faults.stop(node) },
  { name: 'pause', weight: 2, begin: (faults, node) => faults.pause(node) },
  { name: 'lead and die', weight: 1, begin: (faults, node) => faults.leadAndDie(node) },
  { name: 'isolate', weight: 1.5, begin: (faults, node) => faults.isolate(node) },
  { name: 'one way', weight: 1.5, begin: (faults, node) => faults.cutOneWay(node) },
  { name: 'not transitive', weight: 1, begin: (faults, node) => faults.cutOneLink(node) },
  { name: 'refuse', weight: 1.5, begin: (faults, node) => faults.refuseConnections(node) },
  { name: 'blip', weight: 1.5, begin: (faults, node) => faults.blip(node) },
  { name: 'reset', weight: 1.5, begin: ({ cluster, chance }) => cluster.network.resetSome(chance()) },
  { name: 'slow disk', weight: 1, begin: (faults, node) => faults.slowDisk(node) },
  { name: 'slow network', weight: 0.7, begin: (faults) => faults.slowNetwork() },
  { name: 'disk fails', weight: 0.8, begin: (faults, node) => faults.failDisk(node) },
  { name: 'disk lost', weight: 1, begin: (faults, node) => faults.loseDisk(node) },
  { name: 'clock', weight: 0.7, begin: (faults, node) => faults.moveClock(node) },
]

export const FAULT_NAMES: readonly string[] = FAULTS.map(({ name }) => name)

/** Events that a node logs when its disk fails. */
const DISK_EVENTS: ReadonlySet<string> = new Set([
  'storage.failed',
  'partition.open-failed',
  'partition.failed',
  'retention.failed',
  'compaction.failed',
])

/** Events that a node logs when it finds a damaged log. */
const DAMAGE_EVENTS: ReadonlySet<string> = new Set(['partition.open-failed', 'replica.damaged', 'replica.set-aside'])

const DISK_LOOK_MS = 300

/** Settings for runs with disk damage. A replica that is elected alone, after `recovery_wait`, could lack acknowledged records. */
export const DAMAGE_CONFIG = { recoveryWaitMs: 86_400_000 } as const

/** The fault that may remove data from one disk in a run. In runs with an even seed, `min.insync.replicas` can be 1. */
export function dataFaultOf(seed: number): 'damage' | 'disk lost' | undefined {
  if (seed % 2 === 0) return undefined
  return seed % 7 < 5 ? 'damage' : 'disk lost'
}

export class Faults {
  readonly cluster: SimCluster
  readonly chance: Chance
  readonly #kinds: readonly Fault[]
  readonly #failingDisks = new Set<SimDisk>()
  count = 0
  #isRecoveryPhase = false
  #withoutDisk: SimNode | undefined
  /** The node that must not start because its files are being damaged. */
  #beingDamaged: SimNode | undefined
  #isReplacing = false
  #isReplaced = false
  #operator: SimClient | undefined

  /** `names` selects the faults to inject. Default: all. */
  constructor(cluster: SimCluster, chance: Chance, names?: readonly string[]) {
    this.cluster = cluster
    this.chance = chance
    this.#kinds = FAULTS.filter(({ name }) => names?.includes(name) ?? true)
    // Only a failing, damaged or lost disk may cause an error-level log event.
    cluster.oracles.expectsError = (nodeId, event) => {
      const node = cluster.node(nodeId)
      const { damaged } = cluster.oracles
      if (event === 'replica.incomplete' ? damaged.size > 0 : damaged.has(nodeId) && DAMAGE_EVENTS.has(event)) return true
      return (this.#failingDisks.has(node.disk) && DISK_EVENTS.has(event)) || (node === this.#withoutDisk && event === 'cluster.lost')
    }
  }

  /** Injects one fault or repairs one. */
  step(): void {
    const { cluster, chance } = this
    const node = pick(chance, cluster.nodes)
    if (chance() < 0.35) {
      this.relieve(node)
      return
    }
    const fault = pickWeighted(chance, this.#kinds)
    this.count++
    cluster.trace.say('!', `${fault.name}, n${node.nodeId}`)
    fault.begin(this, node)
  }

  /** Repairs a fault: restarts a node, heals the network, or ends a slowdown or pause. */
  relieve(node: SimNode): void {
    const { cluster, chance } = this
    const failed = cluster.nodes.find(({ hasFailedDisk }) => hasFailedDisk)
    if (failed !== undefined) failed.kill()
    const down = cluster.nodes.filter((one) => !isAlive(one))
    if (down.length > 0 && chance() < 0.8) this.start(pick(chance, down))
    else if (chance() < 0.5) cluster.network.heal()
    else {
      node.disk.slowness = 1
      cluster.network.slowness = 1
      node.life?.process.resume()
    }
  }

  /** Repairs all faults and starts the recovery phase. */
  heal(): void {
    const { cluster } = this
    this.#isRecoveryPhase = true
    cluster.trace.say('!', 'all is well')
    cluster.network.heal()
    cluster.network.slowness = 1
    for (const node of cluster.nodes) {
      node.disk.slowness = 1
      node.life?.process.resume()
      if (!isAlive(node) || (node === this.#withoutDisk && !this.#isReplaced)) this.start(node)
    }
    this.#replaceFailedDisks()
  }

  /**
   * Restarts every node whose disk has failed. Repeats periodically, because an injected disk error may take effect only after the fault
   * phase has ended.
   */
  #replaceFailedDisks(): void {
    const { cluster } = this
    for (const node of cluster.nodes) {
      if (!node.hasFailedDisk) continue
      node.kill()
      this.start(node)
    }
    cluster.time.after(DISK_LOOK_MS, () => this.#replaceFailedDisks())
  }

  /** Starts a node as an operator would. A node that lost its disk rejoins as a new member. */
  start(node: SimNode): void {
    if (node === this.#beingDamaged) return
    if (node === this.#withoutDisk && !this.#isReplaced) {
      if (!this.#isReplacing) void this.#replace(node)
      this.#isReplacing = true
      return
    }
    node.start()
    this.cluster.trace.say(`n${node.nodeId}`, 'STARTED')
  }

  /** Spares a disk that is being damaged, because a power loss would suspend those file operations forever. */
  losePower(node: SimNode): void {
    if (node !== this.#beingDamaged) node.losePower()
  }

  losePowerOfAll(): void {
    for (const node of this.cluster.nodes) this.losePower(node)
    this.cluster.trace.say('!', 'POWER LOST everywhere')
  }

  stop(node: SimNode): void {
    if (!node.isUp) return
    this.cluster.trace.say(`n${node.nodeId}`, 'STOPPING')
    const { life } = node
    const stopped = (): void => {
      if (this.#isRecoveryPhase && !isAlive(node)) this.start(node)
    }
    node.stop().then(stopped, (error: unknown) => {
      // A node must report a disk that fails during its shutdown, or that has no space for its last writes.
      const isFull = TidemarkError.is(error) && error.code === 'DISK_FULL'
      if (isFull && node.life === life) node.kill()
      if (isFull || (this.#failingDisks.has(node.disk) && reasonOf(error).includes('EIO'))) stopped()
      else this.cluster.oracles.broke(`n${node.nodeId} did not stop in order: ${reasonOf(error)}`)
    })
  }

  pause(node: SimNode): void {
    const { process } = node.life ?? {}
    if (process === undefined || process.isPaused) return
    process.pause()
    const pauseMs = this.chance() < 0.5 ? between(this.chance, 20, 600) : between(this.chance, 1500, 4000)
    this.cluster.time.after(pauseMs * this.cluster.pace, () => process.resume())
  }

  isolate({ nodeId }: SimNode): void {
    const others = this.#hosts().filter((host) => host !== `n${nodeId}`)
    this.cluster.split([`n${nodeId}`], others)
  }

  cutOneWay({ nodeId }: SimNode): void {
    for (const host of this.#hosts()) {
      if (host === `n${nodeId}`) continue
      if (this.chance() < 0.5) this.cluster.network.cut(`n${nodeId}`, host)
      else if (this.chance() < 0.3) this.cluster.network.cut(host, `n${nodeId}`)
    }
  }

  /** Cuts the link between two nodes, which can both still reach the third. */
  cutOneLink({ nodeId }: SimNode): void {
    const other = pick(this.chance, this.cluster.nodes)
    if (other.nodeId !== nodeId) this.cluster.split([`n${nodeId}`], [`n${other.nodeId}`])
  }

  /** Makes a running node refuse connections from some other nodes. If it refuses all of them, it is wrongly fenced as crashed. */
  refuseConnections({ host }: SimNode): void {
    for (const other of this.#hosts()) if (other !== host && this.chance() < 0.7) this.cluster.network.refuse(other, host)
  }

  blip(node: SimNode): void {
    this.isolate(node)
    this.cluster.time.after(this.cluster.pace * between(this.chance, 1, 200), () => this.cluster.network.heal())
  }

  slowDisk({ disk }: SimNode): void {
    disk.slowness = between(this.chance, 10, 200)
  }

  slowNetwork(): void {
    this.cluster.network.slowness = between(this.chance, 5, 60)
  }

  /** Makes the next fsync of a segment file, or the next write to one, fail. */
  failDisk({ disk, isUp }: SimNode): void {
    if (!isUp) return
    const operation = this.chance() < 0.7 ? 'datasync' : 'write'
    this.#failingDisks.add(disk)
    disk.files.inject({ operation, code: 'EIO', pathEnd: '.log' })
  }

  /**
   * Erases a node's disk, if that cannot lose acknowledged records. This happens at most once per run, only in runs where
   * `min.insync.replicas` is never 1 (odd seeds), and only while every record is on two other disks.
   */
  loseDisk(node: SimNode): void {
    const { cluster } = this
    const others = cluster.nodes.filter((one) => one !== node)
    const isSafe = [...cluster.image.topics.values()].every(({ partitions }) =>
      partitions.every(({ isr, replicas }) => replicas.every((id) => isr.includes(id)) && replicas.length >= 3),
    )
    if (!this.#mayInject('disk lost') || !isSafe || !others.every(({ isUp }) => isUp) || !cluster.isWhole) return
    node.loseDisk()
    this.#withoutDisk = node
    cluster.trace.say(`n${node.nodeId}`, 'DISK LOST')
    // Sometimes restart the node on its empty disk without removing it from the quorum, as a careless operator would. The cluster must
    // reject it.
    if (this.chance() < 0.6) node.start()
  }

  /** Removes records from one disk, often while the whole cluster is down. Every record is on at least one other disk. */
  damageDisk(node: SimNode): void {
    const { cluster, chance } = this
    const hasCopies = [...cluster.image.topics.values()].every(({ partitions, config }) =>
      partitions.every(({ replicas }) => minInsyncOf(config, replicas.length) >= 2),
    )
    if (!this.#mayInject('damage') || !hasCopies) return
    for (const one of chance() < 0.7 ? cluster.nodes : [node]) one.kill()
    cluster.oracles.damaged.add(node.nodeId)
    cluster.trace.say(`n${node.nodeId}`, 'DISK DAMAGED')
    this.#beingDamaged = node
    loseRecords(node.disk, chance).then(
      () => {
        this.#beingDamaged = undefined
        if (this.#isRecoveryPhase || chance() < 0.5) this.start(node)
      },
      (error: unknown) => cluster.oracles.broke(`cannot damage the disk: ${reasonOf(error)}`),
    )
  }

  #mayInject(fault: ReturnType<typeof dataFaultOf>): boolean {
    return dataFaultOf(this.cluster.seed) === fault && this.#withoutDisk === undefined && this.cluster.oracles.damaged.size === 0
  }

  /** Makes the node the leader of a partition and crashes it within 25 ms, so that it may have records that its followers lack. */
  leadAndDie(node: SimNode): void {
    const { cluster } = this
    const [topic] = [...cluster.image.topics.values()].filter(({ partitions }) => partitions[0]?.isr.includes(node.nodeId))
    const replicas = topic?.partitions[0]?.replicas
    if (topic === undefined || replicas === undefined || !node.isUp) return
    const { tm, process } = this.#operatorNow()
    const order = [node.nodeId, ...replicas.filter((id) => id !== node.nodeId)]
    const lead = async (): Promise<void> => {
      await tm.admin.cluster.reassign(topic.name, 0, order)
      await tm.admin.cluster.electLeaders([{ topic: topic.name, partitions: [0] }])
      const { life } = node
      process.timers.after(between(this.chance, 0, 25), () => {
        if (node.life !== life || this.#isRecoveryPhase) return
        cluster.trace.say(`n${node.nodeId}`, 'LED, AND DIES')
        if (this.chance() < 0.5) node.kill()
        else node.losePower()
      })
    }
    lead().catch((error: unknown) => cluster.trace.say('op', `cannot make n${node.nodeId} lead: ${reasonOf(error)}`))
  }

  #operatorNow(): SimClient {
    this.#operator ??= this.cluster.openClient('op')
    return this.#operator
  }

  /** Removes the controller that lost its Raft state from the quorum, and restarts it as a joining node. */
  async #replace(node: SimNode): Promise<void> {
    const { cluster } = this
    const { process, tm } = this.#operatorNow()
    if (isAlive(node)) node.kill()
    for (let isOut = false; !isOut;) {
      try {
        await tm.admin.cluster.removeController(node.nodeId)
        isOut = true
      } catch (error) {
        cluster.trace.say('op', `n${node.nodeId} is not out of the quorum: ${reasonOf(error)}`)
        await new Promise<void>((resolve) => process.timers.after(500, resolve))
        const members = await tm.admin.cluster.describeQuorum().then(
          (quorum) => quorum.members,
          () => undefined,
        )
        isOut = members?.every(({ nodeId }) => nodeId !== node.nodeId) === true
      }
    }
    node.join = cluster.nodes.filter((one) => one !== node).map(({ nodeId }) => nodeId)
    this.#isReplaced = true
    // The supervisor may have restarted the node with its old configuration in the meantime.
    if (isAlive(node)) node.kill()
    this.start(node)
  }

  moveClock({ life }: SimNode): void {
    if (life !== undefined) life.process.wallOffsetMs = between(this.chance, -3_600_000, 3_600_000)
  }

  #hosts(): string[] {
    return this.cluster.nodes.map(({ nodeId }) => `n${nodeId}`)
  }
}

function isAlive({ life }: SimNode): boolean {
  return life?.process.isAlive === true
}
