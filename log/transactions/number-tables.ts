/**
 * Tables of integers, from which the transaction state files are built.
 *
 * ```
 * table = int32 row count, rows
 * row   = a fixed number of int64
 * ```
 */
import { readRoundedInt64, writeInt64 } from '../../protocol/records/batch-header.ts'

const COUNT_BYTES = 4
const FIELD_BYTES = 8

/** Encodes the given fields of each row. */
export function encodeTable<Field extends string>(fields: readonly Field[], rows: readonly Readonly<Record<Field, number>>[]): Buffer {
  const out = Buffer.alloc(COUNT_BYTES + rows.length * fields.length * FIELD_BYTES)
  let at = out.writeInt32BE(rows.length)
  for (const row of rows) {
    for (const field of fields) {
      writeInt64(out, Math.floor(row[field]), at)
      at += FIELD_BYTES
    }
  }
  return out
}

/** Decodes consecutive tables. After a malformed one, all further tables are empty and `isComplete` is false. */
export class TableReader {
  readonly #content: Buffer
  #at = 0
  #isMalformed = false

  constructor(content: Buffer) {
    this.#content = content
  }

  /** Whether all tables were valid and no bytes are left. */
  get isComplete(): boolean {
    return !this.#isMalformed && this.#at === this.#content.length
  }

  read<Field extends string>(fields: readonly Field[]): Record<Field, number>[] {
    const leftBytes = this.#content.length - this.#at - COUNT_BYTES
    const count = leftBytes < 0 ? -1 : this.#content.readInt32BE(this.#at)
    this.#isMalformed ||= count < 0 || count * fields.length * FIELD_BYTES > leftBytes
    if (this.#isMalformed) return []
    this.#at += COUNT_BYTES
    return Array.from({ length: count }, () => this.#readRow(fields))
  }

  #readRow<Field extends string>(fields: readonly Field[]): Record<Field, number> {
    const row = {} as Record<Field, number>
    for (const field of fields) {
      row[field] = readRoundedInt64(this.#content, this.#at)
      this.#at += FIELD_BYTES
      this.#isMalformed ||= !Number.isSafeInteger(row[field])
    }
    return row
  }
}
