/** `tidemark produce --atomic`: writes the whole input in one transaction. */
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { OutgoingRecord, Tidemark, TransactionOptions } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { linkAbort } from '../../runtime/abort.ts'
import { note } from '../terminal/output.ts'

/** Yields the input as lists of records, and stops reading when `signal` aborts. */
type RecordSource = (signal: AbortSignal) => AsyncIterable<readonly OutgoingRecord<Buffer, Buffer>[]>

/** Returns the number of committed records. An error states whether records may have been committed. */
export async function produceAtomically(tm: Tidemark, topic: string, read: RecordSource, options: TransactionOptions): Promise<number> {
  const input = linkAbort(options.signal)
  try {
    // Report a missing topic before reading the input.
    await tm.producer().ready({ topic, signal: input.signal })
    return await tm.transaction(async (tx) => {
      let count = 0
      for await (const records of read(input.signal)) {
        await tx.send(topic, records)
        count += records.length
      }
      await pendingSignalsHandled()
      return count
    }, options)
  } catch (caught) {
    const { code, message, outcome } = TidemarkError.from(caught)
    // The message of an indeterminate error already says that the transaction may have committed.
    const isUnknown = outcome === 'indeterminate'
    if (code === 'CANCELLED') note(`interrupted; ${isUnknown ? 'either all records or none' : 'no records'} were committed`)
    throw isUnknown ? caught : new TidemarkError(code, `${message}; no records were committed`, { cause: caught, outcome })
  } finally {
    // The transaction can fail while the input is idle, and an open input would keep the process alive.
    input.abort()
    input.release()
  }
}

/**
 * Ctrl-C also terminates the program that writes to standard input, and the end of the input can be reported before the signal. Waiting for
 * one full turn of the event loop prevents a commit of the truncated input.
 */
async function pendingSignalsHandled(): Promise<void> {
  await nextTurn()
  await nextTurn()
}
