/**
 * One attempt of a transaction, with one producer id and epoch: writes batches and stages enlistments in parallel, then commits. The first
 * failure stops all of them and aborts the attempt.
 */
import { TidemarkError, withOutcome } from '../../protocol/errors.ts'
import type { EndTransactionResponse } from '../../protocol/gen/tidemark/v1/transactions.ts'
import { untilAborted } from '../../protocol/retry.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { Pipeline } from '../producer/pipeline.ts'
import type { ProduceStreams } from '../producer/produce-streams.ts'
import { SendGroup } from '../producer/send-group.ts'
import type { ProducerSettings } from '../producer/settings.ts'
import type { TopicRecords } from './buffer.ts'
import { CoordinatorCalls } from './coordinator-calls.ts'
import type { Enlistment } from './enlistment.ts'
import { Participants } from './participants.ts'
import type { ProducerPool } from './producer-pool.ts'

/**
 * How long an attempt waits for a full partition before it is aborted, to be sent again later. While it is open, it blocks the consumers
 * of its other partitions.
 */
const BACKLOG_WAIT_MS = 500

/** The resources that all transactions of a client share. */
export interface AttemptParts {
  readonly client: ClusterClient
  readonly pool: ProducerPool
  readonly streams: ProduceStreams
}

export interface AttemptFailure {
  readonly error: TidemarkError
  /** True if the attempt was definitely aborted for a transient reason, so that another attempt can succeed. */
  readonly isTransient: boolean
}

/** Reports a failed record immediately. The promise of a `SendGroup` first waits for all other records. */
class TransactionSend extends SendGroup {
  readonly #onFailure: (error: TidemarkError) => void

  constructor(recordCount: number, onFailure: (error: TidemarkError) => void) {
    super(recordCount, false)
    this.#onFailure = onFailure
  }

  override fail(error: TidemarkError): void {
    if (this.failure === undefined) this.#onFailure(error)
    super.fail(error)
  }
}

export class Attempt {
  readonly #parts: AttemptParts
  readonly #settings: () => ProducerSettings
  readonly #participants = new Participants()
  /** Aborted with the first failure as its reason. */
  readonly #failed = new AbortController()
  /** The sends and stagings that are in progress. None of them rejects. */
  readonly #pending = new Set<Promise<void>>()
  /** When (monotonic) to stop waiting for a full partition. */
  #backlogDeadlineMs: number | undefined
  #opening: Promise<Pipeline> | undefined
  #pipeline: Pipeline | undefined
  #coordinator: CoordinatorCalls | undefined

  /** `settings` is called when the attempt starts to write. */
  constructor(parts: AttemptParts, settings: () => ProducerSettings) {
    this.#parts = parts
    this.#settings = settings
  }

  /** Aborts when the attempt fails, with the error as its reason. */
  get failed(): AbortSignal {
    return this.#failed.signal
  }

  /** The `BACKLOG_FULL` that delays the attempt, if there is one. */
  get backlogError(): TidemarkError | undefined {
    return this.#pipeline?.accumulator.backlogError
  }

  /** Fails the attempt, unless it has failed already. Has no effect on a commit that was already requested. */
  readonly fail = (error: unknown): void => this.#failed.abort(TidemarkError.from(error))

  /** Starts to write records. Resolves when all are in batches, which limits the amount of unacknowledged data. */
  async sendAhead(records: TopicRecords): Promise<void> {
    // These records cannot be sent again.
    this.#backlogDeadlineMs = Number.POSITIVE_INFINITY
    try {
      const pipeline = await this.#open()
      this.#write(pipeline, records)
      await untilAborted(pipeline.blocked.drained(), this.failed)
    } catch (error) {
      this.fail(error)
    }
    if (this.failed.aborted) throw await this.#cause()
  }

