/** Buffers a channel's publishes and settlements until it commits. Those of durable queues then share one transaction of the engine. */
import { chunksOf } from '../../../runtime/turns.ts'
import { acknowledgeStep } from '../../queues/operations/receipts.ts'
import { nodeContext } from '../../records/node-context.ts'
import type { NewRecord, TopicWriter } from '../../records/topic-writer.ts'
import { writeAtomically, writeStep } from '../../transactions/operations/atomic-write.ts'
import { queueNameOf } from '../names.ts'
import { ExchangeError } from '../operations/exchange-error.ts'
import type { LiveQueue } from '../queue/live-queue.ts'
import type { Outcome } from '../session-types.ts'
import { DurableStore } from '../stores/durable-store.ts'
import { recordOf } from '../stores/message-records.ts'
import { type AppendResult, memoryOf, WORK_MESSAGES_MAX } from '../stores/store.ts'
import type { Deliveries, Unacked } from './deliveries.ts'
import type { Copy, Publication, Publisher } from './publisher.ts'
import type { Scope } from './scope.ts'

export class Transaction {
  readonly #scope: Scope
  readonly #publisher: Publisher
  readonly #deliveries: Deliveries
  readonly #publications: Publication[] = []
  readonly #settlements = new Map<Unacked, Outcome>()
  #bytes = 0

  constructor(scope: Scope, publisher: Publisher, deliveries: Deliveries) {
    this.#scope = scope
    this.#publisher = publisher
    this.#deliveries = deliveries
  }

  publish(publication: Publication): void {
    const { usage } = this.#scope.node
    const bytes = memoryOf(publication.message)
    // Blocking the connection would block its commit too. A transaction may use only as much as remains free.
    if (this.#bytes + bytes > this.#scope.broker.config.limits.produceInflightBytesMax - usage.uncommittedBytes)
      throw new ExchangeError('PRECONDITION_FAILED', 'the transaction does not fit into limits.produce_inflight_bytes; commit more often')
    this.#bytes += bytes
    usage.uncommittedBytes += bytes
    this.#publications.push(publication)
  }

  settle(unacked: Unacked, outcome: Outcome): void {
    this.#settlements.set(unacked, outcome)
  }

  /** Messages are stored no later than the acknowledgements, so a failure loses none. */
  async commit(): Promise<void> {
    const copies = this.#publications.flatMap((publication) => this.#publisher.route(publication))
    const acks = new Set(this.#settlements.keys().filter((unacked) => this.#settlements.get(unacked) === 'ack' && isDurable(unacked.queue)))
    const atomic = copies.filter(canBeAtomic)
    const needsTransaction = acks.size > 0 || atomic.length > 1
    const plain = needsTransaction ? copies.filter((copy) => !canBeAtomic(copy)) : copies
    const result = await new Promise<AppendResult>((done) => this.#publisher.write(plain, done))
    if (result === 'full') throw new ExchangeError('PRECONDITION_FAILED', 'partial tx completion: a queue is full')
    if (result !== 'stored') throw result
    if (needsTransaction) await this.#writeAtomically(atomic, [...acks])
    for (const [unacked, outcome] of this.#settlements) this.#deliveries.settle(unacked, acks.has(unacked) ? 'committed' : outcome)
    this.#clear()
    // Applies the produce quota.
    this.#scope.flow.addUnwritten(0)
    await this.#deliveries.flush()
  }

  rollback(): void {
    this.#deliveries.restore([...this.#settlements.keys()])
    this.#clear()
  }

  #clear(): void {
    this.#scope.node.usage.uncommittedBytes -= this.#bytes
    this.#bytes = this.#publications.length = 0
    this.#settlements.clear()
  }

  async #writeAtomically(copies: readonly Copy[], acks: readonly Unacked[]): Promise<void> {
    const { broker } = this.#scope
    const context = nodeContext(broker, 'AMQP transactions')
    const nowMs = Math.floor(broker.time.now())
    const topics = new Map<TopicWriter, NewRecord[]>()
    for (const [store, own] of Map.groupBy(copies, ({ queue }) => queue?.store as DurableStore))
      topics.set(
        await store.writer(),
        own.map(({ message }) => recordOf(message, nowMs)),
      )
    const receipts = acks.map(({ queue, lease }) => ({
      ...queueNameOf(queue.stored.resource),
      ...lease,
      worker: lease.worker.id,
      partition: 0,
    }))
    const acknowledgements = Array.from(chunksOf(receipts, WORK_MESSAGES_MAX), (chunk) => acknowledgeStep(context, broker, chunk, () => {}))
    await broker.lazyTransactions.load()
    try {
      await writeAtomically(context, broker, [...acknowledgements, writeStep(broker, topics, () => {})])
    } catch (error) {
      for (const { lease } of acks) lease.holder.markInDoubt(lease)
      throw error
    }
  }
}

function isDurable(queue: LiveQueue): boolean {
  return queue.store instanceof DurableStore && !queue.signal.aborted
}

function canBeAtomic({ queue, message }: Copy): boolean {
  return queue !== undefined && isDurable(queue) && message.delayMs === 0 && !queue.options.rejectsPublish
}
