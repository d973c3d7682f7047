/** Buffers a channel's publishes and settlements until it commits. Those of durable queues then share one transaction of the engine. */
import { allOf } from '../../../runtime/concurrently.ts'
import { chunksOf, nextTurn, SLICE_MS } from '../../../runtime/turns.ts'
import { BATCH_BYTES_MAX } from '../../limits/batcher.ts'
import { acknowledgeStep } from '../../queues/operations/receipts.ts'
import { nodeContext } from '../../records/node-context.ts'
import type { NewRecord } from '../../records/topic-writer.ts'
import { type TransactionStep, writeAtomically, writeStep } from '../../transactions/operations/atomic-write.ts'
import { queueNameOf } from '../names.ts'
import { ExchangeError } from '../operations/exchange-error.ts'
import type { LiveQueue } from '../queue/live-queue.ts'
import type { Outcome } from '../session-types.ts'
import { withCopyBudget } from '../stores/copy-budget.ts'
import { DurableStore } from '../stores/durable-store.ts'
import { priorityIn, recordOf } from '../stores/message-records.ts'
import { type AppendResult, memoryOf, type QueuedMessage, WORK_MESSAGES_MAX } from '../stores/store.ts'
import type { Deliveries, Unacked } from './deliveries.ts'
import { type Copy, heldPublication, type Publication, type Publisher } from './publisher.ts'
import type { Scope } from './scope.ts'

/** The memory of a routed message for each queue after its first. The buffers are shared. */
const COPY_BYTES = 128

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
    const held = heldPublication(publication)
    this.#charge(held.bytes)
    this.#publications.push(held.publication)
  }

  settle(unacked: Unacked, outcome: Outcome): void {
    this.#settlements.set(unacked, outcome)
  }

  /** Messages are stored no later than the acknowledgements, so a failure loses none. */
  async commit(): Promise<void> {
    const copies = await this.#route()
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

  #charge(bytes: number): void {
    const { usage } = this.#scope.node
    // Blocking the connection would block its commit too. A transaction may use only as much as remains free.
    if (this.#bytes + bytes > this.#scope.broker.config.limits.produceInflightBytesMax - usage.uncommittedBytes)
      throw new ExchangeError('PRECONDITION_FAILED', 'the transaction does not fit into limits.produce_inflight_bytes; commit more often')
    this.#bytes += bytes
    usage.uncommittedBytes += bytes
  }

  async #route(): Promise<Copy[]> {
    const { broker, node } = this.#scope
    const copies: Copy[] = []
    let turnStartMs = broker.runtime.clock.monotonic()
    for (const publication of this.#publications) {
      if (broker.runtime.clock.monotonic() - turnStartMs > SLICE_MS) {
        await nextTurn(broker.runtime.timers)
        await node.topology.refresh()
        turnStartMs = broker.runtime.clock.monotonic()
      }
      const own = this.#publisher.route(publication)
      if (own.length > 1) this.#charge((own.length - 1) * COPY_BYTES)
      for (const copy of own) copies.push(copy)
    }
    return copies
  }

  #clear(): void {
    this.#scope.node.usage.uncommittedBytes -= this.#bytes
    this.#bytes = this.#publications.length = 0
    this.#settlements.clear()
  }

  async #writeAtomically(copies: readonly Copy[], acks: readonly Unacked[]): Promise<void> {
    const { broker } = this.#scope
    const context = nodeContext(broker, 'AMQP transactions')
    const receipts = acks.map(({ queue, lease }) => ({
      ...queueNameOf(queue.stored.resource),
      ...lease,
      worker: lease.worker.id,
      partition: 0,
    }))
    const acknowledgements = Array.from(chunksOf(receipts, WORK_MESSAGES_MAX), (chunk) => acknowledgeStep(context, broker, chunk, () => {}))
    try {
      await writeAtomically(context, broker, [...acknowledgements, this.#writeStep(copies)])
    } catch (error) {
      for (const { lease } of acks) lease.holder.markInDoubt(lease)
      throw error
    }
  }

  /** Each queue writes one batch at a time, within the copy budget. After a failure, no further queue starts. */
  #writeStep(copies: readonly Copy[]): TransactionStep {
    const { broker } = this.#scope
    const nowMs = Math.floor(broker.time.now())
    /** The records of each message, by priority. */
    const records = new Map<QueuedMessage, NewRecord[]>()
    const sharedRecord = ({ queue, message }: Copy): NewRecord => {
      const priority = priorityIn((queue as LiveQueue).options, message)
      return (records.getOrInsert(message, [])[priority] ??= recordOf(message, nowMs, priority))
    }
    let hasFailed = false
    return (transaction) =>
      Array.from(
        Map.groupBy(copies, ({ queue }) => queue as LiveQueue),
        ([queue, own]) =>
          withCopyBudget(broker, batchBytesOf(own), async () => {
            if (hasFailed) return
            try {
              const writer = await (queue.store as DurableStore).writer()
              await allOf(writeStep(broker, new Map([[writer, own.map(sharedRecord)]]), () => {})(transaction))
            } catch (error) {
              hasFailed = true
              throw this.#scope.visibleError(queue, error)
            }
          }),
      )
  }
}

/** The size of the largest batch that the copies form. */
function batchBytesOf(copies: readonly Copy[]): number {
  const sizes = copies.map(({ message }) => memoryOf(message))
  const total = sizes.reduce((sum, size) => sum + size, 0)
  return sizes.reduce((max, size) => Math.max(max, size), Math.min(total, BATCH_BYTES_MAX))
}

function isDurable(queue: LiveQueue): boolean {
  return queue.store instanceof DurableStore && !queue.signal.aborted
}

function canBeAtomic({ queue, message }: Copy): boolean {
  return queue !== undefined && isDurable(queue) && message.delayMs === 0 && !queue.options.rejectsPublish
}
