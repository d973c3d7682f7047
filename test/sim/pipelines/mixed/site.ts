/** The clusters of a run, which share one virtual clock. Each is a primary or a standby until it is destroyed. */
import { pointFolder } from '../../../../broker/archive/layout.ts'
import { defaultNodeConfig } from '../../../../broker/config/config.ts'
import type { Partition } from '../../../../broker/partitions/partition.ts'
import { kafkaSource } from '../../../../broker/transport/kafka/source/kafka-source.ts'
import type { Admin } from '../../../../client/admin/admin.ts'
import { type Chance, pick, streamOf } from '../../../support/random.ts'
import { ARCHIVE_CONFIG } from '../../archive-workload.ts'
import { SimCluster } from '../../cluster.ts'
import { FAULT_NAMES, Faults } from '../../faults.ts'
import { must } from '../../oracles.ts'
import { reasonOf } from '../../trace.ts'
import { Histories } from '../mirrors/histories.ts'
import { SimLink } from '../mirrors/link.ts'
import { CALM_CONFIG } from '../run.ts'
import type { Feature, MixedPlan } from './plan.ts'

const DEFAULTS = defaultNodeConfig()
const LINK_FAULTS = ['isolate', 'one way', 'not transitive', 'refuse', 'blip', 'reset', 'slow network']
/** Only the plan decides when records are lost, and the model compares times. */
const CRASHES = FAULT_NAMES.filter((name) => ![...LINK_FAULTS, 'damage', 'disk lost', 'clock'].includes(name))
const MIB = 1024 * 1024
/** Exceeds the timeouts of leases and transactions. */
const PROGRESS_MS = 120_000

export class World {
  readonly plan: MixedPlan
  /** A cluster without nodes. Advancing it runs all sites, and checks their invariants. */
  readonly clock: SimCluster
  readonly sites = new Set<Site>()
  #siteCount = 0

  constructor(seed: number, plan: MixedPlan, print?: (line: string) => void) {
    this.plan = plan
    this.clock = new SimCluster({ seed, nodeCount: 0, ...(print !== undefined && { print }) })
    this.clock.oracles.also(() => {
      for (const { cluster } of this.sites) cluster.oracles.check()
    })
  }

  has(feature: Feature): boolean {
    return this.plan.features.includes(feature)
  }

  /** Starts an empty cluster. */
  async openSite(): Promise<Site> {
    const { clock, plan } = this
    const name = `site${++this.#siteCount}`
    const archive = { ...DEFAULTS.archive, ...(this.has('restores') && { url: ARCHIVE_CONFIG.archive.url }) }
    const cluster = new SimCluster({
      // The same seed would give two clusters the same id.
      seed: Math.floor(streamOf(clock.seed, name)() * 2 ** 32),
      time: clock.time,
      nodeCount: plan.nodeCount,
      config: { ...CALM_CONFIG, compactionCheckMs: 500, archive },
      print: (line) => clock.trace.say(name, line.slice(line.indexOf('.') + 3)),
    })
    const site = new Site(name, cluster, [...(this.has('crashes') ? CRASHES : []), ...(this.has('broken links') ? LINK_FAULTS : [])])
    this.sites.add(site)
    for (const node of cluster.nodes) node.start()
    await this.until(`${name} is up`, () => cluster.isWhole)
    site.clusterId = cluster.image.clusterId
    return site
  }

  /** The site's nodes and clients stop for good. Only its object store remains. */
  destroy(site: Site): void {
    site.cluster.killClients()
    for (const node of site.cluster.nodes) node.kill()
    this.sites.delete(site)
  }

  async until(what: string, isTrue: () => boolean): Promise<void> {
    await this.eventually(what, async () => must(isTrue(), 'timed out'), 20)
  }

  /** Repeats `attempt` until it resolves. */
  async eventually<Result>(what: string, attempt: () => Promise<Result>, intervalMs = 300): Promise<Result> {
    const { clock } = this
    for (const deadlineMs = clock.time.nowMs + PROGRESS_MS; ; await clock.advance(intervalMs)) {
      const [result] = await clock.run(Promise.allSettled([attempt()]), 2 * PROGRESS_MS)
      if (result.status === 'fulfilled') return result.value
      must(clock.time.nowMs < deadlineMs, `no progress, expected that ${what}: ${reasonOf(result.reason)}`)
    }
  }
}

