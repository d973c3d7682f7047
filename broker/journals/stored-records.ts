/**
 * The format of `__runs` and `__job_output`. A key is the kind (1 byte), a number (a big-endian double) and the journal's key in UTF-8. The
 * number is the record's own offset, 0 for a lease, or the producer id of staged entries. The values are messages of `journals.proto`.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { JournalRecord, RunLease, StagedEntries } from '../../protocol/gen/tidemark/v1/journals.ts'
import { encodeMessage } from '../../protocol/journals/encoding.ts'
import type { EncodedRecord } from '../coordinator/shard-log.ts'
import type { StoredRecord } from './journal.ts'

const KINDS = ['record', 'lease', 'staged'] as const
const PREFIX_BYTES = 9

export function encodeStored(stored: StoredRecord): EncodedRecord {
  const key = Buffer.allocUnsafe(PREFIX_BYTES + Buffer.byteLength(stored.key))
  key[0] = KINDS.indexOf(stored.kind)
  key.writeDoubleBE(stored.kind === 'record' ? stored.offset : stored.kind === 'staged' ? stored.producerId : 0, 1)
  key.write(stored.key, PREFIX_BYTES)
  return { key, value: encodeValue(stored) }
}

function encodeValue({ kind, value }: StoredRecord): Buffer | null {
  if (value === null) return null
  if (kind === 'record') return encodeMessage(JournalRecord, value)
  return kind === 'lease' ? encodeMessage(RunLease, value) : encodeMessage(StagedEntries, value)
}

/** Throws `CORRUPT_LOG`. */
export function decodeStored(bytes: Buffer | null, value: Buffer | null): StoredRecord {
  const kind = KINDS[bytes?.[0] ?? -1]
  if (bytes === null || kind === undefined || bytes.length <= PREFIX_BYTES)
    throw new TidemarkError('CORRUPT_LOG', 'a journal has an unknown key')
  const [number, key] = [bytes.readDoubleBE(1), bytes.toString('utf8', PREFIX_BYTES)]
  try {
    if (kind === 'record') return { kind, key, offset: number, value: value && JournalRecord.decode(value) }
    if (kind === 'lease') return { kind, key, value: value && RunLease.decode(value) }
    return { kind, key, producerId: number, value: value && StagedEntries.decode(value) }
  } catch (cause) {
    throw new TidemarkError('CORRUPT_LOG', `a journal has a malformed ${kind}`, { cause })
  }
}
