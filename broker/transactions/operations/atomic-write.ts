/** Runs a whole transaction within one request, for a client without a session. The node acts as the transactional producer. */
import { sequenceAfter } from '../../../protocol/records/batch-header.ts'
import { TidemarkError, withOutcome } from '../../../protocol/errors.ts'
import { cancelled } from '../../../protocol/retry.ts'
import { TRANSACTION_HEARTBEAT_MS } from '../../../protocol/transactions/limits.ts'
import { allOf } from '../../../runtime/concurrently.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { appendIdempotent } from '../../records/append.ts'
import type { Caller, Router } from '../../records/router.ts'
import type { NewRecord, TopicWriter, WriteOptions, WrittenRecord } from '../../records/topic-writer.ts'
import { checkParticipantCount } from '../decisions.ts'
import type { ProducerEpoch } from '../markers.ts'
import { NodeProducers, type ReturnedProducer } from '../node-producers.ts'
import { type Participant, participantKey, toParticipantSets } from '../participants.ts'
import type { Transactions } from '../transactions.ts'
import { endTransaction, heartbeatTransaction, initTransactions, type LibraryTransactionsDeps } from './library-transactions.ts'

export interface NodeTransaction {
  readonly producer: ProducerEpoch
  /** Adds a participant. Must be called before writing to it. Throws `LIMIT_EXCEEDED` if there are too many. */
  include(participant: Participant): void
}

/** Starts writes of a transaction, and returns their promises. A step starts when all writes of the previous one have succeeded. */
export type TransactionStep = (transaction: NodeTransaction) => readonly Promise<unknown>[]

/** The producers of each node in this process. They are created by the node's first such request. */
const PRODUCERS = new WeakMap<Transactions, NodeProducers>()

/**
 * Runs the steps in a transaction and commits it, with retries during a failover. If a step fails or the caller's signal aborts, aborts
 * the transaction. The `outcome` of an error is `indeterminate` only if the transaction may have committed.
 */
export async function writeAtomically(
  context: RequestContext,
  broker: LibraryTransactionsDeps,
  steps: readonly TransactionStep[],
  { forRoute = false }: { readonly forRoute?: boolean } = {},
): Promise<void> {
  const { transactions, runtime } = broker
  // Routes have their own pool, so that their owner's HTTP requests cannot take all producers.
  const pool = forRoute ? `the route copier of ${context.access.principal}` : context.access.principal
  const producers = PRODUCERS.get(transactions) ?? new NodeProducers(runtime)
  PRODUCERS.set(transactions, producers)
  await producers.use(pool, async (idle, keep) => {
    const producer = idle ?? (await allocateProducer(context, broker, forRoute))
    const { returned, error } = await new RequestTransaction(context, broker, producer).run(steps)
    if (returned !== undefined) keep(returned)
    if (error?.code === 'INVALID_PRODUCER_ID_MAPPING') producers.clear(pool)
    if (error !== undefined) throw error
  })
}

async function allocateProducer(caller: Caller, broker: LibraryTransactionsDeps, forRoute: boolean): Promise<ProducerEpoch> {
  const { router } = broker
  try {
    const { producerId, epoch } = await acrossFailover(caller, router, () => initTransactions(caller, broker, { timeoutMs: 0, forRoute }))
    return { producerId, epoch }
  } catch (error) {
    throw withOutcome(TidemarkError.from(error), 'failed')
  }
}

/**
 * Retries an idempotent step for the duration of a failover. That period begins with the first failure, because an overloaded leader can
 * hold an attempt for longer before it is replaced.
 */
async function acrossFailover<Result>(caller: Caller, router: Router, attempt: () => Promise<Result>): Promise<Result> {
  try {
    return await attempt()
  } catch (error) {
    const { retriable, code } = TidemarkError.from(error)
    if (!retriable || code === 'BACKLOG_FULL') throw error
    return router.retry(caller, router.failoverMs, attempt)
  }
}

/** Replaces a batch before it is appended, for example by a compressed one. */
type PackBatch = (batch: Buffer) => Promise<Buffer>

/** Returns the step that writes the records of each topic. It passes each topic's results to `onWritten`, including the failures. */
export function writeStep(
  { router }: Pick<LibraryTransactionsDeps, 'router'>,
  topics: ReadonlyMap<TopicWriter, readonly NewRecord[]>,
  onWritten: (writer: TopicWriter, results: readonly WrittenRecord[]) => void,
  pack?: PackBatch,
): TransactionStep {
  return (transaction) => {
    const options = { retryMs: router.failoverMs, append: transactionalAppend(transaction, pack) }
    return Array.from(topics, async ([writer, records]) => {
      const results = await writer.write(records, options)
      onWritten(writer, results)
      const error = results.find((result) => result.error !== undefined)?.error
      if (error !== undefined) throw error
    })
  }
}

