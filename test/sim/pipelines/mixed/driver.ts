/** Applies the steps of a plan to a primary and its standby, as their operator and their applications would. */
import { between, type Chance, pick, streamOf } from '../../../support/random.ts'
import { addressOf } from '../../node.ts'
import { must } from '../../oracles.ts'
import { MIRROR } from '../mirrors/clusters.ts'
import type { Verdict } from '../verdict.ts'
import { Application } from './application.ts'
import { Auditor } from './auditor.ts'
import { JOBS, Jobs } from './jobs.ts'
import { LEDGER, Model, TABLE } from './model.ts'
import type { Step } from './plan.ts'
import { DELAY_PREFIX, Queues } from './queues.ts'
import { Runs, SHIPPED } from './runs.ts'
import type { Site, World } from './site.ts'
import { Totals, TOTALS_TOPICS } from './totals.ts'

const COMPACTION = { 'cleanup.policy': 'compact', 'max.compaction.lag.ms': '1500' }

export class MixedDriver {
  readonly #world: World
  readonly #verdict: Verdict
  readonly #model: Model
  readonly #auditor: Auditor
  readonly #chance: Chance
  readonly #jobs: Jobs | undefined
  readonly #runs: Runs | undefined
  readonly #totals: Totals | undefined
  #primary: Site
  #standby: Site | undefined
  #queues: Queues | undefined
  #application!: Application

  constructor(world: World, primary: Site, verdict: Verdict) {
    this.#world = world
    this.#primary = primary
    this.#verdict = verdict
    this.#model = new Model(world.clock.time, verdict)
    this.#auditor = new Auditor(world, this.#model, verdict)
    this.#chance = streamOf(world.clock.seed, 'steps')
    this.#jobs = world.plan.hasJobs ? new Jobs(world, verdict) : undefined
    this.#runs = world.plan.hasRuns ? new Runs(world, verdict) : undefined
    this.#totals = world.plan.hasTotals ? new Totals(world, verdict) : undefined
  }

