/**
 * An application seeks, pauses and resumes at random times. The member must commit only finished records and reach the end. Runs on virtual
 * time, from seeds.
 */
import { expect, it } from 'vitest'
import { type GroupConsumerOptions, TidemarkError } from '../../../client/index.ts'
import { between, type Chance, chanceOf, pick } from '../../support/random.ts'
import { committedOf, join, type Member, outcomeOf, send, type World, world } from './sim-support.ts'

const PARTITIONS = 2
const COUNT = 24
const MOVES = 12
const STEPS = 25
const DELIVERIES = ['at-least-once', 'at-least-once', 'effectively-once', 'at-most-once'] as const
const STYLES = ['run', 'run', 'iterator', 'batches'] as const

interface Scenario {
  readonly delivery: (typeof DELIVERIES)[number]
  readonly style: (typeof STYLES)[number]
  readonly ordering: 'partition' | 'key'
  readonly concurrency: number
}

/** The application's view of one partition. */
class PartitionProgress {
  readonly done = new Set<number>()
  readonly inHand = new Set<number>()
  /** Offsets that a seek skipped and that were never processed. */
  readonly passed = new Set<number>()
  next = 0
  seekCount = 0
}

class Run {
  readonly #world: World
  readonly #chance: Chance
  readonly #life: Scenario
  readonly #known = Array.from({ length: PARTITIONS }, () => new PartitionProgress())
  readonly problems: string[] = []
  readonly #member: Member
  readonly #reading: ReturnType<typeof outcomeOf>
  #movesLeft = MOVES

  constructor(w: World, chance: Chance, life: Scenario) {
    this.#world = w
    this.#chance = chance
    this.#life = life
    const { delivery, style } = life
    const options = {
      delivery,
      ...(delivery === 'at-least-once' && { commit: 'handled' }),
      ...(delivery === 'effectively-once' && { offsets: { load: () => undefined } }),
    } as Partial<GroupConsumerOptions>
    this.#member = join(w, 'member', options).member
    this.#reading = outcomeOf(style === 'run' ? this.#run() : style === 'iterator' ? this.#iterate() : this.#iterateBatches())
  }

