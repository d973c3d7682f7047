/** Finds and aborts transactions. Combines what the coordinators know of each transaction with the partitions in which it is open. */
import { fromErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type * as wire from '../../protocol/gen/tidemark/v1/transaction_admin.ts'
import { type TransactionState, UNFINISHED_STATES } from '../../protocol/transactions/states.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkCall, checkKnown } from '../known-options.ts'
import { nameOf, type TopicName } from '../topic.ts'
import type { AdminCall } from './admin-call.ts'
import { change } from './changes.ts'
import { withJson } from '../json-form.ts'

/** The maximum number of rows in a response, and of producer ids in a request. */
const PAGE_ROWS = 10_000

/**
 * A partition is queried before the coordinator, so it may report a transaction that has ended meanwhile. Such an entry is omitted unless
 * it is at least this old, in which case the transaction may be hanging.
 */
const HANGING_AFTER_MS = 2000

/** A transactional id, or the id of its producer. */
export type TransactionRef = string | { readonly producerId: number }

/** The options of `admin.transactions.list`. */
export interface ListTransactionsOptions extends AdminCall {
  /** Lists only the transactions that are open in partitions of this topic. */
  readonly topic?: TopicName
  /** Also lists the producers that have no transaction in progress. Cannot be combined with `topic`. */
  readonly all?: boolean
}

/** The options of `admin.transactions.abort`. */
export interface AbortTransactionOptions extends AdminCall {
  /** Aborts the transaction only if it has this epoch, as returned by `list` or `describe`. Default: the producer's current epoch. */
  readonly epoch?: number
}

/** A transactional producer, with its current or last transaction. */
export interface TransactionDescription {
  /** A Kafka producer's `transactional.id`, or `__tidemark-<producer id>` for this library. Undefined if the state is `unknown`. */
  readonly id: string | undefined
  readonly producerId: number
  /** The epoch of the open transaction, or else of the next one. */
  readonly epoch: number
  /** The principal that runs a transaction of this library, such as `User:billing`. Undefined for a Kafka producer. */
  readonly owner: string | undefined
  /** `unknown` if only partitions have reported the transaction: its coordinator is unavailable, or the caller may not describe it. */
  readonly state: TransactionState | 'unknown'
  /** Time since the transaction started. Undefined if none is in progress. */
  readonly ageMs: number | undefined
  readonly timeoutMs: number | undefined
  /** The node id of the coordinator. */
  readonly coordinator: number | undefined
  /** The participants that the coordinator knows and the caller may describe. */
  readonly participants: readonly TransactionParticipant[]
  /** The partitions that have records of the transaction and no marker yet. */
  readonly openPartitions: readonly OpenPartition[]
  /** The outcome of the last transaction that has ended. */
  readonly lastOutcome: 'committed' | 'aborted' | undefined
  /** What ended that transaction: `client`, `timeout`, `silence`, `fenced`, `operator`, `abandoned` or `refused`. */
  readonly lastCause: string | undefined
}

/** Partitions or delayed records (`topic` only), a consumer group (`group` only), or partitions of a queue (both). */
export interface TransactionParticipant {
  readonly topic: string | undefined
  readonly group: string | undefined
  readonly partitions: readonly number[]
}

/** A partition in which a transaction is open. */
export interface OpenPartition {
  readonly topic: string
  readonly partition: number
  /** The offset of the transaction's first record. The open transaction with the lowest one blocks the partition's consumers. */
  readonly firstOffset: bigint
  /** Time since the partition received that record. */
  readonly ageMs: number
  /** Read-committed consumers read up to this offset, exclusive. */
  readonly lastStableOffset: bigint
  readonly highWatermark: bigint
}

/** A partition that could not be queried. A partition of `__transaction_state` stands for the transactions that its leader coordinates. */
export interface UnavailablePartition {
  readonly topic: string
  readonly partition: number
  readonly error: TidemarkError
}

/** The result of `admin.transactions.list`. */
export interface TransactionList {
  /** Oldest first. */
  readonly transactions: readonly TransactionDescription[]
  /** Transactions may be missing or incomplete unless this is empty. */
  readonly unavailable: readonly UnavailablePartition[]
}

/** The result of `admin.transactions.abort`. */
export interface AbortedTransaction {
  /** False if the transaction was not open. */
  readonly aborted: boolean
  /** The producer's state afterwards. It is `aborting` while a participant has not applied the abort yet. */
  readonly state: TransactionState
}

interface Page<Row> {
  readonly transactions: readonly Row[]
  readonly nextPageToken: string
  readonly unavailable: readonly wire.UnavailablePartitions[]
}

interface Listed<Row> {
  readonly rows: readonly Row[]
  readonly unavailable: readonly UnavailablePartition[]
}

/** Administration of transactions: `tidemark.admin.transactions`. */
export class TransactionAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /** Lists the transactions that are open, committing or aborting. The result is not a snapshot: a transaction may end at any time. */
  async list(options: ListTransactionsOptions = {}): Promise<TransactionList> {
    checkKnown(options, { topic: true, all: true, signal: true }, 'a transaction listing')
    const { topic, all = false, signal } = options
    if (all && topic !== undefined) throw new TidemarkError('USAGE', 'a transaction listing takes either topic or all, not both')
    const open = await this.#open({ topics: topic === undefined ? [] : [{ topic: nameOf(topic), partitions: [] }] }, signal)
    const lists = topic === undefined ? [await this.#producers({ states: all ? [] : [...UNFINISHED_STATES] }, signal)] : []
    const byProducer = Map.groupBy(open.rows, ({ producerId }) => producerId)
    const listed = new Set(lists[0]?.rows.map(({ producerId }) => producerId))
    const missing = [...byProducer.keys()].filter((producerId) => !listed.has(producerId))
    for (let at = 0; at < missing.length; at += PAGE_ROWS)
      lists.push(await this.#producers({ producerIds: missing.slice(at, at + PAGE_ROWS) }, signal))
    const known = new Map(lists.flatMap(({ rows }) => rows).map((row) => [row.producerId, row]))
    const transactions = [...new Set([...known.keys(), ...byProducer.keys()])]
      .map((producerId) => descriptionOf(producerId, known.get(producerId), byProducer.get(producerId) ?? []))
      .filter(({ ageMs }) => all || ageMs !== undefined)
      .sort((a, b) => (b.ageMs ?? -1) - (a.ageMs ?? -1))
    return { transactions, unavailable: distinct([open, ...lists].flatMap(({ unavailable }) => unavailable)) }
  }

  /**
   * Describes one producer. `unavailable` lists the partitions that may be missing from `openPartitions`. Throws
   * `TRANSACTIONAL_ID_NOT_FOUND` if the producer does not exist or the caller may not describe it.
   */
  async describe(ref: TransactionRef, options: AdminCall = {}): Promise<TransactionDescription & Pick<TransactionList, 'unavailable'>> {
    checkCall(options, 'transactions.describe')
    const { signal } = options
    const producer = await this.#find(ref, signal)
    const { rows, unavailable } = await this.#open({ producerIds: [producer.producerId] }, signal)
    return { ...descriptionOf(producer.producerId, producer, rows), unavailable }
  }

  /**
   * Aborts a producer's open transaction. Its commit then fails with `TRANSACTION_ABORTED`, and a Kafka producer is fenced. A transaction
   * that is already committing cannot be aborted. Throws `TRANSACTIONAL_ID_NOT_FOUND` if the producer does not exist.
   */
  async abort(ref: TransactionRef, options: AbortTransactionOptions = {}): Promise<AbortedTransaction> {
    checkKnown(options, { epoch: true, signal: true }, 'a transaction abort')
    checkRef(ref)
    if (options.epoch !== undefined) checkWholeNumber(options.epoch, 'epoch', 0x7fff)
    // Without an epoch, a retry could abort the producer's next transaction.
    const epoch = options.epoch ?? (await this.#find(ref, options.signal)).epoch
    const request = typeof ref === 'string' ? { transactionalId: ref, epoch } : { transactionalId: '', producerId: ref.producerId, epoch }
    const { aborted, transaction } = await change(this.#client, 'abortTransaction', request, { signal: options.signal })
    return { aborted, state: transaction?.state as TransactionState }
  }

  /** Looks up one producer. Retries while its coordinator is unavailable. */
  async #find(ref: TransactionRef, signal: AbortSignal | undefined): Promise<wire.TransactionDescription> {
    checkRef(ref)
    const filter = typeof ref === 'string' ? { transactionalIds: [ref] } : { producerIds: [ref.producerId] }
    const { transactions } = await this.#client.call('listTransactions', producersRequest(filter, ''), { signal }, ({ unavailable }) => {
      if (unavailable[0]?.error !== undefined) throw fromErrorDetail(unavailable[0].error)
    })
    if (transactions[0] !== undefined) return transactions[0]
    const name = typeof ref === 'string' ? `the transactional id ${JSON.stringify(ref)}` : `the producer id ${ref.producerId}`
    throw new TidemarkError('TRANSACTIONAL_ID_NOT_FOUND', `no producer has ${name}, or you may not describe it`, { outcome: 'failed' })
  }

  #producers(filter: Partial<wire.ListTransactionsRequest>, signal: AbortSignal | undefined): Promise<Listed<wire.TransactionDescription>> {
    return allPages((pageToken) => this.#client.call('listTransactions', producersRequest(filter, pageToken), { signal }))
  }

  #open(filter: Partial<wire.ListOpenTransactionsRequest>, signal: AbortSignal | undefined): Promise<Listed<wire.PartitionTransaction>> {
    const request = { topics: [], producerIds: [], limit: PAGE_ROWS, ...filter }
    return allPages((pageToken) => this.#client.call('listOpenTransactions', { ...request, pageToken }, { signal }))
  }
}

function producersRequest(filter: Partial<wire.ListTransactionsRequest>, pageToken: string): wire.ListTransactionsRequest {
  return { transactionalIds: [], producerIds: [], states: [], coordinatorPartitions: [], limit: PAGE_ROWS, pageToken, ...filter }
}

async function allPages<Row>(read: (pageToken: string) => Promise<Page<Row>>): Promise<Listed<Row>> {
  const pages = [await read('')]
  for (let token = pages[0]?.nextPageToken; token; token = pages.at(-1)?.nextPageToken) pages.push(await read(token))
  const unavailable = pages
    .flatMap((page) => page.unavailable)
    .flatMap(({ error: detail, topics }) => {
      const error = fromErrorDetail(detail) ?? new TidemarkError('UNAVAILABLE')
      return topics.flatMap(({ topic, partitions }) => partitions.map((partition) => ({ topic, partition, error })))
    })
  return { rows: pages.flatMap(({ transactions }) => transactions), unavailable: distinct(unavailable) }
}

function distinct(partitions: readonly UnavailablePartition[]): UnavailablePartition[] {
  return [...new Map(partitions.map((one) => [`${one.topic} ${one.partition}`, one])).values()]
}

function descriptionOf(
  producerId: number,
  producer: wire.TransactionDescription | undefined,
  reported: readonly wire.PartitionTransaction[],
): TransactionDescription {
  const stored = (producer?.state ?? 'unknown') as TransactionDescription['state']
  const isUnfinished = UNFINISHED_STATES.some((state) => state === stored)
  // The coordinator learns of this library's transaction only after a few seconds, or when it ends.
  const isNew = !isUnfinished && Boolean(producer?.owner) && reported.some(({ epoch }) => epoch === producer?.epoch)
  const state = isNew ? 'open' : stored
  const open = isUnfinished || isNew || producer === undefined ? reported : reported.filter(({ ageMs }) => ageMs >= HANGING_AFTER_MS)
  const agesMs = [...(isUnfinished ? [producer?.ageMs ?? 0] : []), ...open.map(({ ageMs }) => ageMs)]
  return {
    id: producer?.transactionalId,
    producerId,
    epoch: producer?.epoch ?? reported[0]?.epoch ?? 0,
    owner: producer?.owner || undefined,
    state,
    ageMs: agesMs.length === 0 ? undefined : agesMs.reduce((a, b) => Math.max(a, b)),
    timeoutMs: producer?.timeoutMs,
    coordinator: producer?.coordinatorId,
    participants: (isNew ? [] : (producer?.participants ?? [])).map(({ topic, group, partitions }) => ({
      topic: topic || undefined,
      group: group || undefined,
      partitions: [...partitions].sort((a, b) => a - b),
    })),
    openPartitions: open.map(({ topic, partition, firstOffset, ageMs, lastStableOffset, highWatermark }) =>
      withJson({
        topic,
        partition,
        firstOffset: BigInt(firstOffset),
        ageMs,
        lastStableOffset: BigInt(lastStableOffset),
        highWatermark: BigInt(highWatermark),
      }),
    ),
    lastOutcome: (producer?.lastOutcome || undefined) as TransactionDescription['lastOutcome'],
    lastCause: producer?.lastCause || undefined,
  }
}

function checkRef(ref: TransactionRef): void {
  if (typeof ref === 'object' && ref !== null) checkWholeNumber(ref.producerId, 'producerId', Number.MAX_SAFE_INTEGER)
  else if (typeof ref !== 'string' || ref === '') throw new TidemarkError('USAGE', 'expected a transactional id or { producerId }')
}

function checkWholeNumber(value: number, name: string, max: number): void {
  if (Number.isInteger(value) && value >= 0 && value <= max) return
  throw new TidemarkError('USAGE', `${name} is ${String(value)}, expected a whole number from 0 to ${max}`)
}
