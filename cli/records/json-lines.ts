/**
 * Skips blank lines in NDJSON input. They are not valid JSON, so consumers would fail to parse them. In other input, a blank line is a
 * record.
 */

/** Input that starts with more blank lines than this is treated as plain text. */
const LEADING_BLANKS_MAX = 1000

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
