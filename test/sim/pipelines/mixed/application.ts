/** The library clients of one primary. They write to the topics and the queues, and report the outcomes to the model. */
import type { Tidemark } from '../../../../client/index.ts'
import type { Transaction } from '../../../../client/transactions/types.ts'
import type { OutgoingRecord } from '../../../../client/types.ts'
import { type Chance, pick, streamOf } from '../../../support/random.ts'
import { reasonOf } from '../../trace.ts'
import type { Verdict } from '../verdict.ts'
import { LEDGER, type Model, type ModelRecord, TABLE, valueOf, type Write } from './model.ts'
import { drawBurst, type Queues } from './queues.ts'
import type { Site, World } from './site.ts'

const KEYS = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h']
const ABORT = new Error('the workload aborts the transaction')

export class Application {
  /** The operations in progress, including the open transactions. */
  pendingCount = 0
  readonly #site: Site
  readonly #model: Model
  readonly #verdict: Verdict
  readonly #chance: Chance
  readonly #tm: Tidemark
  readonly #topics: readonly string[]
  /** The functions that end the open transactions. */
  readonly #open: (() => void)[] = []

  constructor(world: World, site: Site, model: Model, verdict: Verdict, queues: Queues | undefined) {
    this.#site = site
    this.#model = model
    this.#verdict = verdict
    this.#chance = streamOf(site.cluster.seed, 'application')
    this.#tm = site.cluster.openClient('writer').tm
    this.#topics = [LEDGER, LEDGER, ...(world.has('compaction') ? [TABLE, TABLE] : []), ...(queues?.published ?? [])]
  }

  inBackground(work: Promise<unknown>): void {
    this.pendingCount++
    work.catch((error: unknown) => this.#site.cluster.trace.say('app', `failed: ${reasonOf(error)}`)).finally(() => this.pendingCount--)
  }

  async write(): Promise<void> {
    const [write, topic, { count, bytes }] = [this.#model.begin(false), pick(this.#chance, this.#topics), drawBurst(this.#chance)]
    const records = Array.from({ length: count }, () => outgoing(this.#add(write, topic, bytes)))
    this.#model.requested(write)
    await this.#tm.producer().send(topic, records)
    this.#model.acknowledged(write)
  }

  /** With `staysOpen`, the transaction writes its first records, and continues when `end` picks it. */
  async transact(staysOpen: boolean): Promise<void> {
    const chance = this.#chance
    const [write, { bytes }, commits] = [this.#model.begin(true), drawBurst(chance), chance() < 0.75]
    const resumed = Promise.withResolvers<void>()
    if (staysOpen) this.#open.push(resumed.resolve)
    else resumed.resolve()
    const send = async (tx: Transaction): Promise<void> => {
      for (let count = pick(chance, [1, 2, 4]); count > 0; count--) {
        const record = this.#add(write, pick(chance, this.#topics), bytes)
        await tx.send(record.topic, outgoing(record))
      }
    }
    const work = async (tx: Transaction): Promise<void> => {
      await send(tx)
      await resumed.promise
      if (chance() < 0.5) await send(tx)
      if (!commits) throw ABORT
      this.#model.requested(write)
    }
    // With the smallest buffer, the records are written while the transaction is open.
    await this.#tm.transaction(work, staysOpen || chance() < 0.7 ? { bufferBytes: 1 } : {})
    this.#model.acknowledged(write)
    this.#verdict.count('library transactions')
  }

  end(): void {
    this.#open.splice(Math.floor(this.#chance() * this.#open.length), 1)[0]?.()
  }

  endAll(): void {
    for (const resume of this.#open.splice(0)) resume()
  }

  #add(write: Write, topic: string, bytes: number): ModelRecord {
    return this.#model.add(write, [topic], topic === TABLE && this.#chance() < 0.2 ? undefined : bytes, pick(this.#chance, KEYS))
  }
}

function outgoing(record: ModelRecord): OutgoingRecord<string | null, string> {
  return { key: record.key, value: valueOf(record), headers: { id: record.id } }
}
