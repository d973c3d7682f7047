/** Prints the entries of a table. As in `consume`, a key or value that is not UTF-8 appears as `keyBase64` or `valueBase64`. */
import { isUtf8 } from 'node:buffer'
import { printable } from '../../protocol/text/printable.ts'
import { jsonText, type OutputFormat, printOne, printRows, type Row, write } from '../terminal/output.ts'

/** A long list is printed in pages, so that it never has to be in memory as text. */
const PAGE_ROWS = 1000
const PAGE_BYTES = 4 * 1024 * 1024
/** In a list of several pages, longer keys are not aligned. */
const KEY_COLUMN_WIDTH_MAX = 60

interface Entries {
  keys(): Iterable<Buffer>
  get(key: Buffer): Buffer | undefined
}

/** Returns the fields that replace a framed key and value. */
type Decode = (key: Buffer, value: Buffer) => Promise<Row>

/** In the default format, prints only the value: unchanged, except that text ends with a newline unless `isRaw` is set. */
export async function printEntry(key: Buffer, stored: Buffer, format: OutputFormat, isRaw: boolean, decoded: Row = {}): Promise<void> {
  if (format !== 'table') return printOne({ ...rowOf(key, stored, format), ...decoded }, format)
  const value = typeof decoded.value === 'string' ? Buffer.from(decoded.value) : stored
  const { isTTY } = process.stdout
  await write(isTTY ? printable(textOf(value), '\n\t') : value)
  if (!isRaw && (isTTY || isUtf8(value)) && value.at(-1) !== 0x0a) await write('\n')
}

/** Prints all entries in the byte order of their keys. */
export async function printEntries(table: Entries, format: OutputFormat, decode?: Decode): Promise<void> {
  const ids = Array.from(table.keys(), (key) => key.toString('latin1')).sort()
  const keyWidth = Math.min(
    KEY_COLUMN_WIDTH_MAX,
    ids.reduce((width, { length }) => Math.max(width, length), 'key'.length),
  )
  let isFirst = true
  for await (const rows of pagesOf(table, ids, format, decode)) {
    if (rows.length === ids.length) return printRows(rows, format)
    if (format === 'json') await write(`${isFirst ? '[' : ','}${jsonText(rows, 2).slice(1, -2)}`)
    else if (format === 'table') await write([...(isFirst ? [{ key: 'key', value: 'value' }] : []), ...rows].map(lineOf(keyWidth)).join(''))
    else await printRows(rows, format)
    isFirst = false
  }
  if (format === 'json') await write('\n]\n')
}

/** Yields at least one page. Only the page of an empty table is empty. */
async function* pagesOf(table: Entries, ids: readonly string[], format: OutputFormat, decode?: Decode): AsyncGenerator<Row[]> {
  let rows: Row[] = []
  let bytes = 0
  for (const id of ids) {
    if (rows.length === PAGE_ROWS || bytes > PAGE_BYTES) {
      yield rows
      rows = []
      bytes = 0
    }
    const key = Buffer.from(id, 'latin1')
    const value = table.get(key) as Buffer
    rows.push({ ...rowOf(key, value, format), ...(decode && (await decode(key, value))) })
    bytes += key.length + value.length
  }
  yield rows
}

function lineOf(keyWidth: number): (row: Row) => string {
  return ({ key, value }) => `${printable(String(key)).padEnd(keyWidth)}  ${printable(String(value))}\n`
}

function rowOf(key: Buffer, value: Buffer, format: OutputFormat): Row {
  if (format === 'table') return { key: textOf(key), value: textOf(value) }
  return { ...fieldOf('key', key), ...fieldOf('value', value) }
}

function fieldOf(name: string, bytes: Buffer): Row {
  return isUtf8(bytes) ? { [name]: bytes.toString() } : { [`${name}Base64`]: bytes.toString('base64') }
}

function textOf(bytes: Buffer): string {
  return isUtf8(bytes) ? bytes.toString() : `base64:${bytes.toString('base64')}`
}
