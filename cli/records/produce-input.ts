/** Reads the input of `produce`: lines, whole files, or the elements of a JSON array. */
import { isUtf8 } from 'node:buffer'
import { createReadStream } from 'node:fs'
import { TidemarkError } from '../../protocol/errors.ts'
import { compactJson, elementSources } from '../../protocol/json/json-source.ts'
import { plural } from '../terminal/arguments.ts'
import { note } from '../terminal/output.ts'
import { checkJsonLines, isTruncatedJson, withoutBlankJsonLines } from './json-lines.ts'
import { hasReturn, RECORD_BYTES_MAX, splitLines } from './lines.ts'
import { checkUnterminated } from './produce-atomic.ts'
import { BYTES, checkUtf8, decodeFile, decodeLines } from './text-input.ts'

export interface InputFlags {
  readonly keySeparator?: string
  readonly file?: string
  readonly encoding?: string
  readonly tombstone?: boolean
  readonly json?: boolean
  readonly array?: boolean
  readonly atomic?: boolean
  readonly quiet?: boolean
}

/** Yields the text of each record. */
export function readTexts(files: readonly string[], flags: InputFlags, signal: AbortSignal): AsyncIterable<Buffer[]> {
  return files.length > 0 ? wholeFiles(files, flags, signal) : (flags.array ? arrayElements : linesOf)(flags, signal)
}

/** Yields the input lines, and refuses or warns about ambiguous input. */
async function* linesOf(flags: InputFlags, signal: AbortSignal): AsyncGenerator<Buffer[], void, undefined> {
  const { file, encoding, keySeparator, tombstone, quiet } = flags
  const name = file ?? 'standard input'
  const isBinary = encoding === BYTES
  const mayBeJson = !isBinary && !tombstone && keySeparator === undefined
  const splitLine = lineSplitter(flags)
  let firstLine: Buffer | undefined
  const valueOf = (line: Buffer | undefined): Buffer | null => (line === undefined ? null : (splitLine(line)?.value ?? null))
  const onUnterminated = flags.atomic ? (line: Buffer) => checkUnterminated(name, valueOf(line), valueOf(firstLine)) : undefined
  const split = splitLines(decodeLines(readInput(file, signal), name, encoding), { isBinary, onUnterminated })
  const all = encoding === undefined ? checkUtf8(split, name) : split
  let skippedCount = 0
  let checksReturns = !isBinary
  const source = mayBeJson ? withoutBlankJsonLines(checkJsonLines(all, name, flags.json === true), (count) => (skippedCount += count)) : all
  for await (const lines of source) {
    firstLine ??= lines[0]
    if (checksReturns && lines.some(hasReturn)) {
      checksReturns = false
      note(`warning: ${name} has a carriage return inside a line; it is kept as part of the record`)
    }
    yield lines
  }
  if (skippedCount > 0 && !quiet) note(`${plural(skippedCount, 'blank line')} skipped, because the input is NDJSON`)
}

async function* arrayElements({ file, encoding }: InputFlags, signal: AbortSignal): AsyncGenerator<Buffer[], void, undefined> {
  const name = file ?? 'standard input'
  const bytes = await readAll(decodeLines(readInput(file, signal), name, encoding), `${name} exceeds the maximum array size`)
  if (!isUtf8(bytes)) throw new TidemarkError('USAGE', `${name} is not UTF-8: pass its encoding, such as --encoding windows-1252`)
  const text = bytes.toString()
  try {
    if (!Array.isArray(JSON.parse(text))) throw new Error('it is another JSON value')
  } catch (cause) {
    throw new TidemarkError('USAGE', `${name} is not a JSON array: ${(cause as Error).message}`, { cause })
  }
  yield elementSources(text.trim()).map((element) => Buffer.from(compactJson(element)))
}

async function* wholeFiles(
  files: readonly string[],
  { atomic, encoding }: InputFlags,
  signal: AbortSignal,
): AsyncGenerator<Buffer[], void, undefined> {
  for (const file of files) {
    const name = file === '-' ? 'standard input' : file
    const bytes = await readAll(readInput(file === '-' ? undefined : file, signal), `${file} exceeds the maximum record size`)
    const content = decodeFile(bytes, name, encoding)
    if (atomic && isTruncatedJson(content)) note(`warning: ${name} may be truncated: it is incomplete JSON, and is sent unchanged`)
    yield [content]
  }
}

async function readAll(input: AsyncIterable<Buffer>, tooLarge: string): Promise<Buffer> {
  const pieces: Buffer[] = []
  let bytes = 0
  for await (const piece of input) {
    pieces.push(piece)
    bytes += piece.length
    if (bytes > RECORD_BYTES_MAX) throw new TidemarkError('USAGE', `${tooLarge} of ${RECORD_BYTES_MAX} bytes`)
  }
  return Buffer.concat(pieces)
}

/**
 * Yields the chunks of a file, or of standard input. Throws `USAGE` if the input is unreadable, and `CANCELLED` on an interrupt, even while
 * waiting for input.
 */
async function* readInput(file: string | undefined, signal: AbortSignal): AsyncGenerator<Buffer, void, undefined> {
  const input = file === undefined ? process.stdin : createReadStream(file)
  const stop = (): void => void input.destroy(new TidemarkError('CANCELLED', 'interrupted'))
  signal.addEventListener('abort', stop, { once: true })
  try {
    for await (const chunk of input) yield chunk as Buffer
  } catch (error) {
    if (TidemarkError.is(error)) throw error
    throw new TidemarkError('USAGE', `${file ?? 'standard input'} cannot be read: ${(error as Error).message}`, { cause: error })
  } finally {
    signal.removeEventListener('abort', stop)
  }
}

/** Returns a function that finds the key and the value of a line. Its result is undefined if the line lacks the key separator. */
export function lineSplitter(
  flags: Pick<InputFlags, 'keySeparator' | 'tombstone'>,
): (line: Buffer) => { readonly key?: Buffer; readonly value: Buffer | null } | undefined {
  const valueOf = (bytes: Buffer): Buffer | null => (flags.tombstone && bytes.length === 0 ? null : bytes)
  if (flags.keySeparator === undefined) return (line) => ({ value: valueOf(line) })
  // Shells pass `\t` as a backslash and a `t`, not as a tab.
  const separator = Buffer.from(flags.keySeparator === '\\t' ? '\t' : flags.keySeparator)
  return (line) => {
    const at = line.indexOf(separator)
    return at < 0 ? undefined : { key: line.subarray(0, at), value: valueOf(line.subarray(at + separator.length)) }
  }
}