  async run(): Promise<void> {
    const { clock, plan } = this.#world
    const { admin } = this.#primary
    using totals = this.#totals
    await clock.run(admin.createTopic(LEDGER, { partitions: plan.partitions }))
    this.#auditor.topics.push(LEDGER)
    if (this.#world.has('compaction')) {
      await clock.run(admin.createTopic(TABLE, { partitions: 1, configs: COMPACTION }))
      this.#auditor.topics.push(TABLE)
    }
    if (plan.hasJobs) await clock.run(admin.createTopic(JOBS, { partitions: 2 }))
    if (plan.hasRuns) await clock.run(admin.createTopic(SHIPPED, { partitions: 1 }))
    if (plan.hasTotals) for (const name of TOTALS_TOPICS) await clock.run(admin.createTopic(name, { partitions: 2 }))
    await this.#startApplication()
    for (const step of plan.steps) {
      clock.trace.say('step', step)
      if (this.#jobs) for (let count = 0; count < 3; count++) this.#application.inBackground(this.#jobs.add())
      if (this.#runs) this.#application.inBackground(this.#runs.add())
      totals?.add()
      await this.#steps[step]()
      await clock.advance(between(this.#chance, 0, pick(this.#chance, [20, 200, 1000])))
    }
  }

  readonly #steps: Record<Step, () => unknown> = {
    write: () => this.#application.inBackground(this.#application.write()),
    transact: () => this.#application.inBackground(this.#application.transact(false)),
    begin: () => this.#application.inBackground(this.#application.transact(true)),
    end: () => this.#application.end(),
    publish: () => this.#queues && this.#application.inBackground(this.#queues.publish()),
    delay: () => this.#queues && this.#application.inBackground(this.#queues.delay()),
    consume: () => this.#queues && this.#application.inBackground(this.#queues.consume()),
    fault: () => this.#injectFault(),
    'fill disks': () => this.#anySite().fillSomeDisks(this.#chance),
    repair: () => this.#anySite().repair(),
    point: () => this.#takePoint(this.#anySite()),
    'restore primary': () => this.#restorePrimary(),
    'restore standby': () => this.#restoreStandby(this.#standby as Site),
    mirror: () => this.#mirror(),
    'forced promotion': () => this.#promoteByForce(this.#standby as Site),
    'planned promotion': () => this.#promoteAsPlanned(this.#standby as Site),
    audit: () => this.#audit(),
  }

  #anySite(): Site {
    return this.#standby !== undefined && this.#chance() < 0.4 ? this.#standby : this.#primary
  }

  #injectFault(): void {
    const breaksLink = this.#standby !== undefined && this.#world.has('broken links') && this.#chance() < 0.4
    if (breaksLink) this.#primary.link.step(this.#chance)
    else this.#anySite().faults.step()
    this.#verdict.count(breaksLink ? 'faults between clusters' : 'faults within a cluster')
  }

  /** The application resumes its writes as soon as it can. After a promotion, it needs new queues. */
  async #startApplication(keptMs = 0): Promise<void> {
    const [world, site] = [this.#world, this.#primary]
    this.#jobs?.start(site, keptMs)
    this.#runs?.start(site, keptMs)
    this.#totals?.start(site)
    if (this.#queues !== undefined) this.#queues.site = site
    else if (world.has('length limits') || world.has('expiry')) {
      const queues = (this.#queues = new Queues(world, site, this.#model, this.#verdict))
      await world.eventually('the queues are declared', () => queues.declare())
      this.#auditor.topics.push(...queues.published)
    }
    const application = (this.#application = new Application(world, site, this.#model, this.#verdict, this.#queues))
    for (let count = pick(this.#chance, [0, 1, 3]); count > 0; count--)
      application.inBackground(world.has('transactions') && this.#chance() < 0.7 ? application.transact(false) : application.write())
  }

  async #takePoint(site: Site): Promise<void> {
    site.repair()
    site.pointRequestedMs = await this.#world.eventually(`${site.name} takes a restore point`, async () => {
      const requestedMs = this.#world.clock.time.nowMs
      await site.admin.archive.createPoint()
      return requestedMs
    })
    site.hadOpenTransaction = site.leadersOf(this.#auditor.topics).some((one) => one && one.stableOffset < one.highWatermark)
  }

  /** A restore without a point uses the last snapshot of the metadata, which is written once a minute. */
  async #untilMetadataIsArchived(site: Site): Promise<void> {
    site.repair()
    const { nowMs } = this.#world.clock.time
    const check = async (): Promise<void> => {
      const { metadata } = await site.admin.archive.status()
      must(metadata?.pending === false || Number(metadata?.archivedAt) > nowMs, 'it is pending')
    }
    await this.#world.eventually(`the metadata of ${site.name} is archived`, check, 5000)
  }

  /** Destroys the site, and restores its archive into an empty cluster. */
  async #restore(lost: Site, role: 'primary' | 'standby'): Promise<Site> {
    const world = this.#world
    // Without a point, dead letters can be missing. The wait for the metadata would take larger clusters much CPU time.
    const latest = this.#chance() < 0.25 && (role === 'standby' || this.#queues === undefined) && world.plan.nodeCount === 1
    if (latest) await this.#untilMetadataIsArchived(lost)
    if (lost.pointRequestedMs === undefined || this.#chance() < 0.5) await this.#takePoint(lost)
    world.destroy(lost)
    if (role === 'primary') this.#model.restored(lost.pointTimes, latest)
    if (role === 'primary') this.#totals?.lose(lost.pointTimes.requestedMs, !latest)
    const site = await world.openSite()
    for (const [key, object] of lost.cluster.bucket.objects) site.cluster.bucket.objects.set(key, object)
    world.clock.trace.say('step', `restores ${lost.name} into ${site.name}${latest ? ' without a point' : ''}`)
    const options = { cluster: lost.clusterId, latest, reuseOffsets: this.#chance() < 0.25 }
    await world.eventually('the restore succeeds', () => site.admin.archive.restoreCluster(options))
    const kind = latest ? ' without a point' : lost.hadOpenTransaction ? ' with an open transaction' : ''
    site.past = lost.past.union(new Set([`a restore of a ${role}${kind}`]))
    return site
  }

  /** A mirror cannot continue with another source cluster, so the standby is discarded. */
  async #restorePrimary(): Promise<void> {
    if (this.#standby !== undefined) this.#world.destroy(this.#standby)
    this.#standby = undefined
    const lost = this.#primary
    this.#primary = await this.#restore(lost, 'primary')
    await this.#startApplication(lost.pointRequestedMs)
  }

  async #restoreStandby(lost: Site): Promise<void> {
    const standby = (this.#standby = await this.#restore(lost, 'standby'))
    standby.connectTo(this.#primary)
    await this.#world.eventually('the mirror is resumed', () => standby.admin.mirrors.resume(MIRROR))
  }

  async #mirror(): Promise<void> {
    const primary = this.#primary
    const standby = (this.#standby = await this.#world.openSite())
    standby.connectTo(primary)
    standby.past = primary.past
    primary.repair()
    const from = primary.cluster.nodes.map(({ nodeId }) => addressOf(nodeId)).join()
    // A deleted queue would block its copy.
    const options = { from, excludeTopics: `${DELAY_PREFIX}.*`, ...(this.#chance() < 0.2 && { throttle: '200KiB' }) }
    await this.#world.eventually('the mirror is created', () => standby.admin.mirrors.create(MIRROR, options))
  }

  async #promoteByForce(standby: Site): Promise<void> {
    this.#world.destroy(this.#primary)
    this.#totals?.lose(0, false)
    standby.repair()
    const ends = await this.#world.eventually('the forced promotion succeeds', () => standby.admin.mirrors.promote(MIRROR, { force: true }))
    this.#model.promotedByForce(ends, this.#auditor.seenIn(standby))
    const hasAborted = ends.some(({ abortedTransactions }) => abortedTransactions.length > 0)
    await this.#takeOver(standby, `a forced promotion${hasAborted ? ' with an open transaction' : ''}`)
  }

  async #promoteAsPlanned(standby: Site): Promise<void> {
    await this.#audit()
    await this.#world.eventually('the planned promotion succeeds', () => standby.admin.mirrors.promote(MIRROR))
    this.#world.destroy(this.#primary)
    await this.#takeOver(standby, 'a planned promotion')
  }

  async #takeOver(standby: Site, event: string): Promise<void> {
    await this.#world.eventually('the mirror is deleted', () => standby.admin.mirrors.delete(MIRROR))
    standby.past = standby.past.union(new Set([event]))
    // An earlier point would restore it as a standby.
    standby.pointRequestedMs = undefined
    this.#primary = standby
    this.#standby = this.#queues = undefined
    await this.#startApplication()
  }

  async #audit(): Promise<void> {
    const [world, primary, application] = [this.#world, this.#primary, this.#application]
    for (const site of world.sites) site.repair()
    application.endAll()
    await world.until('the operations of the clients end', () => application.pendingCount === 0)
    await this.#auditor.checkPrimary(primary)
    await this.#jobs?.audit()
    await this.#runs?.audit()
    await this.#totals?.audit()
    await this.#queues?.audit(world.has('full disks') && this.#chance() < 0.6)
    primary.repair()
    if (this.#standby !== undefined) await this.#auditor.checkStandby(this.#standby, primary)
    must(this.#verdict.violations.length === 0, 'the audit has failed')
  }
}
