/**
 * Schedules faults from a seed. A run is a sequence of periods. A quarter of the periods are quiet: they have no faults, and all consumers
 * must catch up. The others have a single fault or a storm (several rounds of simultaneous faults), drawn from a rotating subset of the
 * fault kinds. After each period, all faults are healed and the cluster must recover. In a run with lasting faults, each period has the
 * next of those faults. In an overloaded run, each period with faults overloads the machine before, during and after them.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { between, type Chance, pick, pickWeighted, streamOf } from '../support/random.ts'
import { STALL_MS } from './checker.ts'
import { sleep } from './client-process.ts'
import { replaceIfLost } from './disk-faults.ts'
import type { Begun, Fault } from './fault.ts'
import { FAULTS, heal, holdMs, restart, restoreReplicas } from './faults.ts'
import { LiveFollowers } from './followers.ts'
import { holdLasting, LASTING_FAULTS, readmit } from './lasting-faults.ts'
import { overload } from './overload.ts'
import { until, type World } from './world.ts'

export interface Plan {
  readonly seed: number
  /** The kinds of faults to draw from. */
  readonly kinds: readonly string[]
  readonly isLasting: boolean
  readonly isOverloaded: boolean
  /** The run ends when both `minutes` and `faults` are reached. */
  readonly minutes: number
  readonly faults: number
  /** How long the cluster may take to recover after the faults are healed. */
  readonly patienceMs: number
}

const QUIET = 0.25
/** How long an overload lasts before the faults, and again after them. */
const OVERLOAD_MS = 60_000
/**
 * Faults are drawn from a subset of `SUBSET` kinds, which changes every `SUBSET_PERIODS` periods. A run that is limited only by its fault
 * count changes the subset every period; otherwise most kinds would never occur.
 */
const SUBSET = 6
const SUBSET_PERIODS = 8
/** The share of fault periods that inject a single fault, so that its effect can be measured in isolation. */
const SINGLE = 0.25
/**
 * A storm injects faults in several rounds (waves), each while the cluster is recovering from the previous one. These are the choices for
 * the number of waves, and for the number of simultaneous faults in a wave.
 */
const WAVES = [3, 4, 5] as const
const AT_ONCE = [1, 2, 2, 3] as const

export class Nemesis {
  readonly #world: World
  readonly #plan: Plan
  readonly #chance: Chance
  readonly #faults: readonly Fault[]
  readonly #followers: LiveFollowers
  #tried = 0
  /** The number of injected faults so far, excluding those that had no effect. */
  count = 0

  constructor(world: World, plan: Plan) {
    this.#world = world
    this.#plan = plan
    this.#chance = streamOf(plan.seed, 'nemesis')
    this.#faults = [...FAULTS, ...LASTING_FAULTS].filter(({ kind }) => plan.kinds.includes(kind))
    this.#followers = new LiveFollowers(world.histories)
  }

