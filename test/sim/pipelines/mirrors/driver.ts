/** Mirrors a busy source under faults, promotes the copy, and writes to it. */
import type { Admin } from '../../../../client/admin/admin.ts'
import type { PromotedPartition } from '../../../../client/index.ts'
import { between, type Chance, pick, streamOf } from '../../../support/random.ts'
import { FAULT_NAMES, Faults } from '../../faults.ts'
import type { SimNode } from '../../node.ts'
import { must } from '../../oracles.ts'
import { checkSameBytes, untilConverged } from '../../recovery-checks.ts'
import { reasonOf } from '../../trace.ts'
import type { Verdict } from '../verdict.ts'
import { type Clusters, MIRROR } from './clusters.ts'
import { idOf, MirrorModel } from './model.ts'
import { type MirrorPlan, TOPICS } from './plan.ts'
import { Writers } from './writers.ts'

/** Only the plan decides when the source loses records. */
const FAULTS = FAULT_NAMES.filter((name) => !['damage', 'disk lost', 'clock'].includes(name))

export class MirrorDriver {
  readonly #clusters: Clusters
  readonly #plan: MirrorPlan
  readonly #verdict: Verdict
  readonly #model: MirrorModel
  readonly #chance: Chance
  readonly #faults: readonly [source: Faults, target: Faults]
  readonly #sourceAdmin: Admin
  readonly #admin: Admin
  readonly #writers: Writers
  #hasMoved = false

