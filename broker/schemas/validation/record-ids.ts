/** Reads the schema ids of keys or values. A header takes precedence over the prefix even if it is malformed, as deserializers may fail on it. */
import { type Cursor, readVarint } from '../../../protocol/records/varint.ts'
import { FRAME_PREFIX_BYTES, frameOf, SCHEMA_ID_HEADERS, type SchemaId } from '../../../schemas/framing.ts'
import type { RecordFields } from '../../records/schema-check.ts'

export type Part = 'key' | 'value'

/** Called for each key or value that is not null. Returns false to stop. */
export type IdVisitor = (index: number, id: SchemaId | undefined) => boolean

const EMPTY: Buffer = Buffer.alloc(0)
const HEADER_NAMES = { key: Buffer.from(SCHEMA_ID_HEADERS.key), value: Buffer.from(SCHEMA_ID_HEADERS.value) }

export function visitRecords(records: readonly RecordFields[], part: Part, visit: IdVisitor): void {
  for (const [index, { [part]: bytes, headers }] of records.entries()) {
    const header = headers.findLast(([name]) => name === SCHEMA_ID_HEADERS[part])?.[1]
    if (bytes !== null && !visit(index, frameOf(header ? EMPTY : bytes, header)?.id)) return
  }
}

/** Like `visitRecords`, for the records of a well-formed batch. It allocates only where the id differs from that of the previous record. */
export function visitEncoded(buffer: Buffer, part: Part, visit: IdVisitor): void {
  const cursor: Cursor = { buffer, position: 0, end: buffer.length }
  const name = HEADER_NAMES[part]
  let previous = EMPTY
  let id: SchemaId | undefined
  for (let index = 0; cursor.position < cursor.end; index++) {
    // The length, the attributes, the timestamp and the offset.
    readVarint(cursor)
    cursor.position++
    readVarint(cursor)
    readVarint(cursor)
    if (part === 'value') skipField(cursor)
    const fieldBytes = skipField(cursor)
    const fieldStart = cursor.position - fieldBytes
    if (part === 'key') skipField(cursor)
    let headerBytes = -1
    let headerStart = 0
    for (let remaining = readVarint(cursor); remaining > 0; remaining--) {
      const isIdHeader = skipField(cursor) === name.length && hasAt(buffer, cursor.position - name.length, name)
      const bytes = skipField(cursor)
      if (!isIdHeader) continue
      headerBytes = bytes
      headerStart = cursor.position - bytes
    }
    if (fieldBytes < 0) continue
    const start = headerBytes < 0 ? fieldStart : headerStart
    const length = headerBytes < 0 ? Math.min(fieldBytes, FRAME_PREFIX_BYTES) : headerBytes
    if (length !== previous.length || !hasAt(buffer, start, previous)) {
      previous = buffer.subarray(start, start + length)
      id = frameOf(EMPTY, previous)?.id
    }
    if (!visit(index, id)) return
  }
}

/** Returns the field's length, or -1 for null. */
function skipField(cursor: Cursor): number {
  const length = readVarint(cursor)
  if (length > 0) cursor.position += length
  return length
}

/** For so few bytes, a loop is faster than `Buffer.compare`. */
function hasAt(buffer: Buffer, start: number, expected: Buffer): boolean {
  for (let at = 0, { length } = expected; at < length; at++) if (buffer[start + at] !== expected[at]) return false
  return true
}
