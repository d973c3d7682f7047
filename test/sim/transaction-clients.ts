/**
 * Clients of the library that run transfers with `transaction`. Some transactions send their records ahead, throw or are cancelled. A client
 * can be killed or paused in the middle of one.
 */
import type { Transaction } from '../../client/transactions/types.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { sleep } from '../../protocol/retry.ts'
import { TRANSACTION_SILENCE_MS } from '../../protocol/transactions/limits.ts'
import { between, type Chance, pick } from '../support/random.ts'
import type { SimClient, SimCluster } from './cluster.ts'
import type { Transfer, Transfers } from './transaction-transfers.ts'

const CLIENTS = 2

/** The number of transactions that each client runs concurrently. */
const CONCURRENCY = 2

/** The non-retriable errors that a transaction may fail with. Any other one is a bug. */
const EXPECTED: ReadonlySet<string> = new Set(['TRANSACTION_ABORTED', 'CANCELLED', 'DELIVERY_TIMED_OUT'])

const DECLINED = new Error('the transfer is declined')

/** Opens a client. Half of them have a request timeout shorter than a failover, so that commits end with an unknown outcome. */
export function openTransactionClient(cluster: SimCluster, name: string, chance: Chance): SimClient {
  return cluster.openClient(name, pick(chance, cluster.nodes).nodeId, chance() < 0.5 ? 1000 * cluster.pace : undefined)
}

export class TransferClients {
  readonly #cluster: SimCluster
  readonly #transfers: Transfers
  readonly #chance: Chance
  /** The transfers that are in progress, with their clients. */
  readonly #running = new Map<Transfer, SimClient>()
  #clientCount = 0
  #isStopped = false

  constructor(cluster: SimCluster, transfers: Transfers, chance: Chance) {
    this.#cluster = cluster
    this.#transfers = transfers
    this.#chance = chance
  }

  /** The ids of the transfers that a live client is still waiting for. */
  get unfinished(): string[] {
    return [...this.#running].filter(([, { process }]) => process.isAlive).map(([{ id }]) => id)
  }

  start(pauseMs: number): void {
    for (let count = 0; count < CLIENTS; count++) this.#add(pauseMs)
  }

  stop(): void {
    this.#isStopped = true
  }

  #add(pauseMs: number): void {
    if (this.#isStopped) return
    const client = openTransactionClient(this.#cluster, `t${this.#clientCount++}`, this.#chance)
    client.process.onDeath(() => this.#cluster.time.after(100, () => this.#add(pauseMs)))
    const loop = async (): Promise<void> => {
      while (!this.#isStopped) {
        await this.#transfer(client)
        await sleep(between(this.#chance, 0, 2 * pauseMs), client.process.timers)
      }
    }
    for (let count = 0; count < CONCURRENCY; count++) void loop()
  }

  async #transfer(client: SimClient): Promise<void> {
    const { tm, process } = client
    const chance = this.#chance
    const transfer = this.#transfers.begin(process.host, chance)
    const sendsAhead = chance() < 0.4
    const cancellation = new AbortController()
    const work = async (tx: Transaction): Promise<void> => {
      for (const { topic, key, value } of transfer.records) {
        await tx.send(topic, { key, value })
        if (sendsAhead) await sleep(between(chance, 0, 40), process.timers)
      }
      if (chance() < 0.15) throw DECLINED
      transfer.status = 'requested'
    }
    this.#running.set(transfer, client)
    this.#disrupt(client, cancellation, between(chance, 0, sendsAhead ? 100 : 20))
    try {
      await tm.transaction(work, { signal: cancellation.signal, ...(sendsAhead && { bufferBytes: 1 }) })
      this.#transfers.told(transfer, 'confirmed')
    } catch (error) {
      this.#failed(transfer, error)
    }
    this.#running.delete(transfer)
  }

  /** Sometimes cancels the transaction, or kills or pauses its client, after `afterMs`. */
  #disrupt({ process }: SimClient, cancellation: AbortController, afterMs: number): void {
    const { time, trace } = this.#cluster
    const luck = this.#chance()
    const later = (what: string, act: () => void): void =>
      void process.timers.after(afterMs, () => {
        trace.say(process.host, what)
        act()
      })
    if (luck < 0.02) later('KILLED', () => process.kill())
    else if (luck < 0.03) {
      later('PAUSED', () => {
        process.pause()
        time.after(between(this.#chance, 0.25, 1.5) * TRANSACTION_SILENCE_MS, () => process.resume())
      })
    } else if (luck < 0.1) later('cancels a transaction', () => cancellation.abort())
  }

  #failed(transfer: Transfer, error: unknown): void {
    const { code, message, outcome, retriable } = TidemarkError.from(error)
    if (error !== DECLINED) {
      const what = `transfer ${transfer.id} ended with ${code} (${outcome}): ${message}`
      this.#cluster.trace.say('tx', what)
      if (outcome === undefined || !(retriable || EXPECTED.has(code))) this.#cluster.oracles.broke(what)
    }
    if (error === DECLINED || outcome === 'failed') this.#transfers.told(transfer, 'failed')
  }
}