  /**
   * Writes the remaining records, stages the enlistments and commits. If `records` is a function, it is called when the stagings have
   * succeeded. Returns undefined if the transaction has committed.
   */
  async commit(records: TopicRecords | (() => TopicRecords), enlistments: readonly Enlistment[]): Promise<AttemptFailure | undefined> {
    try {
      for (const { participant } of enlistments) this.#participants.enlist(participant)
      const pipeline = await this.#open()
      this.failed.throwIfAborted()
      const coordinator = this.#coordinator as CoordinatorCalls
      for (const enlistment of enlistments) this.#track(enlistment.stage(coordinator.identity, this.failed))
      if (typeof records === 'function') await untilAborted(Promise.all(this.#pending), this.failed)
      this.#write(pipeline, typeof records === 'function' ? records() : records)
      await untilAborted(Promise.all(this.#pending), this.failed)
      this.failed.throwIfAborted()
    } catch (error) {
      return this.abort(error)
    }
    return this.#requestCommit(this.#coordinator as CoordinatorCalls)
  }

  /** Stops writing and aborts whatever was sent. The result has the attempt's first failure, which is `error` if there was none before. */
  async abort(error: unknown): Promise<AttemptFailure> {
    this.fail(error)
    await this.#opening?.catch(() => {})
    this.#pipeline?.close(this.failed.reason as TidemarkError)
    const cause = await this.#cause()
    const ended = await this.#coordinator?.abort(this.#participants.toSets(false)).catch(() => undefined)
    return this.#aborted(cause, ended)
  }

  async #requestCommit(coordinator: CoordinatorCalls): Promise<AttemptFailure | undefined> {
    this.#pipeline?.close(FINISHED)
    let error: TidemarkError
    try {
      this.#release(await coordinator.commit(this.#participants.toSets(true)))
      return undefined
    } catch (caught) {
      error = TidemarkError.from(caught)
    }
    // An abort request settles the outcome, and returns the cause of an earlier abort. It is pointless if the retries were exhausted.
    const ended = error.retriable ? error : await coordinator.abort(this.#participants.toSets(false)).catch(TidemarkError.from)
    if (!TidemarkError.is(ended)) return this.#aborted(error, ended)
    if (!coordinator.mayBeCommitted || error.code === 'TRANSACTION_ABORTED') return this.#aborted(error, undefined)
    this.#release(undefined)
    if (ended.code === 'INVALID_TXN_STATE') return undefined
    const detail = `the commit was requested but not confirmed, so the transaction may have committed: ${error.message}`
    return { error: new TidemarkError(error.code, detail, { cause: error, outcome: 'indeterminate' }), isTransient: false }
  }

  #aborted(error: TidemarkError, ended: EndTransactionResponse | undefined): AttemptFailure {
    const isUnknownProducer = error.code === 'INVALID_PRODUCER_ID_MAPPING'
    // The other producers have been idle for even longer, or were lost together with this one.
    if (isUnknownProducer) this.#parts.pool.discardIdle()
    this.#release(ended)
    const isSilence = error.code === 'TRANSACTION_ABORTED' && ended?.abortCause === 'silence'
    return { error: withOutcome(error, 'failed'), isTransient: isUnknownProducer || isSilence }
  }

  /** The first failure. If a participant has rejected the epoch, the coordinator has ended the transaction and knows why. */
  async #cause(): Promise<TidemarkError> {
    const error = this.failed.reason as TidemarkError
    const isFenced = error.code === 'INVALID_PRODUCER_EPOCH' || error.code === 'PRODUCER_FENCED'
    if (!isFenced) return error
    const detail = `the coordinator has aborted the transaction, but did not report the cause: ${error.message}`
    return (await this.#coordinator?.heartbeat()) ?? new TidemarkError('TRANSACTION_ABORTED', detail, { cause: error, outcome: 'failed' })
  }

  /** Returns the producer to the pool. It is reused only if every participant has applied the outcome. */
  #release(ended: EndTransactionResponse | undefined): void {
    const coordinator = this.#coordinator
    if (coordinator === undefined) return
    this.#coordinator = undefined
    coordinator.stopHeartbeats()
    const { producerId } = coordinator.identity
    this.#parts.pool.release(ended?.complete ? { producerId, epoch: ended.nextEpoch, coordinatorId: ended.coordinatorId } : undefined)
  }

  /** Acquires the producer on first use. */
  #open(): Promise<Pipeline> {
    this.failed.throwIfAborted()
    const { client, pool, streams } = this.#parts
    return (this.#opening ??= pool.acquire(this.failed).then((producer) => {
      this.#coordinator = new CoordinatorCalls(client, producer, this.fail)
      this.#pipeline = new Pipeline(client, this.#settings(), this.fail, {
        streams,
        identityOf: ({ topic, partition }) => this.#participants.sequenceOf(topic, partition, producer),
        staging: { producer, staged: (set) => this.#participants.enlist(set) },
        onBacklogFull: (error) => {
          const nowMs = client.runtime.clock.monotonic()
          this.#backlogDeadlineMs ??= nowMs + BACKLOG_WAIT_MS
          if (nowMs >= this.#backlogDeadlineMs) this.fail(error)
        },
        onAcknowledged: ({ queue, topicId }) => {
          const error = this.#participants.acknowledge(queue.topic, queue.partition, topicId)
          if (error !== undefined) this.fail(error)
        },
      })
      return this.#pipeline
    }))
  }

  #write(pipeline: Pipeline, records: TopicRecords): void {
    this.failed.throwIfAborted()
    for (const [topic, encoded] of records) {
      const send = new TransactionSend(encoded.length, this.fail)
      this.#track(send.promise)
      pipeline.submit(topic, encoded, send)
    }
  }

  #track(work: Promise<unknown>): void {
    const settled = work.catch(this.fail).then(() => void this.#pending.delete(settled))
    this.#pending.add(settled)
  }
}

/** Closes a pipeline whose records are all acknowledged, so no caller receives it. */
const FINISHED = new TidemarkError('CLOSED', 'the transaction has ended')
