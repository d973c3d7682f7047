/**
 * Recognizes JSON in line input. Blank lines in NDJSON are skipped, because consumers would fail to parse them. In other input, a blank
 * line is a record.
 */
import { TidemarkError } from '../../protocol/errors.ts'

/** Input that starts with more blank lines than this is treated as plain text. */
const LEADING_BLANKS_MAX = 1000

const ENVELOPE = /^\{"topic":"[^"]+","partition":\d+,"offset":/

/** True if the line is empty, or has only spaces, tabs and carriage returns. */
export function isBlank(line: Buffer): boolean {
  return line.every((byte) => byte === 0x20 || byte === 0x09 || byte === 0x0d)
}

/** Drops blank lines if the first non-blank line is a JSON object or array, and reports the count to `onSkipped`. */
export async function* withoutBlankJsonLines(
  input: AsyncIterable<Buffer[]>,
  onSkipped: (count: number) => void,
): AsyncGenerator<Buffer[], void, undefined> {
  let isJson: boolean | undefined
  let leading: Buffer[] = []
  for await (const chunk of input) {
    let lines = chunk
    if (isJson === undefined) {
      leading = leading.concat(chunk)
      const first = leading.findIndex((line) => !isBlank(line))
      if (first < 0 && leading.length <= LEADING_BLANKS_MAX) continue
      isJson = first >= 0 && first <= LEADING_BLANKS_MAX && isJsonStructure(leading[first] as Buffer)
      lines = leading
    }
    const kept = isJson ? lines.filter((line) => !isBlank(line)) : lines
    if (kept.length < lines.length) onSkipped(lines.length - kept.length)
    yield kept
  }
  if (isJson === undefined) yield leading
}

/**
 * Throws `USAGE` for JSON that is not one value per line, before yielding any of it. A first line that is incomplete JSON is held back until
 * the next one arrives. `hasEnvelopes` means that the output of `consume --json` is expected.
 */
export async function* checkJsonLines(
  input: AsyncIterable<Buffer[]>,
  name: string,
  hasEnvelopes: boolean,
): AsyncGenerator<Buffer[], void, undefined> {
  const refusal = (looks: string, remedy: string) =>
    new TidemarkError('USAGE', `${name} looks like ${looks}; ${remedy}, and --encoding bytes sends the lines as they are`)
  let held: Buffer[] | undefined = []
  for await (const chunk of input) {
    if (held === undefined) {
      yield chunk
      continue
    }
    const lines: Buffer[] = held.concat(chunk)
    const [first, second] = lines.values().filter((line) => !isBlank(line))
    if (!hasEnvelopes && ENVELOPE.test(first?.toString('latin1', 0, 400) ?? ''))
      throw refusal('the output of consume --json', '--json writes the original records')
    const isIncomplete = first !== undefined && isTruncatedJson(first)
    if (isIncomplete && second !== undefined)
      throw refusal('indented JSON', '--array sends the elements of an array, a file argument is sent as one record')
    held = (first === undefined || isIncomplete) && lines.length <= LEADING_BLANKS_MAX ? lines : undefined
    if (held === undefined) yield lines
  }
  if (held !== undefined) yield held
}

export function isJsonStructure(line: Buffer): boolean {
  try {
    const json: unknown = JSON.parse(line.toString())
    return typeof json === 'object' && json !== null
  } catch {
    return false
  }
}

/** Whether the bytes are the beginning of a JSON object or array. Text such as `[info] started` has a syntax error before its end. */
export function isTruncatedJson(bytes: Buffer): boolean {
  const text = bytes.toString()
  try {
    if (/^\s*[[{]/.test(text)) JSON.parse(text)
    return false
  } catch (error) {
    return new RegExp(`^Unexpected end| at position ${text.length}\\b`).test((error as Error).message)
  }
}