  /** Injects faults until both the planned duration and the planned fault count are reached. The cluster must be healthy at the start. */
  async run(say: (text: string) => void): Promise<void> {
    this.#world.nemesis.write({ op: 'whole' })
    // A stall is measured from the start of its fault, and must not include the start-up of the clients.
    if (this.#plan.isLasting) say(await this.#quiet())
    const endMs = performance.now() + this.#plan.minutes * 60_000
    const subsetPeriods = this.#plan.minutes > 0 ? SUBSET_PERIODS : 1
    let subset: readonly Fault[] = []
    for (let period = 0; performance.now() < endMs || this.count < this.#plan.faults; period++) {
      if (period % subsetPeriods === 0) subset = this.#subset()
      const took = await this.#next(period, subset)
      say(`${this.count} faults: ${took}`)
    }
  }

  #next(period: number, subset: readonly Fault[]): Promise<string> {
    if (!this.#plan.isLasting) return this.#chance() < QUIET ? this.#quiet() : this.#period(subset)
    const fault = this.#faults[(this.#plan.seed + period) % this.#faults.length] as Fault
    return this.#period([{ ...fault, hitsController: this.#chance() < 0.5 }])
  }

  /** How many subsets have included each kind of fault. A new subset takes the least-used kinds. */
  readonly #uses = new Map<Fault, number>()
  #subset(): readonly Fault[] {
    const rank = (fault: Fault): number => (this.#uses.get(fault) ?? 0) + this.#chance() * 0.9
    const subset = this.#faults
      .map((fault) => ({ fault, rank: rank(fault) }))
      .sort((a, b) => a.rank - b.rank)
      .slice(0, SUBSET)
      .map(({ fault }) => fault)
    for (const fault of subset) this.#uses.set(fault, (this.#uses.get(fault) ?? 0) + 1)
    return subset
  }

  /** Runs a period without faults. Waits until all consumers have caught up, or long enough for the checker to report their lag. */
  async #quiet(): Promise<string> {
    const startedMs = performance.now()
    await sleep(between(this.#chance, 500, 2000))
    const ends = await this.#world.highWatermarks().catch(() => new Map<number, number>())
    await until(async () => this.#followers.behind(ends).length === 0, STALL_MS + 5000)
    const behind = this.#followers.behind(ends).map(({ name }) => name)
    const tookMs = Math.round(performance.now() - startedMs)
    return behind.length === 0 ? `quiet, all is read after ${tookMs} ms` : `quiet, not all is read after ${tookMs} ms by ${behind.join()}`
  }

  async #period(subset: readonly Fault[]): Promise<string> {
    const { nemesis } = this.#world
    nemesis.write({ op: 'period' })
    const endOverload = this.#plan.isOverloaded ? overload(this.#world.directory) : undefined
    if (endOverload !== undefined) await sleep(OVERLOAD_MS)
    const first = pickWeighted(this.#chance, subset)
    const isSingle = this.#chance() < SINGLE || first.alone === true
    const waves = isSingle ? 1 : pick(this.#chance, WAVES)
    const begun: (Begun & { readonly kind: string })[] = []
    for (let wave = 0; wave < waves; wave++) {
      if (wave > 0) heal(this.#world)
      for (const fault of isSingle ? [first] : this.#several(subset)) {
        const one = await this.#begin(fault)
        if (one !== undefined) begun.push({ kind: fault.kind, ...one })
      }
      const expected = begun[0]?.expected
      if (expected === undefined) await sleep(holdMs(this.#chance, this.#world.sessionMs))
      else await holdLasting(this.#world, first.kind, expected)
    }
    heal(this.#world)
    await Promise.all(begun.map(async ({ end }) => end?.()))
    if (endOverload !== undefined) await sleep(OVERLOAD_MS).then(endOverload)
    const healedMs = performance.now()
    nemesis.write({ op: 'heal' })
    const suspects = begun[0]?.expected?.suspects
    if (suspects !== undefined) await readmit(this.#world, suspects)
    const trouble = await this.whole(endOverload && STALL_MS)
    nemesis.write(trouble === undefined ? { op: 'whole' } : { op: 'not whole', what: trouble })
    const what = begun.map(({ kind, target }) => `${kind} (${target})`).join(', ') || 'nobody was hit'
    return `${what}; ${trouble ?? `whole after ${Math.round(performance.now() - healedMs)} ms`}`
  }

  /** Picks distinct faults that may be combined. */
  #several(subset: readonly Fault[]): readonly Fault[] {
    const chosen = new Set<Fault>()
    for (let left = pick(this.#chance, AT_ONCE); left > 0; left--) {
      const others = subset.filter((fault) => !fault.alone && !chosen.has(fault))
      if (others.length > 0) chosen.add(pickWeighted(this.#chance, others))
    }
    return [...chosen].sort((a, b) => Number(b.healsNetwork ?? false) - Number(a.healsNetwork ?? false))
  }

  /** Injects a fault and records it in the history. Returns undefined if the fault had no effect. */
  async #begin(fault: Fault): Promise<Begun | undefined> {
    const world = this.#world
    const anybody = pick(this.#chance, world.nodeIds)
    const victim = fault.hitsController ? ((await world.controller().catch(() => undefined)) ?? anybody) : anybody
    // Give each fault its own random stream. The amount of randomness that a fault uses depends on the cluster's state, and must not affect
    // later faults.
    const chance = streamOf(this.#plan.seed, `fault ${++this.#tried}`)
    let begun: Begun | undefined
    try {
      begun = await fault.begin({ world, chance, victim })
    } catch (error) {
      // Ignore request errors: some faults send requests to the cluster, which other faults may have made unavailable.
      if (!TidemarkError.is(error)) throw error
    }
    if (begun === undefined) world.nemesis.write({ op: 'miss', kind: fault.kind })
    else {
      this.count++
      world.nemesis.write({ op: 'fault', kind: fault.kind, target: begun.target })
    }
    return begun
  }

  /** Waits until all replicas are in sync and every partition has accepted a write. On timeout, returns a description of the problem. */
  async whole(patienceMs = this.#plan.patienceMs): Promise<string | undefined> {
    const world = this.#world
    let before: ReadonlyMap<number, number> | undefined
    let trouble: string | undefined = 'nobody answers'
    const isWhole = async (): Promise<boolean> => {
      await replaceIfLost(world)
      // Restart exited processes on every check, because a node may exit some time after its disk was full.
      restart(world)
      trouble = await world.trouble()
      if (trouble !== undefined) {
        await restoreReplicas(world)
        return false
      }
      const now = await world.highWatermarks()
      before ??= now
      const idle = [...now].find(([partition, end]) => end <= (before?.get(partition) ?? 0))
      trouble = idle === undefined ? undefined : `nothing is written to partition ${idle[0]}`
      return trouble === undefined
    }
    const startedMs = performance.now()
    if (!(await until(isWhole, patienceMs))) return trouble
    // The last check may have begun before the deadline and ended after it.
    const tookMs = Math.ceil(performance.now() - startedMs)
    return tookMs > patienceMs ? `the recovery took ${tookMs} ms, more than ${patienceMs} ms` : undefined
  }
}