  constructor(clusters: Clusters, plan: MirrorPlan, verdict: Verdict) {
    const { source, target } = clusters
    this.#clusters = clusters
    this.#plan = plan
    this.#verdict = verdict
    this.#model = new MirrorModel(clusters, plan, verdict)
    this.#chance = streamOf(target.seed, 'steps')
    this.#faults = [
      new Faults(source, streamOf(source.seed, 'faults'), FAULTS),
      new Faults(target, streamOf(target.seed, 'faults'), FAULTS),
    ]
    const { expectsError } = target.oracles
    target.oracles.expectsError = (nodeId, event) => event === 'mirror.blocked' || expectsError(nodeId, event)
    this.#sourceAdmin = source.openClient('admin').tm.admin
    this.#admin = target.openClient('admin').tm.admin
    this.#writers = new Writers(source, 'source')
  }

  async run(): Promise<void> {
    const clusters = this.#clusters
    await clusters.begin()
    await clusters.target.run(this.#fillSource())
    this.#writers.start(
      () => this.#commit('staying', pick(this.#chance, TOPICS)),
      () => this.#commit('moving', 'events'),
    )
    await clusters.target.advance(between(this.#chance, 0, 3000))
    await clusters.eventually('the mirror is created', () =>
      this.#admin.mirrors.create(MIRROR, { from: clusters.from, throttle: this.#plan.throttle }),
    )
    await this.#injectFaults(4000)
    this.#inBackground(this.#sourceAdmin.growTopic('events', 2).then(() => this.#writers.send('events', undefined, 1)))
    this.#heal()
    await this.#injectFaults(4000)
    if (this.#chance() < 0.5) this.#moveGroup()
    if (this.#plan.loss !== 'none') await this.#loseRecords()
    const ends = await (this.#plan.promotion === 'planned' ? this.#promoteAsPlanned() : this.#promoteByForce())
    this.#verdict.count(`promotions ${this.#plan.promotion}`)
    this.#verdict.count('transactions aborted by a promotion', ends.flatMap((end) => end.abortedTransactions).length)
    await this.#writeLocally()
    this.#model.checkCopies(ends)
    await this.#checkReaders()
  }

  async #fillSource(): Promise<void> {
    const compaction = { 'cleanup.policy': 'compact', 'max.compaction.lag.ms': '1500', 'min.cleanable.dirty.ratio': '0' }
    const topics = {
      events: {},
      table: { ...compaction, 'delete.retention.ms': this.#plan.expiresTombstones ? '2s' : '1h' },
      expiring: { 'segment.ms': '1s', 'retention.ms': pick(this.#chance, ['2s', '8s']) },
    }
    for (const [name, configs] of Object.entries(topics)) await this.#sourceAdmin.createTopic(name, { partitions: 1, replicas: 3, configs })
    await this.#createLossyTopic()
    await this.#writers.sendFirstBatches()
    await this.#writers.send('lossy')
  }

  #createLossyTopic(): Promise<unknown> {
    return this.#sourceAdmin.createTopic('lossy', { partitions: 1, replicas: 2, configs: { 'min.insync.replicas': '1' } })
  }

  /** Processes the topic at the source. `lossy` is read only after its loss, so the group has not seen the lost records. */
  async #commit(group: 'staying' | 'moving', topic: string): Promise<void> {
    if ((group === 'moving' && this.#hasMoved) || (topic === 'lossy' && !this.#model.hasLoss)) return
    const { history, positions } = this.#model.originals.latest(topic)
    for (const entry of history) this.#model.processed[group].add(idOf(entry))
    const offsets = positions.map((offset, partition) => ({ topic, partition, offset }))
    if (offsets.length > 0) await this.#sourceAdmin.groups.resetOffsets(group, { offsets })
  }

  #moveGroup(): void {
    if (this.#hasMoved) return
    this.#hasMoved = true
    const { tm, process } = this.#clusters.target.openClient('consumer')
    const consume = async (): Promise<void> => {
      for await (const { value } of tm.consumer('events', { group: 'moving', start: 'earliest', commit: 'handled' }))
        this.#model.processed.moving.add(String(value))
    }
    const start = (): void => this.#inBackground(consume().finally(() => process.timers.after(500, start)))
    start()
  }

  /** The source loses records that are already copied. The partition must become blocked. */
  async #loseRecords(): Promise<void> {
    const clusters = this.#clusters
    const { source, target, link } = clusters
    const [leader, follower] = await this.#prepareLoss()
    await clusters.eventually('the source accepts records', () => this.#writers.send('lossy'))
    const { originals, copies } = this.#model
    await clusters.until('they are copied', () => copies.latest('lossy').positions[0] === originals.latest('lossy').highWatermarks[0])
    // The group's coordinator may then see the new history before the partition's leader does.
    if (this.#chance() < 0.8) link.disconnect(target.leaderOf('lossy')?.host)
    if (this.#plan.loss === 'recreated') {
      await target.run(this.#sourceAdmin.deleteTopic('lossy'))
      this.#model.hasLoss = true
      await clusters.eventually('the topic is recreated', () => this.#createLossyTopic())
    } else {
      leader?.kill()
      originals.fork('lossy')
      this.#model.hasLoss = source.oracles.acceptsLoss = true
      follower?.start()
      await clusters.eventually('the stale replica is elected', async () => {
        await this.#sourceAdmin.cluster.electLeaders([{ topic: 'lossy' }], { unclean: true })
        must(source.leaderOf('lossy') === follower, 'it is not the leader')
      })
    }
    for (let count = this.#plan.loss === 'truncated' ? 0 : 6; count > 0; count--)
      await clusters.eventually('the source accepts records', () => this.#writers.send('lossy'))
    await clusters.eventually('the group commits', () => this.#commit('staying', 'lossy'))
    if (this.#plan.loss !== 'truncated') await target.advance(4000)
    await this.#injectFaults(1000, this.#faults[1])
    this.#heal()
    await clusters.until('the loss blocks the copy', () => Boolean(target.image.topics.get('lossy')?.mirror?.checkpoints[0]?.blocked))
  }

  /** Heals the source. Unless the topic is to be recreated, kills the follower of `lossy`, so that it becomes stale. */
  async #prepareLoss(): Promise<[leader: SimNode | undefined, follower: SimNode | undefined]> {
    const clusters = this.#clusters
    const { source } = clusters
    const isr = (): readonly number[] => source.stateOf('lossy')?.isr ?? []
    this.#heal()
    await clusters.until('the source recovers', () => source.isWhole && isr().length === 2)
    const [leader, [follower]] = [source.leaderOf('lossy'), source.followersOf('lossy')]
    if (this.#plan.loss === 'recreated') return [leader, follower]
    follower?.kill()
    await clusters.until('the ISR shrinks', () => isr().length < 2)
    // A leader that was still stopping, or about to be fenced, can leave the killed follower as the last in-sync replica.
    return source.leaderOf('lossy') === leader ? [leader, follower] : this.#prepareLoss()
  }

  /** The first attempts run during faults, and may be refused. */
  async #promoteAsPlanned(): Promise<PromotedPartition[]> {
    const clusters = this.#clusters
    this.#faults[0].heal()
    await clusters.target.run(this.#writers.stop(), 180_000)
    const promote = (): Promise<PromotedPartition[]> => this.#admin.mirrors.promote(MIRROR)
    this.#inBackground(promote())
    await this.#injectFaults(2500)
    this.#heal()
    const ends = await clusters.eventually('the planned promotion succeeds', () => this.#unblock().then(promote))
    const offsetsAt = async ({ groups }: Admin): Promise<string[]> =>
      (await groups.offsets('staying')).map(({ topic, partition, offset }) => `${topic}-${partition} ${offset}`).sort()
    const [theirs, ours] = await clusters.eventually('the offsets are readable', () =>
      Promise.all([offsetsAt(this.#sourceAdmin), offsetsAt(this.#admin)]),
    )
    // The offsets of a deleted copy are listed until they expire.
    if (!theirs.every((offset) => ours.includes(offset)))
      this.#verdict.fail('offsets-differ', `${String(ours)}, expected ${String(theirs)}`)
    return ends
  }

  /** Follows the advice of each block. */
  async #unblock(): Promise<void> {
    const topics = [...this.#clusters.target.image.topics.values()]
    const skipMissing: { topic: string; partition: number; error: string }[] = []
    for (const { name, topicId, mirror } of topics) {
      const block = mirror?.checkpoints.find(({ blocked }) => blocked !== '')
      if (block === undefined) continue
      // A new copy is blocked again if it takes longer than `delete.retention.ms`.
      if (this.#plan.throttle !== 'off') await this.#admin.mirrors.update(MIRROR, { throttle: 'off' })
      if (name === 'lossy' || !block.isSkippable || this.#clusters.target.seed % 2 === 0) await this.#admin.deleteTopic(name)
      else {
        this.#model.skipping.add(topicId)
        for (const [partition, { blocked: error, isSkippable }] of mirror?.checkpoints.entries() ?? [])
          if (isSkippable) skipMissing.push({ topic: name, partition, error })
      }
    }
    if (skipMissing.length > 0) await this.#admin.mirrors.resume(MIRROR, { skipMissing })
  }

  /** The source keeps receiving records, and may still be reachable. */
  async #promoteByForce(): Promise<PromotedPartition[]> {
    const clusters = this.#clusters
    if (this.#chance() < 0.5) clusters.link.disconnect()
    const promote = (): Promise<PromotedPartition[]> => this.#admin.mirrors.promote(MIRROR, { force: true })
    this.#inBackground(promote())
    await this.#injectFaults(1000, this.#faults[1])
    for (const faults of this.#faults) faults.heal()
    const ends = await clusters.eventually('the forced promotion succeeds', promote)
    await clusters.target.run(this.#writers.stop(), 180_000)
    return ends
  }

  async #writeLocally(): Promise<void> {
    const clusters = this.#clusters
    const { originals, copies } = this.#model
    const writers = new Writers(clusters.target, 'local')
    await clusters.eventually('local producers can write', () => writers.sendFirstBatches())
    this.#moveGroup()
    writers.start()
    await this.#injectFaults(1000, this.#faults[1])
    this.#heal()
    await clusters.target.run(writers.stop(), 180_000)
    await clusters.eventually('a local transaction commits', () => writers.transact(true))
    await clusters.until('all transactions end', () =>
      TOPICS.every((topic) => originals.latest(topic).isComplete && copies.latest(topic).isComplete),
    )
    this.#model.checkLocalWrites(writers)
  }

  async #checkReaders(): Promise<void> {
    const { copies, processed } = this.#model
    await this.#clusters.until('the moved group processes every record', () =>
      copies.latest('events').history.every((entry) => processed.moving.has(idOf(entry))),
    )
    await untilConverged(this.#clusters.target, TOPICS)
    await checkSameBytes(this.#clusters.target, 'events')
  }

  /** Without `only`, the faults affect both clusters and the link. */
  async #injectFaults(durationMs: number, only?: Faults): Promise<void> {
    const { target, link } = this.#clusters
    for (const endMs = target.time.nowMs + durationMs; target.time.nowMs < endMs;) {
      await target.advance(between(this.#chance, 0, 2 * this.#plan.faultIntervalMs))
      const victim = only ?? pick(this.#chance, [...this.#faults, link])
      victim.step(this.#chance)
    }
  }

  #heal(): void {
    for (const victim of [...this.#faults, this.#clusters.link]) victim.heal()
  }

  #inBackground(work: Promise<unknown>): void {
    work.catch((error: unknown) => this.#clusters.target.trace.say('app', `failed: ${reasonOf(error)}`))
  }
}
