/** Shows the model what the clusters have: each record as it is committed, and in an audit everything that a consumer reads. */
import { must } from '../../oracles.ts'
import { MIRROR } from '../mirrors/clusters.ts'
import type { Recorder } from '../recorder.ts'
import type { Verdict } from '../verdict.ts'
import type { Model, ModelRecord, Seen } from './model.ts'
import type { Site, World } from './site.ts'

export class Auditor {
  /** The topics and queues that the primary must have. */
  readonly topics: string[] = []
  readonly #world: World
  readonly #model: Model
  readonly #verdict: Verdict
  readonly #seen = new WeakMap<Site, Set<ModelRecord>>()
  /** How much of each history the model has seen. */
  readonly #lengths = new WeakMap<Recorder, number>()

  constructor(world: World, model: Model, verdict: Verdict) {
    this.#world = world
    this.#model = model
    this.#verdict = verdict
    world.clock.oracles.also(() => {
      for (const site of world.sites) this.#follow(site)
    })
  }

  /** The records that have been committed in the site so far. */
  seenIn(site: Site): Set<ModelRecord> {
    return this.#seen.getOrInsertComputed(site, () => new Set())
  }

  async checkPrimary(site: Site): Promise<void> {
    const { cluster } = site
    const isWriting = (): boolean =>
      cluster.nodes.some(({ life }) => {
        const usage = life?.inside?.broker()?.exchanges.usage
        return usage !== undefined && usage.unwrittenBytes + usage.uncommittedBytes > 0
      })
    await this.#world.until(`${site.name} recovers`, () => cluster.isWhole && site.fullDiskCount === 0 && !isWriting())
    await this.#world.eventually(`the transactions of ${site.name} end`, async () => this.#requireStable(site, site))
    await this.#compare(site, 'primaries')
  }

  async checkStandby(site: Site, primary: Site): Promise<void> {
    await this.#world.eventually(`${site.name} catches up`, async () => this.#requireStable(site, primary))
    await this.#compare(site, 'standbys')
    const { differences } = await this.#world.eventually('the mirror is verified', () => site.admin.mirrors.verify(MIRROR))
    for (const difference of differences) this.#verdict.fail('verify-differs', difference)
  }

  /** Throws unless consumers of `site` can read as far as the logs of `primary` reach. */
  #requireStable(site: Site, primary: Site): void {
    const [ours, theirs] = [site.leadersOf(this.topics), primary.leadersOf(this.topics)]
    for (const [at, leader] of theirs.entries()) {
      const [stableOffset, endOffset] = [ours[at]?.stableOffset, leader?.log.logEndOffset]
      must(endOffset !== undefined && stableOffset === endOffset, `${leader?.name} is stable up to offset ${stableOffset} of ${endOffset}`)
    }
  }

  async #compare(site: Site, role: string): Promise<void> {
    const { tm, process } = site.cluster.openClient('auditor')
    for (const topic of this.topics) {
      const read = (): Promise<Seen[]> =>
        Array.fromAsync(tm.consumer(topic, { start: 'earliest', end: 'now' }), ({ partition, offset, key, value, headers }) => ({
          partition,
          offset: Number(offset),
          key: String(key),
          value: value && String(value),
          headers: headers.has('id') ? { id: String(headers.get('id')) } : {},
        }))
      this.#model.compare(site.name, topic, await this.#world.clock.run(read()))
    }
    await this.#world.clock.run(tm.close())
    process.kill()
    this.#verdict.count(`${role} compared`)
    for (const event of site.past) this.#verdict.count(`${role} compared after ${event}`)
  }

  #follow(site: Site): void {
    for (const { topic, recorder } of site.histories.all) {
      const length = this.#lengths.get(recorder) ?? 0
      if (length === recorder.history.length) continue
      this.#lengths.set(recorder, recorder.history.length)
      for (const entry of recorder.history.slice(length)) {
        const record = this.#model.saw(site.name, topic, entry)
        if (record !== undefined) this.seenIn(site).add(record)
      }
    }
  }
}
