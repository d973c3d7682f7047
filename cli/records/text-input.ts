/**
 * Decodes text from pipes and record files, as the editors of people have saved it. A byte order mark names the encoding, and is no part of the
 * text. Without a mark the text is UTF-8. Input that is surely something else is refused, with advice.
 */
import { TextDecoder } from 'node:util'
import { TidemarkError } from '../../protocol/errors.ts'
import { markOf, mayBecomeMark, unmarkedUtf16 } from '../../protocol/text-files.ts'

/** The name for input that is not decoded. */
export const BYTES = 'bytes'

/**
 * Decodes input that is read as lines into UTF-8 without a mark. Input without a mark passes unchanged, because a record need not be text.
 * `encoding` is the encoding that the user named, or `bytes`. Throws `USAGE` with the name of the input.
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

/** Throws `USAGE` for an unknown encoding. */
export function decoderOf(encoding: string): TextDecoder {
  try {
    return new TextDecoder(encoding, { fatal: true })
  } catch (cause) {
    throw new TidemarkError(
      'USAGE',
      `--encoding is ${JSON.stringify(encoding)}, expected ${BYTES}, utf-8, utf-16le, windows-1252 or the like`,
      {
        cause,
      },
    )
  }
}

/** The decoder for input that begins with `head`. Undefined: the input is UTF-8, or bytes. Throws `USAGE` for UTF-16 without a mark. */
function decoderFor(head: Buffer, name: string): TextDecoder | undefined {
  const marked = markOf(head)?.[0]
  if (marked !== undefined) return marked === 'utf-8' ? undefined : decoderOf(marked)
  const guess = unmarkedUtf16(head)
  if (guess === undefined) return undefined
  throw new TidemarkError(
    'USAGE',
    `${name} looks like ${guess} without a byte order mark: say --encoding ${guess}, or --encoding ${BYTES} to send it as it is`,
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
    throw new TidemarkError('USAGE', `${name} is not ${decoder.encoding} throughout: --encoding ${BYTES} sends it as it is`, { cause })
  }
}
