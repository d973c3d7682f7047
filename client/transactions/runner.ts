/**
 * Runs the transactions of one client, for `Tidemark.transaction`, group consumers and queue workers.
 *
 * A function fills a buffer (`buffer.ts`). `running-transaction.ts` then writes it either as one ordinary batch (`single-batch.ts`), or in
 * an attempt (`attempt.ts`) with a producer from the pool (`producer-pool.ts`).
 */
import { TidemarkError, withOutcome } from '../../protocol/errors.ts'
import { waitAtMost } from '../../protocol/retry.ts'
import { parseDuration, parseSize } from '../../protocol/text/units.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import { ProduceStreams } from '../producer/produce-streams.ts'
import { type ProducerSettings, producerSettings } from '../producer/settings.ts'
import { TransactionBuffer } from './buffer.ts'
import type { Enlistment } from './enlistment.ts'
import { ProducerPool } from './producer-pool.ts'
import { type BufferFilter, RunningTransaction, type TransactionControl, type TransactionParts } from './running-transaction.ts'
import { SingleBatchWriter } from './single-batch.ts'
import type { Transaction, TransactionOptions } from './types.ts'

const KNOWN_OPTIONS: KnownOptions<TransactionOptions> = {
  timeout: true,
  signal: true,
  bufferBytes: true,
  compression: true,
  deliveryTimeout: true,
}

const SETTINGS = producerSettings({})

/** How long `close` waits for running transactions to end, and then for the aborts of the remaining ones. */
const CLOSE_TIMEOUT_MS = 10_000
const CLOSE_ABORT_TIMEOUT_MS = 1000

export interface CommitControl extends TransactionControl {
  /**
   * If set, each attempt first stages the enlistments, and then writes the records of only those buffers for which this returns true. This
   * costs one more round trip.
   */
  readonly afterStaging?: BufferFilter | undefined
}

export class TransactionRunner {
  readonly #parts: TransactionParts
  /** The running transactions, each with a promise for its result. */
  readonly #running = new Map<RunningTransaction, Promise<unknown>>()
  #isClosing = false

  constructor(client: ClusterClient) {
    const streams = new ProduceStreams(client, SETTINGS)
    this.#parts = { client, streams, pool: new ProducerPool(client), singleBatch: new SingleBatchWriter(client, streams) }
    client.closed.addEventListener('abort', () => this.#stop(), { once: true })
  }

  /** Creates a buffer for `commit`. It never uses the network, and fails with `LIMIT_EXCEEDED` beyond `limitBytes`. */
  createBuffer(limitBytes: number = SETTINGS.bufferBytes): TransactionBuffer {
    return new TransactionBuffer(this.#parts.client, limitBytes)
  }

  /**
   * Commits filled buffers and the enlistments in one transaction. Rejects with a `TidemarkError` that has an `outcome`. The buffers are
   * not modified, so they can be committed again after a failure.
   */
  commit(buffers: readonly TransactionBuffer[], enlistments: readonly Enlistment[], control: CommitControl = {}): Promise<void> {
    return this.#start(SETTINGS, control, (transaction) => transaction.commit(buffers, enlistments, control.afterStaging))
  }

  /** See `Tidemark.transaction`. */
  async run<Result>(work: (tx: Transaction) => Result | PromiseLike<Result>, options: TransactionOptions = {}): Promise<Result> {
    const { settings, bufferBytes, control } = parseArguments(work, options)
    return this.#start(settings, control, (transaction) => transaction.run(work, bufferBytes, options.deliveryTimeout !== undefined))
  }

  /** Rejects new transactions, waits for the running ones, and aborts those that take too long. The caller then closes the client. */
  async close(): Promise<void> {
    this.#isClosing = true
    const { timers } = this.#parts.client.runtime
    const ended = Promise.allSettled(this.#running.values())
    await waitAtMost(timers, CLOSE_TIMEOUT_MS, ended)
    this.#stop()
    await waitAtMost(timers, CLOSE_ABORT_TIMEOUT_MS, ended)
  }

  async #start<Result>(
    settings: ProducerSettings,
    control: TransactionControl,
    run: (transaction: RunningTransaction) => Promise<Result>,
  ): Promise<Result> {
    const transaction = new RunningTransaction(this.#parts, settings, control)
    if (this.#isClosing || this.#parts.client.closed.aborted) transaction.cancel(closedError('the client is closed'))
    // Register the transaction before its function runs, because that function may close the client.
    const result = Promise.resolve(transaction).then(run)
    this.#running.set(transaction, result)
    try {
      return await result
    } finally {
      this.#running.delete(transaction)
      transaction.dispose()
    }
  }

  #stop(): void {
    const error = closedError('the client was closed before the transaction committed')
    for (const transaction of this.#running.keys()) transaction.cancel(error)
    this.#parts.singleBatch.close(error)
    this.#parts.streams.close()
  }
}

function parseArguments(
  work: unknown,
  options: TransactionOptions,
): { settings: ProducerSettings; bufferBytes: number; control: TransactionControl } {
  try {
    if (typeof work !== 'function') throw new TidemarkError('USAGE', 'transaction requires a function: transaction(async (tx) => { ... })')
    checkKnown(options, KNOWN_OPTIONS, 'a transaction')
    const { bufferBytes = SETTINGS.bufferBytes, signal, timeout, ...producerOptions } = options
    const timeoutMs = timeout === undefined ? undefined : parseDuration(timeout, 'timeout')
    if (timeoutMs === 0) throw new TidemarkError('USAGE', 'timeout is 0; omit it for a transaction without a timeout')
    const settings = Object.keys(producerOptions).length === 0 ? SETTINGS : producerSettings(producerOptions)
    return { settings, bufferBytes: parseSize(bufferBytes, 'bufferBytes'), control: { signal, timeoutMs } }
  } catch (error) {
    throw withOutcome(TidemarkError.from(error), 'failed')
  }
}

function closedError(detail: string): TidemarkError {
  return new TidemarkError('CLOSED', detail, { outcome: 'failed' })
}