/** A restore point has everything that happened before `requestedMs`, and nothing that happened after `storedMs`. */
export interface PointTimes {
  readonly requestedMs: number
  readonly storedMs: number
}

export class Site {
  readonly name: string
  readonly cluster: SimCluster
  readonly admin: Admin
  readonly histories: Histories
  /** The link over which a standby reads this site. */
  readonly link: SimLink
  readonly faults: Faults
  /** Unlike the metadata, it is known while all nodes are down. */
  clusterId = ''
  /** When the last successful restore point was requested. */
  pointRequestedMs: number | undefined
  /** Whether a transaction was open at that point. */
  hadOpenTransaction = false
  /** What the records of the site have gone through, such as `a restore`. */
  past: ReadonlySet<string> = new Set()

  constructor(name: string, cluster: SimCluster, faultNames: readonly string[]) {
    this.name = name
    this.cluster = cluster
    this.admin = cluster.openClient('admin').tm.admin
    this.histories = new Histories(cluster)
    this.link = new SimLink(cluster)
    this.faults = new Faults(cluster, streamOf(cluster.seed, 'faults'), faultNames)
    for (const node of cluster.nodes) node.diskMinFreeBytes = DEFAULTS.limits.diskMinFreeBytes
    const { expectsError } = cluster.oracles
    const failedForSpace = new Set<string>()
    cluster.onEvent = (nodeId, event, { code }) => {
      if (code === 'DISK_FULL') failedForSpace.add(`${nodeId} ${event}`)
    }
    // A node reports the work that its full disk prevents, such as opening a new partition or a compaction.
    cluster.oracles.expectsError = (nodeId, event) => failedForSpace.delete(`${nodeId} ${event}`) || expectsError(nodeId, event)
  }

  /** Lets the site's mirror reach `source`. */
  connectTo(source: Site): void {
    for (const node of this.cluster.nodes) node.openSource = async (process, given) => kafkaSource(given, source.link.dialFrom(process))
  }

  /** The times of the newest point. A node that stops takes one too. */
  get pointTimes(): PointTimes {
    const { bucket } = this.cluster
    const newest = bucket.objects.get(bucket.keysIn(pointFolder(this.clusterId)).at(-1) ?? '')
    return { requestedMs: this.pointRequestedMs ?? 0, storedMs: (newest?.modifiedMs ?? 0) + 1 }
  }

  /** The leading replica of each partition of the topics, or undefined while it has none. */
  leadersOf(topics: readonly string[]): (Partition | undefined)[] {
    const { cluster } = this
    return topics.flatMap((topic) =>
      (cluster.image.topics.get(topic)?.partitions ?? [undefined]).map((_, number) => {
        const node = cluster.leaderOf(topic, number)
        const replica = node && cluster.partitionOf(node, topic, number)
        return replica?.isLeader === true ? replica : undefined
      }),
    )
  }

  /** Leaves one disk or all of them nearly without space, or just above or below `limits.disk_min_free`. */
  fillSomeDisks(chance: Chance): void {
    const { nodes } = this.cluster
    const reserveBytes = DEFAULTS.limits.diskMinFreeBytes
    this.fillDisks(chance() < 0.5 ? nodes : [pick(chance, nodes)], pick(chance, [0, 30_000, reserveBytes - MIB, reserveBytes + 100_000]))
  }

  fillDisks(nodes = this.cluster.nodes, freeBytes = DEFAULTS.limits.diskMinFreeBytes - MIB): void {
    for (const { disk, host } of nodes) {
      disk.files.capacityBytes = disk.files.usedBytes + freeBytes
      this.cluster.trace.say(host, `has ${freeBytes} bytes free`)
    }
  }

  get fullDiskCount(): number {
    return this.cluster.nodes.filter(({ isUp, life }) => isUp && life?.inside?.broker()?.status.storageError()?.code === 'DISK_FULL').length
  }

  repair(): void {
    for (const { disk } of this.cluster.nodes) disk.files.capacityBytes = 2 ** 40
    this.faults.heal()
    this.link.heal()
  }
}
