/** `produce --json`: each line is a whole record, as `consume --json` prints it. */
import { isUtf8 } from 'node:buffer'
import type { OutgoingRecord } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { parseRecord, type RecordContent } from '../../protocol/json/record-input.ts'

export type InputRecord = Omit<OutgoingRecord<Buffer, Buffer>, 'headers'> & RecordContent

export function parseJsonRecord(line: Buffer, number: number): InputRecord {
  try {
    if (!isUtf8(line)) throw new Error('it is not UTF-8; pass --encoding')
    const source = line.toString()
    const json = JSON.parse(source) as { readonly timestamp?: unknown }
    const { timestampMs, partition, due, ...content } = parseRecord({ json, source }, Date.now())
    return {
      ...content,
      ...((json.timestamp ?? null) !== null && { timestamp: timestampMs }),
      ...(partition !== undefined && { partition }),
      ...(due !== undefined && (due.delayMs === undefined ? { deliverAt: due.atMs } : { delay: due.delayMs })),
    }
  } catch (cause) {
    throw new TidemarkError('USAGE', `record ${number} is invalid: ${(cause as Error).message}`, { cause })
  }
}