  async play(): Promise<void> {
    const { cluster } = this.#world
    await cluster.until(() => this.#member.positions().length === PARTITIONS, 10_000)
    for (let step = 0; step < STEPS; step++) {
      await cluster.advance(between(this.#chance, 1, 400))
      if (this.#chance() < 0.2) this.#move()
      for (let partition = 0; partition < PARTITIONS; partition++) this.#check(partition, (await committedOf(this.#world, partition)) ?? 0)
    }
    this.#movesLeft = 0
    this.#member.resume()
    await cluster.advance(60_000)
    await cluster.run(this.#member.close())
    if (this.#reading.error !== undefined) this.problems.push(`reading failed: ${TidemarkError.from(this.#reading.error).message}`)
    for (let partition = 0; partition < PARTITIONS; partition++) {
      const committed = await committedOf(this.#world, partition)
      // At-most-once commits only delivered records, so a seek to the end does not commit the end offset.
      const expected = this.#life.delivery === 'at-most-once' ? 1 + Math.max(...(this.#known[partition] as PartitionProgress).done) : COUNT
      if (committed === undefined || committed < expected)
        this.problems.push(`${committed} of ${expected} committed in partition ${partition} at the end`)
    }
  }

  /**
   * Checks that every offset below the committed one was finished or skipped. With at-most-once, one record or batch may also be awaiting
   * delivery.
   */
  #check(partition: number, committed: number): void {
    const { delivery, style } = this.#life
    if (delivery === 'at-most-once' && style === 'batches') return
    const { done, passed } = this.#known[partition] as PartitionProgress
    const aheadCount = delivery === 'at-most-once' ? 1 : 0
    const isCovered = (offset: number): boolean => done.has(offset) || passed.has(offset) || offset >= committed - aheadCount
    const missing = Array.from({ length: committed }, (_, offset) => offset).find((offset) => !isCovered(offset))
    if (missing !== undefined) this.problems.push(`${committed} is committed in partition ${partition}, and ${missing} is not done`)
  }

  #move(): void {
    if (this.#movesLeft-- <= 0) return
    const partition = Math.floor(this.#chance() * PARTITIONS)
    const place = { topic: 'orders', partition }
    if (this.#chance() < 0.3) {
      this.#member.pause(this.#chance() < 0.5 ? [place] : undefined)
      this.#world.cluster.time.after(between(this.#chance, 0, 500), () => this.#member.resume())
      return
    }
    const offset = Math.floor(this.#chance() * (COUNT + 1))
    this.#member.seek({ ...place, offset: BigInt(offset) })
    const known = this.#known[partition] as PartitionProgress
    known.next = offset
    known.seekCount++
    for (let at = 0; at < offset; at++) if (!known.done.has(at) && !known.inHand.has(at)) known.passed.add(at)
  }

  /** Processes a record, and at random seeks or pauses, either immediately or after a delay. */
  async #work(partition: number, offset: number): Promise<void> {
    const { done, inHand } = this.#known[partition] as PartitionProgress
    inHand.add(offset)
    if (this.#chance() < 0.1) this.#move()
    const ms = this.#chance() < 0.5 ? 0 : between(this.#chance, 1, 200)
    if (ms > 0) await new Promise<void>((resolve) => void this.#world.cluster.time.after(ms, resolve))
    if (ms > 0 && this.#chance() < 0.1) this.#move()
    inHand.delete(offset)
    done.add(offset)
  }

  #got(partition: number, offset: number): void {
    const known = this.#known[partition] as PartitionProgress
    if (offset !== known.next && this.#life.ordering === 'partition')
      this.problems.push(`partition ${partition} gives ${offset}, expected ${known.next}`)
    known.next = offset + 1
  }

  #run(): Promise<void> {
    const { ordering, concurrency } = this.#life
    return this.#member.run(
      ({ partition, offset }) => {
        this.#got(partition, Number(offset))
        return this.#work(partition, Number(offset))
      },
      { ordering, concurrency },
    )
  }

  async #iterate(): Promise<void> {
    for await (const { partition, offset } of this.#member) {
      this.#got(partition, Number(offset))
      await this.#work(partition, Number(offset))
    }
  }

  async #iterateBatches(): Promise<void> {
    for await (const { partition, messages } of this.#member.batches()) {
      const known = this.#known[partition] as PartitionProgress
      const { seekCount } = known
      for (const { offset } of messages) known.inHand.add(Number(offset))
      for (const { offset } of messages) {
        this.#got(partition, Number(offset))
        await this.#work(partition, Number(offset))
        // After a seek, drop the rest of the batch.
        if (known.seekCount !== seekCount) break
      }
      for (const { offset } of messages) {
        if (known.inHand.delete(Number(offset)) && Number(offset) < known.next) known.passed.add(Number(offset))
      }
    }
  }
}

it.each(Array.from({ length: 16 }, (_, n) => n + 1))('commits only finished records, and reaches the end (seed %d)', async (seed) => {
  const chance = chanceOf(seed)
  const w = await world(PARTITIONS, seed)
  for (let partition = 0; partition < PARTITIONS; partition++)
    for (let at = 0; at < COUNT; at += COUNT / 4) await send(w, COUNT / 4, partition, at)
  const delivery = pick(chance, DELIVERIES)
  const life: Scenario = {
    delivery,
    style: pick(chance, STYLES),
    ordering: delivery === 'at-most-once' ? 'partition' : pick(chance, ['partition', 'key']),
    concurrency: 1 + Math.floor(chance() * 4),
  }
  const run = new Run(w, chance, life)
  await run.play()
  expect([life, run.problems]).toEqual([life, []])
})
