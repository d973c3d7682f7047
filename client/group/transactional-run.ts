/** Implements `run` for effectively-once delivery without an offset store: each handler gets a `tx`, which commits with its offset. */
import type { ClusterClient } from '../cluster-client.ts'
import { isSchemaMissing } from '../serialization.ts'
import type { TransactionBuffer } from '../transactions/buffer.ts'
import { transactionRunner } from '../transactions/lazy-runner.ts'
import type { Message } from '../types.ts'
import type { DeadLetters } from './dead-letters.ts'
import { type Processor, runHandler } from './run.ts'
import type { GroupSession } from './session.ts'
import { TransactionalCommits } from './transactional-commits.ts'
import type { RunOptions, TransactionalHandler } from './types.ts'

export interface TransactionalRun<K, V> {
  readonly client: ClusterClient
  readonly session: GroupSession<K, V>
  readonly handler: TransactionalHandler<K, V>
  readonly options: RunOptions
  /** Set if the records of failed handlers are dead-lettered. */
  readonly deadLetters: DeadLetters | undefined
  /** True if `onDecodeError` throws the decoding error, so that the record is dead-lettered too. */
  readonly deadLettersUndecodable: boolean
}

/** Joins the group and runs the handler until the session closes. */
export async function runTransactional<K, V>(run: TransactionalRun<K, V>): Promise<void> {
  const { client, session, handler, options, deadLetters, deadLettersUndecodable } = run
  const runner = await transactionRunner(client)
  const deadLetter =
    deadLetters &&
    (async (error: unknown, message: Message<unknown, unknown>): Promise<TransactionBuffer> => {
      const { topic, record } = await deadLetters.copyOf(error, message)
      const buffer = runner.createBuffer()
      await buffer.fill((tx) => client.tracing.suppressed(() => tx.send(topic, record)))
      return buffer
    })
  const commits = session.commitInTransactions((parts) => new TransactionalCommits({ ...parts, runner, deadLetter }))
  const process: Processor<K, V>['process'] = async (work, message, handleUndecodable) => {
    const { signal } = work.assigned
    const buffer = runner.createBuffer()
    try {
      const handle = (): Promise<void> => buffer.fill((tx) => handler(session.messageOf(work, message), { signal, tx }))
      if (handleUndecodable === undefined) await client.tracing.process(message, session.calls.group, handle, signal)
      else await handleUndecodable()
    } catch (error) {
      if (deadLetter === undefined || session.isInterrupted(error, signal) || isSchemaMissing(error)) throw error
      if (handleUndecodable !== undefined && !deadLettersUndecodable) throw error
      return commits.add({ work, offset: message.offset, buffer: await deadLetter(error, message) })
    }
    commits.add({ work, offset: message.offset, buffer, input: deadLetter && message })
  }
  await session.start('handled')
  await runHandler(session, { process, backpressure: commits }, options, 'effectively-once')
  // A transaction can also fail while the session is closing.
  if (commits.failure !== undefined) throw commits.failure
}
