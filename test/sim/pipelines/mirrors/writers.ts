/** The idempotent and transactional producers of one cluster. Every record has a unique id. */
import type { Tidemark } from '../../../../client/index.ts'
import type { Transaction } from '../../../../client/transactions/types.ts'
import type { OutgoingRecord } from '../../../../client/types.ts'
import { sleep } from '../../../../protocol/retry.ts'
import { between, type Chance, pick, streamOf } from '../../../support/random.ts'
import type { SimCluster } from '../../cluster.ts'
import { reasonOf } from '../../trace.ts'

/** Every local record must be found, so none goes to a topic in which it can expire first. */
const BUSY_TOPICS = { source: ['events', 'table', 'expiring'], local: ['events', 'table', 'lossy'] }
const KEYS = ['a', 'b', 'c', 'd', 'e', 'f']
const ABORT = new Error('the workload aborts the transaction')

export class Writers {
  readonly acknowledged = new Set<string>()
  readonly aborted = new Set<string>()
  readonly #cluster: SimCluster
  readonly #name: 'source' | 'local'
  readonly #chance: Chance
  readonly #tm: Tidemark
  #count = 0
  #isRunning = false
  #loops: Promise<unknown> = Promise.resolve()

  constructor(cluster: SimCluster, name: 'source' | 'local') {
    this.#cluster = cluster
    this.#name = name
    this.#chance = streamOf(cluster.seed, 'writers')
    this.#tm = cluster.openClient('writer').tm
  }

  /** Writes the only batch of a few producers. Both clusters assign the same ids to them, so the batches look like duplicates. */
  async sendFirstBatches(): Promise<void> {
    for (const { nodeId } of this.#cluster.nodes) {
      const { tm } = this.#cluster.openClient(undefined, nodeId)
      await this.send('events', tm, 0)
      await tm.close()
    }
  }

  async send(topic: string, tm = this.#tm, partition?: number): Promise<void> {
    const ids = Array.from({ length: partition === undefined ? pick(this.#chance, [1, 2, 3]) : 1 }, () => this.#nextId('plain'))
    await tm.producer().send(
      topic,
      ids.map((id) => ({ ...this.#record(topic, id), ...(partition !== undefined && { partition }) })),
    )
    for (const id of ids) this.acknowledged.add(id)
  }

  async transact(commits: boolean): Promise<void> {
    let ids: string[] = []
    const work = async (tx: Transaction): Promise<void> => {
      ids = []
      while (ids.length < 3) {
        const [topic, id] = [pick(this.#chance, BUSY_TOPICS[this.#name]), this.#nextId('transactional')]
        ids.push(id)
        if (!commits) this.aborted.add(id)
        await tx.send(topic, this.#record(topic, id))
        await this.#pause(400)
      }
      if (!commits) throw ABORT
    }
    try {
      // With the smallest buffer, the records are written while the transaction is open.
      await this.#tm.transaction(work, { bufferBytes: 1 })
      for (const id of ids) this.acknowledged.add(id)
    } catch (error) {
      if (error !== ABORT) throw error
    }
  }

  /** Repeats writes and `others` until `stop`. */
  start(...others: (() => Promise<unknown>)[]): void {
    this.#isRunning = true
    const transact = (): Promise<void> => this.transact(this.#chance() < 0.7)
    const actions = [...BUSY_TOPICS[this.#name].map((topic) => () => this.send(topic)), transact, transact, ...others]
    const repeat = async (action: () => Promise<unknown>): Promise<void> => {
      while (this.#isRunning) {
        await action().catch((error: unknown) => this.#cluster.trace.say('app', `failed: ${reasonOf(error)}`))
        await this.#pause(900)
      }
    }
    this.#loops = Promise.all(actions.map(repeat))
  }

  /** Resolves when the last request has ended. */
  async stop(): Promise<void> {
    this.#isRunning = false
    await this.#loops
  }

  #nextId(kind: string): string {
    return `${this.#name}-${kind}-${++this.#count}`
  }

  #record(topic: string, id: string): OutgoingRecord<string, string> {
    return { key: pick(this.#chance, KEYS), value: topic === 'table' && this.#chance() < 0.3 ? null : id, headers: { id } }
  }

  #pause(maxMs: number): Promise<void> {
    return sleep(between(this.#chance, 0, maxMs), this.#cluster.time)
  }
}
