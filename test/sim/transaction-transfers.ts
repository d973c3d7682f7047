/**
 * Transfers between accounts, and their invariants. A transfer is one transaction with a debit and a credit in the topic `accounts`, and a
 * record in the compacted topic `activity`.
 *
 * - The records of one attempt have the same outcome in every partition, and each record is committed at most once.
 * - A transfer is committed only if its client has requested that, and has not been told that it failed.
 * - At the end, every transfer is complete or absent, a confirmed one is complete, and the balances add up to zero.
 */
import { between, type Chance, pick } from '../support/random.ts'
import type { SimCluster } from './cluster.ts'
import { must } from './oracles.ts'
import type { LedgerRecord } from './transaction-ledger.ts'

export const ACCOUNTS = 'accounts'
export const ACTIVITY = 'activity'

/** The number of partitions of each topic. */
export const TRANSFER_PARTITIONS: Readonly<Record<string, number>> = { [ACCOUNTS]: 2, [ACTIVITY]: 1 }

const ACCOUNT_NAMES = ['ann', 'bob', 'cy', 'dee', 'eve', 'fay']

export interface TransferRecord {
  readonly topic: string
  readonly key: string
  /** The transfer's id, the record's index and the amount, separated by spaces. */
  readonly value: string
}

export interface Transfer {
  readonly id: string
  readonly records: readonly TransferRecord[]
  /** `requested`: the client may have requested the commit, and does not know the outcome. */
  status: 'writing' | 'requested' | 'confirmed' | 'failed'
  /** The location of each committed record, by its index. */
  readonly committed: Map<number, string>
}

export class Transfers {
  readonly #cluster: SimCluster
  readonly #transfers = new Map<string, Transfer>()
  /** The first decided record of each attempt. */
  readonly #attempts = new Map<string, LedgerRecord>()

  constructor(cluster: SimCluster) {
    this.#cluster = cluster
  }

  count(status: Transfer['status']): number {
    return [...this.#transfers.values()].filter((transfer) => transfer.status === status).length
  }

  /** Creates a random transfer. Some have only the debit and the credit, which may fit into one batch. */
  begin(client: string, chance: Chance): Transfer {
    const id = `${client}.${this.#transfers.size}`
    const amount = Math.ceil(between(chance, 0, 100))
    const from = pick(chance, ACCOUNT_NAMES)
    const parts = [
      { topic: ACCOUNTS, key: from, amount: -amount },
      { topic: ACCOUNTS, key: pick(chance, ACCOUNT_NAMES), amount },
      ...(chance() < 0.8 ? [{ topic: ACTIVITY, key: from, amount: 0 }] : []),
    ]
    const records = parts.map((part, index) => ({ topic: part.topic, key: part.key, value: `${id} ${index} ${part.amount}` }))
    const transfer: Transfer = { id, records, status: 'writing', committed: new Map() }
    this.#transfers.set(id, transfer)
    return transfer
  }

  /** Records the outcome that the client was told. */
  told(transfer: Transfer, status: 'confirmed' | 'failed'): void {
    transfer.status = status
    this.#cluster.trace.say('tx', `${transfer.id} is ${status}`)
    const [place] = transfer.committed.values()
    if (status === 'failed' && place !== undefined)
      this.#cluster.oracles.broke(`the client was told that transfer ${transfer.id} failed, but ${place} is committed`)
  }

  /** Checks a record whose outcome a partition has committed. */
  decided(record: LedgerRecord): void {
    const { place, producer, outcome } = record
    const [id = '', index] = record.value.split(' ')
    const first = this.#attempts.get(`${id} ${producer}`) ?? record
    this.#attempts.set(`${id} ${producer}`, first)
    must(
      first.outcome === outcome,
      () => `transfer ${id} of producer ${producer} is ${first.outcome} at ${first.place} and ${outcome} at ${place}`,
    )
    if (outcome !== 'committed') return
    const { status, committed } = this.#transfers.get(id) as Transfer
    must(status === 'requested' || status === 'confirmed', () => `transfer ${id} is committed at ${place}, but its status is ${status}`)
    must(!committed.has(Number(index)), () => `transfer ${id} is committed twice: at ${committed.get(Number(index))} and at ${place}`)
    committed.set(Number(index), place)
  }

  /** Checks the final state. `read` has the values that a consumer has read from `accounts`. */
  checkFinal(read: readonly string[]): void {
    for (const { id, records, status, committed } of this.#transfers.values()) {
      const isAbsent = committed.size === 0 && status !== 'confirmed'
      must(isAbsent || committed.size === records.length, `transfer ${id} (${status}) has ${committed.size} of ${records.length} records`)
    }
    const total = read.reduce((sum, value) => sum + Number(value.split(' ')[2]), 0)
    must(total === 0, `the balances add up to ${total}`)
  }
}
