/** Starts workflow runs on a primary. Each has a child, and must complete with one record for each of the two, also after a restore. */
import { json, type Tidemark, workflow } from '../../../../client/index.ts'
import { type Chance, streamOf } from '../../../support/random.ts'
import '../../job-modules.ts'
import type { Verdict } from '../verdict.ts'
import type { Site, World } from './site.ts'

export const SHIPPED = 'shipped'

const Order = workflow('order', { input: json<string>(), result: json<number[]>() })

export class Runs {
  readonly #world: World
  readonly #verdict: Verdict
  readonly #chance: Chance
  /** When the start of each run was acknowledged. */
  readonly #startedMs = new Map<string, number>()
  #tm!: Tidemark
  #count = 0

  constructor(world: World, verdict: Verdict) {
    this.#world = world
    this.#verdict = verdict
    this.#chance = streamOf(world.clock.seed, 'runs')
  }

  /** Moves to a new primary, which has the runs as they were at `keptMs` or later. A mirror keeps none. */
  start({ cluster }: Site, keptMs: number): void {
    for (const [id, startedMs] of this.#startedMs)
      if (startedMs >= keptMs) this.#startedMs.delete(id)
      else this.#verdict.count('runs kept by a restore')
    this.#tm = cluster.openClient('runs').tm
    const flow = this.#tm.workflow(Order)
    const work = (): void =>
      void flow
        .work(
          async (name, run) => {
            const result = await run.step('charge', () => ++this.#count)
            await run.send('announce', SHIPPED, { key: name, value: `${result}` })
            await run.sleep('pause', 300)
            return [result, ...(name.endsWith('child') ? [] : await run.call('child', flow, `${name} child`))]
          },
          { concurrency: 4, lease: '2s', retry: { attempts: 1000, backoff: 100, backoffMax: 1000 }, onError() {} },
        )
        .catch(work)
    work()
  }

  async add(): Promise<void> {
    const [tm, id] = [this.#tm, `order ${++this.#count}`]
    if (this.#chance() < 0.3) await tm.transaction((tx) => tx.start(tm.workflow(Order), id, { id }))
    else await tm.workflow(Order).start(id, { id })
    this.#startedMs.set(id, this.#world.clock.time.nowMs)
  }

  async audit(): Promise<void> {
    const [world, tm] = [this.#world, this.#tm]
    const ids = [...this.#startedMs.keys()]
    const results = await world.eventually('the runs complete', () => Promise.all(ids.map((id) => tm.workflow(Order).result(id))))
    const records = await world.eventually('their records are readable', async () => {
      const [{ highWatermark, lastStableOffset = highWatermark } = {}] = await tm.admin.offsets(SHIPPED)
      if (lastStableOffset !== highWatermark) throw new Error('a transaction is open')
      return Array.fromAsync(tm.consumer(SHIPPED, { start: 'earliest', end: 'now' }))
    })
    for (const [at, id] of ids.entries()) {
      const values = records.filter(({ key }) => [id, `${id} child`].includes(String(key))).map(({ value }) => String(value))
      if (values.join() !== results[at]?.join())
        this.#verdict.fail('wrong-run', `${id} has the result ${String(results[at])}, and the records ${String(values)}`)
      this.#verdict.count('runs compared')
    }
  }
}
