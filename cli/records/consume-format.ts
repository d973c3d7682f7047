/** How `consume` prints a message: by a format such as `'%t %p %o %k %v\n'`, whose letters are those of kcat and rpk, or as JSON. */
import type { Message } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { printable } from '../../protocol/printable.ts'
import { jsonText } from '../terminal/output.ts'

/** Keys and values are printed as bytes, because they need not be text. */
type Part = (message: Message<Buffer, Buffer>) => string | Buffer | null

const LETTERS: Readonly<Record<string, Part>> = {
  t: (message) => message.topic,
  p: (message) => String(message.partition),
  o: (message) => String(message.offset),
  k: (message) => message.key,
  K: (message) => String(message.key?.length ?? -1),
  v: (message) => message.value,
  s: (message) => message.value,
  S: (message) => String(message.value?.length ?? -1),
  V: (message) => String(message.value?.length ?? -1),
  h: (message) => Buffer.concat([...message.headers].flatMap(([name, value], at) => [bytes(`${at > 0 ? ',' : ''}${name}=`), bytes(value)])),
  T: (message) => String(message.timestamp),
  '%': () => '%',
}

const EMPTY = Buffer.alloc(0)

const ESCAPES: Readonly<Record<string, string>> = { n: '\n', t: '\t', r: '\r', '0': '\0', '\\': '\\' }

/**
 * Makes the function that prints a message. `json` is a format, too. Throws `USAGE` for an unknown letter.
 *
 * On a terminal (`isTerminal`), control characters in records are made visible, so that no record can command the terminal. Elsewhere the
 * bytes are printed as they are.
 */
export function parseConsumeFormat(format: string, isTerminal = false): (message: Message<Buffer, Buffer>) => Buffer {
  if (format === 'json') return (message) => Buffer.from(`${jsonText(message)}\n`)
  const parts: Part[] = []
  for (const [piece] of format.matchAll(/%.|\\.|[^%\\]+|[%\\]$/gs)) {
    if (piece.startsWith('%')) {
      const letter = LETTERS[piece.slice(1)]
      if (letter === undefined)
        throw new TidemarkError(
          'USAGE',
          `${JSON.stringify(piece)} in the format means nothing; there is ${Object.keys(LETTERS)
            .map((one) => `%${one}`)
            .join(' ')}`,
        )
      parts.push(isTerminal ? shown(letter) : letter)
    } else {
      const literal = Buffer.from(piece.startsWith('\\') ? (ESCAPES[piece.slice(1)] ?? piece) : piece)
      parts.push(() => literal)
    }
  }
  return (message) => Buffer.concat(parts.map((part) => bytes(part(message))))
}

function shown(part: Part): Part {
  return (message) => printable(bytes(part(message)).toString(), '\n\t')
}

function bytes(part: string | Buffer | null): Buffer {
  return typeof part === 'string' ? Buffer.from(part) : (part ?? EMPTY)
}