/** `TopicWriter` appends one batch at a time to a partition, so the sequence numbers arrive in order. */
function transactionalAppend(transaction: NodeTransaction, pack: PackBatch | undefined): NonNullable<WriteOptions['append']> {
  const { producerId: id, epoch } = transaction.producer
  const sequences = new Map<string, number>()
  return async (context, broker, target, builder) => {
    const participant = { kind: 'partition', topic: target.topic, topicId: target.topicId ?? '', partition: target.partition } as const
    transaction.include(participant)
    const baseSequence = sequences.get(participantKey(participant)) ?? 0
    sequences.set(participantKey(participant), sequenceAfter(baseSequence, builder.recordCount))
    const batch = builder.buildSync('none', { id, epoch, baseSequence, isTransactional: true })
    const entry = { ...target, batch: pack === undefined ? batch : await pack(batch) }
    return acrossFailover(context, broker.router, () => appendIdempotent(context, broker, entry, 0))
  }
}

interface TransactionResult {
  /** Undefined if the producer's next epoch is unknown. */
  readonly returned?: ReturnedProducer | undefined
  /** Undefined if the transaction has committed. */
  readonly error?: TidemarkError
}

class RequestTransaction implements NodeTransaction {
  readonly producer: ProducerEpoch
  readonly #signal: AbortSignal
  /** The caller without its signal, because the transaction must be ended even if the client has disconnected. */
  readonly #caller: Caller
  readonly #broker: LibraryTransactionsDeps
  readonly #participants = new Map<string, Participant>()
  #mayHaveCommitted = false

  constructor({ access, clientId, signal }: RequestContext, broker: LibraryTransactionsDeps, producer: ProducerEpoch) {
    this.producer = producer
    this.#signal = signal
    this.#caller = { access, clientId }
    this.#broker = broker
  }

  include(participant: Participant): void {
    // The topic id is empty if this node does not know the topic yet, so the key needs the name too.
    const key = `${participant.kind === 'group' ? '' : participant.topic} ${participantKey(participant)}`
    if (!this.#participants.has(key)) checkParticipantCount(this.#participants.size + 1)
    this.#participants.set(key, participant)
  }

  async run(steps: readonly TransactionStep[]): Promise<TransactionResult> {
    const { runtime, router } = this.#broker
    // A failed heartbeat needs no handling, because the commit reports whether the coordinator has aborted the transaction.
    const heartbeats = runtime.timers.every(TRANSACTION_HEARTBEAT_MS, () => {
      heartbeatTransaction(this.#caller, this.#broker, this.producer).catch(() => {})
    })
    try {
      // Every write ends first, even after a failure, so that the abort does not overtake one.
      for (const step of steps) await allOf(step(this))
      if (this.#signal.aborted) throw cancelled(this.#signal)
      return { returned: await acrossFailover(this.#caller, router, () => this.#commit()) }
    } catch (error) {
      return await this.#abort(TidemarkError.from(error))
    } finally {
      heartbeats.cancel()
    }
  }

  async #commit(): Promise<ReturnedProducer> {
    try {
      return await this.#end(true)
    } catch (error) {
      this.#mayHaveCommitted ||= TidemarkError.from(error).outcome === 'indeterminate'
      throw error
    }
  }

  /**
   * Aborts the transaction, which also reveals the outcome of a commit whose response was lost. One attempt is enough, because the
   * coordinator aborts the transaction when the heartbeats stop.
   */
  async #abort(cause: TidemarkError): Promise<TransactionResult> {
    try {
      return { returned: await this.#end(false), error: withOutcome(cause, 'failed') }
    } catch (error) {
      // The coordinator has stored the opposite outcome.
      if (this.#mayHaveCommitted && TidemarkError.from(error).code === 'INVALID_TXN_STATE') return {}
      const isIndeterminate = this.#mayHaveCommitted && cause.code !== 'TRANSACTION_ABORTED'
      return { error: withOutcome(cause, isIndeterminate ? 'indeterminate' : 'failed') }
    }
  }

  async #end(commit: boolean): Promise<ReturnedProducer> {
    const request = { ...this.producer, commit, participants: toParticipantSets(this.#participants.values()) }
    const { nextEpoch, complete } = await endTransaction(this.#caller, this.#broker, request)
    return { producerId: this.producer.producerId, epoch: nextEpoch, complete }
  }
}
