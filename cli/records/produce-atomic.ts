/** `tidemark produce --atomic`: writes the whole input in one transaction. */
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { OutgoingRecord, Tidemark, TransactionOptions } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { linkAbort } from '../../runtime/abort.ts'
import { note } from '../terminal/output.ts'
import { isJsonStructure, isTruncatedJson } from './json-lines.ts'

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
 * Checks the value of a last line without a line ending, which a failed writer may have left. Throws `USAGE` if it is incomplete JSON. Other
 * input only causes a warning, because complete text can end that way too. A null value is a tombstone.
 */
export function checkUnterminated(name: string, value: Buffer | null, firstValue: Buffer | null): void {
  if (value !== null && isJsonStructure(value)) return
  const isNdjson = firstValue !== null && isJsonStructure(firstValue)
  if (value !== null && (isTruncatedJson(value) || (isNdjson && /^(\s*[[{]|$)/.test(value.toString()))))
    throw new TidemarkError('USAGE', `${name} is truncated: its last line is incomplete JSON and has no line ending`)
  note(`warning: ${name} may be truncated: its last line has no line ending, and is sent unchanged`)
}

/**
 * Ctrl-C also terminates the program that writes to standard input, and the end of the input can be reported before the signal. Waiting for
 * one full turn of the event loop prevents a commit of the truncated input.
 */
async function pendingSignalsHandled(): Promise<void> {
  await nextTurn()
  await nextTurn()
}
