/**
 * Decodes text input from pipes and files. A byte order mark (BOM) selects the encoding and is stripped. Without a BOM, the input is
 * assumed to be UTF-8, and input that is clearly UTF-16 is rejected with a hint.
 */
import { isUtf8 } from 'node:buffer'
import { TextDecoder } from 'node:util'
import { TidemarkError } from '../../protocol/errors.ts'
import { markOf, mayBecomeMark, unmarkedUtf16 } from '../../protocol/text/text-files.ts'
import { note } from '../terminal/output.ts'
import { isText } from './lines.ts'

/** The `--encoding` value that disables decoding. */
export const BYTES = 'bytes'

/**
 * Converts line input to UTF-8 without a byte order mark (BOM). `encoding` is the value of `--encoding`. Input with neither a BOM nor an
 * encoding passes through unchanged, because records can be binary. Throws `USAGE` if the input cannot be decoded; `name` identifies the
 * input in that error.
 */
export async function* decodeLines(
  input: AsyncIterable<Buffer>,
  name: string,
  encoding: string | undefined,
): AsyncGenerator<Buffer, void, undefined> {
  if (encoding === BYTES) return yield* input
  let decoder = encoding === undefined ? undefined : decoderOf(encoding)
  let isKnown = encoding !== undefined
  let head = Buffer.alloc(0)
  for await (const chunk of input) {
    let bytes = chunk
    if (!isKnown) {
      head = Buffer.concat([head, chunk])
      if (mayBecomeMark(head)) continue
      isKnown = true
      decoder = decoderFor(head, name)
      bytes = decoder === undefined ? withoutUtf8Mark(head) : head
    }
    yield decoder === undefined ? bytes : decoded(decoder, bytes, name)
  }
  if (!isKnown) yield head
  if (decoder !== undefined) yield decoded(decoder, undefined, name)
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
  const guess = unmarkedUtf16(bytes)
  if (marked !== undefined && (marked !== 'utf-8' || isText(bytes)))
    note(
      `warning: ${name} starts with a ${marked} byte order mark, which is stored unless a schema encodes the value; --encoding ${marked} removes it`,
    )
  else if (guess !== undefined)
    note(`warning: ${name} looks like ${guess}, and is sent unchanged; --encoding ${guess} converts it to UTF-8`)
  else warnIfNotUtf8(bytes, name)
  return bytes
}

/** Returns whether the bytes are text in a legacy encoding, whose characters a consumer would replace. */
export function warnIfNotUtf8(bytes: Buffer, name: string): boolean {
  if (isUtf8(bytes) || !isText(bytes)) return false
  note(`warning: ${name} is not UTF-8, and is sent unchanged; to convert it, pass its encoding, such as --encoding windows-1252`)
  return true
}

/** Creates a strict decoder for `encoding`. Throws `USAGE` if the encoding is unknown. */
export function decoderOf(encoding: string): TextDecoder {
  try {
    return new TextDecoder(encoding, { fatal: true })
  } catch (cause) {
    throw new TidemarkError(
      'USAGE',
      `--encoding is ${JSON.stringify(encoding)}, expected ${BYTES} or an encoding such as utf-8, utf-16le or windows-1252`,
      {
        cause,
      },
    )
  }
}

/**
 * Returns the decoder for input that starts with `head`, or undefined for UTF-8 and binary input. Throws `USAGE` for UTF-16 without a BOM.
 */
function decoderFor(head: Buffer, name: string): TextDecoder | undefined {
  const marked = markOf(head)?.[0]
  if (marked !== undefined) return marked === 'utf-8' ? undefined : decoderOf(marked)
  const guess = unmarkedUtf16(head)
  if (guess === undefined) return undefined
  throw new TidemarkError(
    'USAGE',
    `${name} looks like ${guess} without a byte order mark: pass --encoding ${guess}, or --encoding ${BYTES} to send it unchanged`,
  )
}

function withoutUtf8Mark(head: Buffer): Buffer {
  const marked = markOf(head)
  return marked === undefined ? head : head.subarray(marked[1].length)
}

function decoded(decoder: TextDecoder, chunk: Buffer | undefined, name: string): Buffer {
  try {
    return Buffer.from(chunk === undefined ? decoder.decode() : decoder.decode(chunk, { stream: true }))
  } catch (cause) {
    throw new TidemarkError('USAGE', `${name} is not valid ${decoder.encoding}: pass --encoding ${BYTES} to send it unchanged`, { cause })
  }
}
