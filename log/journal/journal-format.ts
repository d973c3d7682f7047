/**
 * The on-disk format of the journal. A file is named `<sequence>-<salt>.journal` and holds consecutive records:
 *
 * ```
 * 8 bytes   the file's salt
 * uint32    CRC-32C of the next four fields and of the first 21 bytes of each batch, which include the batch's own checksum
 * uint32    data length
 * uint48    position of the data in the target file
 * uint16    target length
 * target    `<partition directory>/<segment file>/<log id>`, or only the directory in a barrier
 * data      record batches, as they are stored in the segment; empty in a barrier
 * ```
 *
 * A record applies only to the log with its log id (`../directory/partition-directory.ts`). Versions up to 0.3.0 write no log id, and ignore it when they
 * replay. A barrier cancels the earlier records of its directory.
 *
 * A record without a target is a sync mark: the journal file was durable up to its position. Invalid bytes below a mark are corruption,
 * and those after the last mark can be a torn write.
 *
 * A file that continues another starts with a link: a record with the target `/`, whose position is the end of the previous file's records.
 * It reveals a lost end of that file. Versions that do not know links skip them, like the records of a deleted log.
 *
 * The salt is random, so record values cannot imitate a journal record. A reader can therefore skip damage by searching for the salt.
 * A reused file gets a new salt, which invalidates its old content.
 */
import { AT, BATCH_HEADER_BYTES, isChecksumValid, readBatchSize } from '../../protocol/records/batch-header.ts'
import { totalBytes } from '../../protocol/bytes/buffers.ts'
import { crc32c } from '../../protocol/records/crc32c.ts'

export const JOURNAL_DIRECTORY = 'journal'
/** A retired file that is kept for reuse. Its content is meaningless. */
export const SPARE_FILE = 'spare'
/**
 * The name of the last file between its retirement and the update of the identity file. It distinguishes a journal that has ended from one
 * whose files are missing. Its content is meaningless.
 */
export const ENDED_FILE = 'ended'
export const SALT_BYTES = 8

const LINK_TARGET = '/'

const CRC_AT = SALT_BYTES
const DATA_LENGTH_AT = CRC_AT + 4
const POSITION_AT = DATA_LENGTH_AT + 4
const POSITION_BYTES = 6
const TARGET_LENGTH_AT = POSITION_AT + POSITION_BYTES
const TARGET_AT = TARGET_LENGTH_AT + 2

export interface JournalRecord {
  readonly target: string
  readonly position: number
  /** One batch per buffer. */
  readonly data: readonly Buffer[]
}

export function journalFileName(sequence: number, salt: Buffer): string {
  return `${String(sequence).padStart(20, '0')}-${salt.toString('hex')}.journal`
}

/** Returns the salt in the name of a journal file, or undefined for other names. */
export function saltOfName(name: string): Buffer | undefined {
  const hex = /^\d{20}-([\da-f]{16})\.journal$/.exec(name)?.[1]
  return hex === undefined ? undefined : Buffer.from(hex, 'hex')
}

/** Returns the bytes that precede the record's data. */
export function encodeHeader(salt: Buffer, { target, position, data }: JournalRecord): Buffer {
  // A target has only ASCII characters.
  const header = Buffer.allocUnsafe(TARGET_AT + target.length)
  header.set(salt)
  header.writeUInt32BE(totalBytes(data), DATA_LENGTH_AT)
  header.writeUIntBE(position, POSITION_AT, POSITION_BYTES)
  header.writeUInt16BE(target.length, TARGET_LENGTH_AT)
  header.write(target, TARGET_AT, 'latin1')
  header.writeUInt32BE(checksumOf(header, data), CRC_AT)
  return header
}

export function encodeSyncMark(salt: Buffer, syncedBytes: number): Buffer {
  return encodeHeader(salt, { target: '', position: syncedBytes, data: [] })
}

export function encodeLink(salt: Buffer, previousBytes: number): Buffer {
  return encodeHeader(salt, { target: LINK_TARGET, position: previousBytes, data: [] })
}

/** A batch's own checksum covers everything from its attributes on, so that part is not checksummed again. */
function checksumOf(header: Buffer, batches: readonly Buffer[]): number {
  let crc = crc32c(header, DATA_LENGTH_AT)
  for (const batch of batches) crc = crc32c(batch, 0, AT.attributes, crc)
  return crc
}

/** Splits a range into batches. Returns undefined unless they are all complete and intact. */
function batchesIn(content: Buffer, from: number, end: number): Buffer[] | undefined {
  const batches: Buffer[] = []
  for (let at = from; at < end;) {
    const size = end - at < BATCH_HEADER_BYTES ? 0 : readBatchSize(content, at)
    if (size < BATCH_HEADER_BYTES || size > end - at || !isChecksumValid(content, at)) return undefined
    batches.push(content.subarray(at, at + size))
    at += size
  }
  return batches
}

/** Torn or corrupt bytes between intact records. */
export interface Gap {
  /** The index of the record that follows. */
  readonly index: number
  readonly position: number
  readonly sizeBytes: number
  /** Whether the lengths in the first header cover exactly the gap. */
  readonly isSingleRecord: boolean
}

export interface DecodedJournal {
  /** The intact records, without sync marks and the link. */
  readonly records: JournalRecord[]
  readonly gaps: readonly Gap[]
  /** The end of the last intact record. */
  readonly endBytes: number
  /** The position of the last sync mark. If it is not 0, the previous file was completely durable too. */
  readonly syncedBytes: number
  /** The `endBytes` of the previous file with records, according to the link. */
  readonly previousBytes: number | undefined
}

export function decodeRecords(content: Buffer, salt: Buffer): DecodedJournal {
  const records: JournalRecord[] = []
  const gaps: Gap[] = []
  let expectedAt = 0
  let syncedBytes = 0
  let previousBytes: number | undefined
  for (let at = content.indexOf(salt); at >= 0 && at + TARGET_AT <= content.length;) {
    const dataAt = at + TARGET_AT + content.readUInt16BE(at + TARGET_LENGTH_AT)
    const end = recordEnd(content, at)
    const data = end <= content.length ? batchesIn(content, dataAt, end) : undefined
    const isIntact = data !== undefined && checksumOf(content.subarray(at, dataAt), data) === content.readUInt32BE(at + CRC_AT)
    if (isIntact) {
      const target = content.toString('latin1', at + TARGET_AT, dataAt)
      const position = content.readUIntBE(at + POSITION_AT, POSITION_BYTES)
      if (at > expectedAt) {
        const isSingleRecord = recordEnd(content, expectedAt) === at
        gaps.push({ index: records.length, position: expectedAt, sizeBytes: at - expectedAt, isSingleRecord })
      }
      if (target === '') syncedBytes = position
      else if (target === LINK_TARGET) previousBytes = position
      else records.push({ target, position, data })
      expectedAt = end
    }
    at = content.indexOf(salt, isIntact ? end : at + 1)
  }
  return { records, gaps, endBytes: expectedAt, syncedBytes, previousBytes }
}

/** The end of the record at `at`, according to its header. */
function recordEnd(content: Buffer, at: number): number {
  return at + TARGET_AT + content.readUInt16BE(at + TARGET_LENGTH_AT) + content.readUInt32BE(at + DATA_LENGTH_AT)
}
