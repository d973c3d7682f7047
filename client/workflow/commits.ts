/** Commits the records, jobs and child runs of a run's steps in one transaction with their entries. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { JournalEntry } from '../../protocol/gen/tidemark/v1/journals.ts'
import type { Entry } from '../../protocol/journals/entries.ts'
import { backoffMs, sleep } from '../../protocol/retry.ts'
import type { TransactionBuffer } from '../transactions/buffer.ts'
import type { Enlistment } from '../transactions/enlistment.ts'
import { transactionRunner } from '../transactions/lazy-runner.ts'
import { isTransientFailure } from '../transactions/transient-errors.ts'
import type { AttemptParts, Attempts } from './attempts.ts'
import type { HeldRun } from './held-run.ts'
import type { Operation } from './operation.ts'

/** The maximum number of steps in one transaction. */
export const COMMITTED_STEPS_MAX = 500

/** Errors in the arguments of a step. Another attempt cannot succeed. */
const FAULTS = ['USAGE', 'SERIALIZATION_FAILED', 'RESULT_TOO_LARGE', 'INVALID_CONFIG']

interface Filled {
  readonly operation: Operation
  readonly buffer: TransactionBuffer
  readonly entry: JournalEntry
}

export class Commits {
  readonly #parts: AttemptParts
  readonly #attempts: Attempts
  #failureCount = 0

  constructor(parts: AttemptParts, attempts: Attempts) {
    this.#parts = parts
    this.#attempts = attempts
  }

  /** Nothing else of the run may be appended meanwhile. A step that has not ended or opened its wait afterwards is queued again. */
  async commit(held: HeldRun, operations: readonly Operation[]): Promise<void> {
    const { calls, steps } = this.#parts
    const { random, timers } = calls.client.runtime
    const countBefore = this.#failureCount
    const filled = (await Promise.all(operations.map((operation) => this.#fill(operation)))).filter((one) => one !== undefined)
    if (filled.length > 0) await this.#send(held, filled)
    for (const operation of operations) steps.review(operation)
    if (this.#failureCount === countBefore) this.#failureCount = 0
    else await sleep(backoffMs(this.#failureCount, random), timers, held.signal)
  }

  async #fill(operation: Operation): Promise<Filled | undefined> {
    const { calls, steps } = this.#parts
    const buffer = (await transactionRunner(calls.client)).createBuffer()
    const fill = () => buffer.fill((tx) => operation.plan.commit?.(tx))
    try {
      const wait = await (this.#attempts.span(operation)?.complete(fill) ?? fill())
      return { operation, buffer, entry: wait === undefined ? steps.endEntry(operation) : operation.waitEntry(wait) }
    } catch (caught) {
      const { code, message } = TidemarkError.from(caught)
      const subject = `step ${operation.name} of ${steps.runName}`
      if (FAULTS.includes(code))
        steps.stop({ step: operation.name, error: new TidemarkError(code, `${subject}: ${message}`, { cause: caught }) })
      else this.#failed(operation, TidemarkError.from(caught))
      return undefined
    }
  }

  async #send(held: HeldRun, filled: readonly Filled[]): Promise<void> {
    const { calls, steps, runId } = this.#parts
    const entries = filled.map(({ entry }) => entry)
    const sequence = held.sequence + 1
    const checkpoint: Enlistment = {
      participant: { group: calls.topic, topic: calls.topic, topicId: '', partitions: [], delayedBatches: [], runs: [runId] },
      stage: async ({ producerId, epoch }, signal) => {
        await held.append({ entries, transaction: { producerId, epoch } }, signal)
      },
    }
    const runner = await transactionRunner(calls.client)
    const buffers = filled.map(({ buffer }) => buffer)
    const error = await runner.commit(buffers, [checkpoint], { signal: held.signal }).then(() => undefined, TidemarkError.from)
    // The coordinator responds once it knows the outcome of the transaction.
    if (error === undefined || (await held.append({})).sequence === sequence) {
      held.sequence = sequence
      for (const { entry } of entries) steps.replay.fold(entry as Entry)
    } else if (filled.length === 1 || isTransient(error)) for (const { operation } of filled) this.#failed(operation, error)
    else for (const half of [filled.slice(0, filled.length >> 1), filled.slice(filled.length >> 1)]) await this.#send(held, half)
  }

  /** An outage uses no attempt. */
  #failed(operation: Operation, error: TidemarkError): void {
    if (!isTransient(error)) return this.#attempts.recordFailure(operation, error, 0, true)
    this.#failureCount++
    this.#parts.report(error, operation.name)
  }
}

function isTransient(error: TidemarkError): boolean {
  return error.outcome === 'indeterminate' || error.code === 'CLOSED' || isTransientFailure(error)
}
