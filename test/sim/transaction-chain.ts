/**
 * Exactly-once processing through a chain: topic `inputs` → consumer group → topic `tasks` → queue → topic `results`. Each stage copies its
 * records in transactions, while its processes are killed and paused, and its handlers fail.
 *
 * Invariants: a stage's output is committed at most once for each input, and only after the input is committed. At the end, every input
 * has a result.
 */
import type { Transaction } from '../../client/transactions/types.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { sleep } from '../../protocol/retry.ts'
import { between, type Chance, pick } from '../support/random.ts'
import type { SimClient, SimCluster } from './cluster.ts'
import { must } from './oracles.ts'
import { openTransactionClient } from './transaction-clients.ts'
import type { LedgerRecord } from './transaction-ledger.ts'

export const CHAIN_TOPICS = ['inputs', 'tasks', 'results'] as const
const [INPUTS, TASKS, RESULTS] = CHAIN_TOPICS

export const CHAIN_GROUP = 'splitters'
export const CHAIN_QUEUE = 'finishers'

const STAGES = ['consumer', 'consumer', 'worker', 'worker'] as const
type Stage = (typeof STAGES)[number]

const HANDLER_ERROR = new Error('the handler fails')

export class TransactionChain {
  readonly #cluster: SimCluster
  readonly #chance: Chance
  /** The location of each committed value, by topic. */
  readonly #committed = new Map<string, Map<string, string>>(CHAIN_TOPICS.map((topic) => [topic, new Map()]))
  readonly #clients = new Set<SimClient>()
  #clientCount = 0
  #sendingCount = 0
  #isStopped = false

  constructor(cluster: SimCluster, chance: Chance) {
    this.#cluster = cluster
    this.#chance = chance
  }

  get resultCount(): number {
    return this.#valuesOf(RESULTS).size
  }

  /** Describes the inputs that have no result yet. Undefined if there are none. */
  get unfinished(): string | undefined {
    if (this.#sendingCount > 0) return `${this.#sendingCount} inputs are being sent`
    if (this.resultCount === this.#valuesOf(INPUTS).size) return undefined
    const missing = [...this.#valuesOf(INPUTS)].filter(([value]) => !this.#valuesOf(RESULTS).has(value))
    return `no result for ${missing.map(([value, place]) => this.#valuesOf(TASKS).get(value) ?? place).join(', ')}`
  }

  start(pauseMs: number): void {
    for (const stage of STAGES) this.#add(stage)
    const { tm, process } = this.#cluster.openClient('source')
    const producer = tm.producer()
    const settled = (): void => {
      this.#sendingCount--
    }
    const send = (count: number): void => {
      if (this.#isStopped) return
      this.#sendingCount++
      producer.send(INPUTS, { key: `key-${count % 7}`, value: `input-${count}` }).then(settled, settled)
      process.timers.after(between(this.#chance, 0, 2 * pauseMs), () => send(count + 1))
    }
    send(0)
  }

  stop(): void {
    this.#isStopped = true
  }

  /** Checks a record whose outcome a partition has committed. */
  decided({ topic, value, place, outcome }: LedgerRecord): void {
    if (outcome !== 'committed') return
    const values = this.#valuesOf(topic)
    must(!values.has(value), () => `${value} is committed twice: at ${values.get(value)} and at ${place}`)
    const source = topic === RESULTS ? TASKS : INPUTS
    must(topic === INPUTS || this.#valuesOf(source).has(value), () => `${value} is committed at ${place}, but not in ${source}`)
    values.set(value, place)
  }

  #valuesOf(topic: string): Map<string, string> {
    return this.#committed.get(topic) as Map<string, string>
  }

  #add(stage: Stage): void {
    const { time, trace, oracles } = this.#cluster
    const client = openTransactionClient(this.#cluster, `${stage}${this.#clientCount++}`, this.#chance)
    const { process } = client
    this.#clients.add(client)
    process.onDeath(() => {
      this.#clients.delete(client)
      time.after(100, () => this.#add(stage))
    })
    const running = stage === 'consumer' ? this.#consume(client) : this.#work(client)
    running.catch((error: unknown) => {
      const { code, message, retriable } = TidemarkError.from(error)
      const what = `${process.host} ended with ${code}: ${message}`
      trace.say(process.host, what)
      if (!retriable && !message.includes(HANDLER_ERROR.message)) oracles.broke(what)
      process.kill()
    })
  }

  async #consume(client: SimClient): Promise<void> {
    const { pace } = this.#cluster
    const options = { group: CHAIN_GROUP, start: 'earliest', delivery: 'effectively-once', sessionTimeout: 2000 * pace } as const
    await client.tm
      .consumer(INPUTS, options)
      .run((message, { tx }) => this.#copy(client, tx, TASKS, message), { concurrency: 3, ordering: 'key' })
  }

  async #work(client: SimClient): Promise<void> {
    const options = { concurrency: 3, lease: 1000 * this.#cluster.pace, retry: { attempts: 100, backoff: '20ms' } }
    await client.tm
      .queue(TASKS, { group: CHAIN_QUEUE, start: 'earliest' })
      .work((job, { tx }) => this.#copy(client, tx, RESULTS, job), { ...options, delivery: 'effectively-once' })
  }

  async #copy(client: SimClient, tx: Transaction, topic: string, { value }: { readonly value: Buffer | null }): Promise<void> {
    // Another key spreads the outputs of one input partition over all output partitions.
    await tx.send(topic, { key: `${topic} ${String(value)}`, value: String(value) })
    await sleep(between(this.#chance, 0, 10), client.process.timers)
    if (this.#isStopped) return
    // An error ends a consumer's `run`, but only one attempt of a job.
    if (this.#chance() < (topic === TASKS ? 0.01 : 0.05)) throw HANDLER_ERROR
    if (this.#chance() < 0.02) this.#disrupt(this.#chance() < 0.8 ? client : pick(this.#chance, [...this.#clients]))
  }

  /** Kills or pauses a process at about the time of its next commit. A pause can outlast its session or its leases. */
  #disrupt({ process }: SimClient): void {
    const { time, trace, pace } = this.#cluster
    process.timers.after(between(this.#chance, 0, 15), () => {
      const isKilled = this.#chance() < 0.5
      trace.say(process.host, isKilled ? 'KILLED' : 'PAUSED')
      if (isKilled) return process.kill()
      process.pause()
      time.after(pace * between(this.#chance, 500, 4000), () => process.resume())
    })
  }
}
