/** Decodes text input from pipes and files. `--encoding` or a byte order mark (BOM) selects the encoding, and the default is UTF-8. */
import { isUtf8 } from 'node:buffer'
import { TextDecoder } from 'node:util'
import { TidemarkError } from '../../protocol/errors.ts'
import { HAS_NUL, markOf, mayBecomeMark } from '../../protocol/text/text-files.ts'
import { note } from '../terminal/output.ts'
import { isTextByte } from './lines.ts'

/** The `--encoding` value that disables decoding. */
export const BYTES = 'bytes'

const ADVICE = `pass its encoding, such as --encoding windows-1252 or utf-16le, or --encoding ${BYTES} to send it unchanged`

/**
 * Converts line input to UTF-8 without a BOM. `encoding` is the value of `--encoding`. Throws `USAGE`, with `name` in the message, if the
 * input cannot be decoded. Input that needs no conversion is left to `checkUtf8`, which can name the line.
 */
export async function* decodeLines(
  input: AsyncIterable<Buffer>,
  name: string,
  encoding: string | undefined,
): AsyncGenerator<Buffer, void, undefined> {
  if (encoding === BYTES) return yield* input
  let decoder = encoding === undefined ? undefined : decoderOf(encoding)
  let head = encoding === undefined ? Buffer.alloc(0) : undefined
  for await (let bytes of input) {
    if (head !== undefined) {
      head = Buffer.concat([head, bytes])
      if (mayBecomeMark(head)) continue
      const [marked = 'utf-8', mark] = markOf(head) ?? []
      if (marked !== 'utf-8') decoder = decoderOf(marked)
      bytes = head.subarray(mark?.length)
      head = undefined
    }
    if (decoder !== undefined) bytes = decoded(decoder, bytes, name)
    if (encoding === undefined && bytes.includes(0)) throw new TidemarkError('USAGE', `${name} ${HAS_NUL}: ${ADVICE}`)
    yield bytes
  }
  if (head !== undefined) yield head
  if (decoder !== undefined) yield decoded(decoder, undefined, name)
}

/** Throws `USAGE` at the first line that is not UTF-8, after yielding the earlier ones. */
export async function* checkUtf8(input: AsyncIterable<Buffer[]>, name: string): AsyncGenerator<Buffer[], void, undefined> {
  let count = 0
  for await (const lines of input) {
    const at = lines.findIndex((line) => !isUtf8(line))
    if (at !== 0) yield at < 0 ? lines : lines.slice(0, at)
    if (at >= 0) throw new TidemarkError('USAGE', `${name} is not UTF-8 in line ${count + at + 1}: ${ADVICE}`)
    count += lines.length
  }
}

export const FILE_ENCODING: readonly [flag: string, description: string] = [
  '--encoding <name>',
  `convert --file to UTF-8 from this encoding, such as windows-1252; \`${BYTES}\` disables the warning about other encodings`,
]

/** Converts a file that is one value to UTF-8. Without `encoding` it stays unchanged, because it can be binary. */
export function decodeFile(bytes: Buffer, name: string, encoding: string | undefined): Buffer {
  if (encoding === BYTES) return bytes
  if (encoding !== undefined) {
    const decoder = decoderOf(encoding)
    return Buffer.concat([decoded(decoder, bytes, name), decoded(decoder, undefined, name)])
  }
  const [marked] = markOf(bytes) ?? []
  if (marked !== undefined && (marked !== 'utf-8' || bytes.every(isTextByte)))
    note(
      `warning: ${name} starts with a ${marked} byte order mark, which is stored unless a schema encodes the value; --encoding ${marked} removes it`,
    )
  else if (marked === undefined && isTextInOtherEncoding(bytes))
    note(`warning: ${name} is not UTF-8, and is sent unchanged; to convert it, pass --encoding, such as windows-1252 or utf-16le`)
  return bytes
}

/** A consumer would replace or misread its characters. Text in UTF-16 has NUL bytes. */
function isTextInOtherEncoding(bytes: Buffer): boolean {
  return (bytes.includes(0) || !isUtf8(bytes)) && bytes.every((byte) => byte === 0 || isTextByte(byte))
}

/** Creates a strict decoder for `encoding`. Throws `USAGE` if the encoding is unknown. */
export function decoderOf(encoding: string): TextDecoder {
  try {
    return new TextDecoder(encoding, { fatal: true })
  } catch (cause) {
    const expected = `${BYTES} or an encoding such as utf-8, utf-16le or windows-1252`
    throw new TidemarkError('USAGE', `--encoding is ${JSON.stringify(encoding)}, expected ${expected}`, { cause })
  }
}

function decoded(decoder: TextDecoder, chunk: Buffer | undefined, name: string): Buffer {
  try {
    return Buffer.from(chunk === undefined ? decoder.decode() : decoder.decode(chunk, { stream: true }))
  } catch (cause) {
    throw new TidemarkError('USAGE', `${name} is not valid ${decoder.encoding}: ${ADVICE}`, { cause })
  }
}
