/**
 * Prints command results as a table (with borders on a terminal), JSON, JSON lines or YAML.
 *
 * Control characters in untrusted text are escaped to prevent terminal escape injection.
 */
import { printable } from '../../protocol/text/printable.ts'

export type OutputFormat = 'table' | 'json' | 'jsonl' | 'yaml'

export const OUTPUT_FORMATS: readonly OutputFormat[] = ['table', 'json', 'jsonl', 'yaml']

/** One row of command output. Field names are camelCase, and table headers show them as separate words. */
export type Row = Readonly<Record<string, unknown>>

/** Prints rows in the given format. The columns are the union of the rows' fields. */
export async function printRows(rows: readonly Row[], format: OutputFormat): Promise<void> {
  if (format === 'table') await write(process.stdout.isTTY ? await prettyTable(rows) : plainTable(rows))
  else if (format === 'jsonl') await write(rows.map((row) => `${jsonText(row)}\n`).join(''))
  else await write(await documentOf(rows, format))
}

/** Prints a single object. In table format, each field is a row. */
export async function printOne(one: Row, format: OutputFormat): Promise<void> {
  if (format === 'table') await write(aligned(Object.entries(one).map(([name, value]) => [words(name), cell(value)])))
  else if (format === 'jsonl') await printRows([one], format)
  else await write(await documentOf(one, format))
}

/** A write to standard output failed, for example with `EPIPE` (closed pipe) or `ENOSPC` (full disk). */
export class OutputError extends Error {
  readonly code: string | undefined

  constructor(cause: NodeJS.ErrnoException) {
    super(`standard output cannot be written: ${cause.message.replace(/^[A-Z]+: (.*), write$/, '$1')}`, { cause })
    this.code = cause.code
  }
}

/** Writes to standard output. Rejects with an `OutputError` if the write fails. */
export async function write(text: string | Buffer): Promise<void> {
  if (text.length === 0) return
  await new Promise<void>((resolve, reject) => {
    process.stdout.write(text, (error) => {
      if (error) reject(new OutputError(error))
      else resolve()
    })
  })
}

/** Prints a status message on standard error, so that standard output contains only data. */
export function note(text: string): void {
  process.stderr.write(`${printable(text)}\n`)
}

/** Like `JSON.stringify`, but also escapes the control characters that `JSON.stringify` leaves unescaped. */
export function jsonText(value: unknown, indent?: number): string {
  return printable(JSON.stringify(value, jsonValue, indent), '\n')
}

function jsonValue(_key: string, value: unknown): unknown {
  return typeof value === 'bigint' ? JSON.rawJSON(String(value)) : value
}

async function documentOf(value: unknown, format: 'json' | 'yaml'): Promise<string> {
  if (format === 'json') return `${jsonText(value, 2)}\n`
  const [{ toYaml }, { parseJson }] = await Promise.all([import('./yaml-text.ts'), import('../../client/plain-json.ts')])
  return toYaml(parseJson(JSON.stringify(value, jsonValue)), (text) => printable(text, '\n'))
}

/** A table with borders, unless the terminal is too narrow for them. */
async function prettyTable(rows: readonly Row[]): Promise<string> {
  if (rows.length === 0) return 'none\n'
  const [head = [], ...lines] = cellsOf(rows)
  const width = widthsOf([head, ...lines]).reduce((sum, most) => sum + most + 3, 1)
  if (width > process.stdout.columns) return plainTable(rows)
  const { default: Table } = await import('cli-table3')
  const table = new Table({ head: [...head], style: { head: ['cyan'], compact: true } })
  for (const line of lines) table.push([...line])
  return `${table.toString()}\n`
}

/** Space-aligned columns with a header row. */
export function plainTable(rows: readonly Row[]): string {
  return rows.length === 0 ? '' : aligned(cellsOf(rows))
}

function aligned(lines: readonly (readonly string[])[]): string {
  const widths = widthsOf(lines)
  return lines
    .map(
      (line) =>
        `${line
          .map((text, at) => text.padEnd(widths[at] ?? 0))
          .join('  ')
          .trimEnd()}\n`,
    )
    .join('')
}

/** Returns the header row followed by the data rows. */
function cellsOf(rows: readonly Row[]): readonly (readonly string[])[] {
  const columns = [...new Set(rows.flatMap((row) => Object.keys(row)))]
  return [columns.map(words), ...rows.map((row) => columns.map((column) => cell(row[column])))]
}

function widthsOf(lines: readonly (readonly string[])[]): readonly number[] {
  return (lines[0] ?? []).map((_, at) => lines.reduce((most, line) => Math.max(most, (line[at] ?? '').length), 0))
}

/** Turns `highWatermark` into `high watermark`. */
function words(name: string): string {
  return name.replaceAll(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`)
}

function cell(value: unknown): string {
  if (value === undefined || value === null) return '-'
  if (typeof value === 'boolean') return value ? 'yes' : 'no'
  return typeof value === 'string' ? printable(value) : jsonText(value)
}
