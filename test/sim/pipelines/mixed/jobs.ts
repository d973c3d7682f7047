/** Adds jobs with custom ids and priorities to a primary, and runs them with a fair worker. Each id must stand for one job. */
import type { Tidemark } from '../../../../client/index.ts'
import { type Chance, pick, streamOf } from '../../../support/random.ts'
import '../../job-modules.ts'
import { openQueue } from '../jobs/outcome.ts'
import type { Verdict } from '../verdict.ts'
import type { Site, World } from './site.ts'

export const JOBS = 'jobs'

interface Known {
  /** When an add was first acknowledged. */
  readonly addedMs: number
  /** The first result that was received. It is the value of the job. */
  result?: { readonly value: string; readonly atMs: number }
}

export class Jobs {
  readonly #world: World
  readonly #verdict: Verdict
  readonly #chance: Chance
  readonly #known = new Map<string, Known>()
  /** The value that has run for each id on this site. */
  #ran = new Map<string, string>()
  #tm!: Tidemark
  #count = 0

  constructor(world: World, verdict: Verdict) {
    this.#world = world
    this.#verdict = verdict
    this.#chance = streamOf(world.clock.seed, 'jobs')
  }

  /** Moves to a new primary, which has the queue as it was at `keptMs` or later. A mirror keeps none of its state. */
  start({ cluster }: Site, keptMs: number): void {
    for (const [id, known] of this.#known) {
      if (known.addedMs >= keptMs) this.#known.delete(id)
      else if (Number(known.result?.atMs) >= keptMs) delete known.result
      else this.#verdict.count('ids kept by a restore')
    }
    const ran = (this.#ran = new Map())
    this.#tm = cluster.openClient('jobs').tm
    const handler = ({ customId = '', value }: { customId?: string; value: string | null }): string => {
      const earlier = ran.getOrInsert(customId, this.#known.get(customId)?.result?.value ?? value)
      if (earlier !== value) this.#verdict.fail('duplicate-ran', `${earlier} and ${value} have the id ${customId}`)
      return String(value)
    }
    const work = (): void =>
      void openQueue(this.#tm, JOBS)
        .work(handler, { fair: true, lease: '2s', retry: { attempts: 1000 }, onError() {} })
        .catch(work)
    work()
  }

  /** Several adds have the same id. */
  async add(): Promise<void> {
    const [chance, tm] = [this.#chance, this.#tm]
    const id = `order ${Math.floor(++this.#count / 3 + 2 * chance())}`
    const [value, options] = [`job${this.#count}`, { id, key: pick(chance, ['a', 'b', 'c']), priority: pick(chance, [0, 0, 1, 9]) }]
    if (chance() < 0.3) await tm.transaction((tx) => tx.add(openQueue(tm, JOBS), value, options), { bufferBytes: 1 })
    else await openQueue(tm, JOBS).add(value, options)
    this.#known.getOrInsert(id, { addedMs: this.#world.clock.time.nowMs })
    await this.#checkResult(id)
  }

  async audit(): Promise<void> {
    for (const id of this.#known.keys())
      await this.#world.eventually(`the job ${id} has a result`, async () => {
        await openQueue(this.#tm, JOBS).add('again', { id })
        await this.#checkResult(id)
        this.#verdict.count('ids compared')
      })
  }

  async #checkResult(id: string): Promise<void> {
    const value = await openQueue(this.#tm, JOBS).result(id, { onWarning() {} })
    const known = this.#known.get(id) as Known
    known.result ??= { value, atMs: this.#world.clock.time.nowMs }
    if (value === 'again' || value !== known.result.value || value !== (this.#ran.get(id) ?? value))
      this.#verdict.fail('id-names-other-job', `${id} has the result ${value}, expected ${this.#ran.get(id) ?? known.result.value}`)
  }
}
