/**
 * Writes sales to an outbox, whose relay publishes them to the primary, where a processor counts them by key. The database and the
 * processor's state files outlive each site.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { json, sqliteOutbox, type Tidemark, topic } from '../../../../client/index.ts'
import { type Chance, pick, streamOf } from '../../../support/random.ts'
import { must } from '../../oracles.ts'
import '../../stream-modules.ts'
import { reasonOf } from '../../trace.ts'
import type { Verdict } from '../verdict.ts'
import type { Site, World } from './site.ts'

const Sales = topic('sales', { key: 'string', value: json<number>() })
const Counts = topic('counts', { key: 'string', value: 'string' })
const SESSION = { sessionTimeout: '3s' }

export const TOTALS_TOPICS = [Sales.name, Counts.name]

interface Sale {
  /** When its row was first found to be deleted. */
  publishedMs?: number
  /** Whether a site was lost that may have had its only copy. */
  mayBeLost?: boolean
  /** Whether it was in the relay's hands when a part of a transaction could be kept. */
  mayRepeat?: boolean
}

export class Totals implements Disposable {
  readonly #world: World
  readonly #verdict: Verdict
  readonly #chance: Chance
  readonly #db = new DatabaseSync(':memory:')
  readonly #outbox = sqliteOutbox(this.#db)
  readonly #directory = mkdtempSync(join(tmpdir(), 'tidemark-state-'))
  /** The value of a sale is its position from 1, and the id of its row. */
  readonly #sales: Sale[] = []
  /** The processor starts over in a new group when its transactions may have been torn. */
  #generation = 0
  #tm!: Tidemark

  constructor(world: World, verdict: Verdict) {
    this.#world = world
    this.#verdict = verdict
    this.#chance = streamOf(world.clock.seed, 'totals')
    void this.#outbox.create()
  }

  start({ cluster }: Site): void {
    const tm = (this.#tm = cluster.openClient('totals').tm)
    const generation = this.#generation
    const fail = (error: unknown): void => this.#verdict.fail('stream-stopped', reasonOf(error))
    this.#outbox.relay(tm, SESSION).catch(fail)
    tm.processor(Sales, { ...SESSION, group: `totals${generation}`, state: json<number>(), directory: this.#directory })
      .run({
        record({ key, value }, { state, tx }) {
          state.set((state.get() ?? 0) + 1)
          return tx.send(Counts, { key, value: `${generation} ${value} ${state.get()}` })
        },
      })
      .catch(fail)
  }

  /** The primary is lost. Its successor has what was committed before `keptMs`, and with `isAtomic` only whole transactions. */
  lose(keptMs: number, isAtomic: boolean): void {
    this.#notePublished()
    for (const sale of this.#sales)
      if (sale.publishedMs === undefined) sale.mayRepeat ||= !isAtomic
      else if (sale.publishedMs >= keptMs) sale.mayBeLost = true
      else this.#verdict.count('sales kept by a restore')
    if (!isAtomic) this.#generation++
  }

  add(): void {
    this.#notePublished()
    for (let count = pick(this.#chance, [1, 5]); count > 0; count--) {
      const key = pick(this.#chance, ['a', 'b', 'c'])
      this.#outbox.send(this.#db, Sales, { key, value: this.#sales.push({}) })
    }
  }

  async audit(): Promise<void> {
    const [world, tm] = [this.#world, this.#tm]
    await world.until('the outbox is empty', () => this.#notePublished() === 0)
    const sales = await world.eventually('the sales are readable', async () => {
      for (const { highWatermark, lastStableOffset = highWatermark } of await tm.admin.offsets(Sales.name))
        must(lastStableOffset === highWatermark, 'a transaction is open')
      return Array.fromAsync(tm.consumer(Sales, { start: 'earliest', end: 'now' }))
    })
    const counts = await world.eventually('the sales are counted', async () => {
      const all = await Array.fromAsync(tm.consumer(Counts, { start: 'earliest', end: 'now' }))
      const own = all.filter(({ value }) => value?.startsWith(`${this.#generation} `))
      must(own.length >= sales.length, `${own.length} of ${sales.length} are`)
      return own
    })
    for (const [key, records] of Map.groupBy(sales, (sale) => sale.key)) {
      const expected = records.map(({ value }, at) => `${this.#generation} ${value} ${at + 1}`).join()
      const actual = counts.flatMap((count) => (count.key === key ? [count.value] : [])).join()
      if (actual !== expected) this.#verdict.fail('wrong-total', `${key} has the counts ${actual}, expected ${expected}`)
      for (const [at, { value }] of records.entries())
        if (Number(value) <= Number(records[at - 1]?.value) && this.#sales[Number(value) - 1]?.mayRepeat !== true)
          this.#verdict.fail('duplicate', `sale ${value} follows sale ${records[at - 1]?.value}`)
    }
    const published = new Set(sales.map(({ value }) => value))
    for (const [at, { mayBeLost }] of this.#sales.entries())
      if (!published.has(at + 1) && mayBeLost !== true) this.#verdict.fail('lost', `sale ${at + 1} was never published`)
    this.#verdict.count('sales compared', sales.length)
  }

  [Symbol.dispose](): void {
    rmSync(this.#directory, { recursive: true })
  }

  /** Returns the number of rows that are left. */
  #notePublished(): number {
    const rows = this.#db.prepare('SELECT id FROM tidemark_outbox').all()
    const left = new Set(rows.map(({ id }) => id))
    for (const [at, sale] of this.#sales.entries()) if (!left.has(at + 1)) sale.publishedMs ??= this.#world.clock.time.nowMs
    return left.size
  }
}
