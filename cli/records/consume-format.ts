/** Formats records for `consume`, as JSON or with a format string such as `'%t %p %o %k %v\n'`. The placeholders follow kcat and rpk. */
import { isUtf8 } from 'node:buffer'
import type { Message } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { isJson } from '../../protocol/json/json-check.ts'
import { compactJson } from '../../protocol/json/json-source.ts'
import { printable } from '../../protocol/text/printable.ts'
import type { SchemaNote } from '../../schemas/framing.ts'
import { jsonText, note } from '../terminal/output.ts'

/** A framed key or value. It has no `json` if it could not be decoded. */
export interface DecodedPart {
  readonly json?: string
  readonly schema: SchemaNote
}

export type DecodedParts = Readonly<Partial<Record<'key' | 'value', DecodedPart | undefined>>>

export type Render = (message: Message<Buffer, Buffer>, decoded?: DecodedParts) => Buffer

/** Renders one piece of the format string for a message. Keys and values are returned as bytes, because they can be binary. */
type Part = (message: Message<Buffer, Buffer>, decoded: DecodedParts) => string | Buffer | null

const PLACEHOLDERS: Readonly<Record<string, Part>> = {
  t: (message) => message.topic,
  p: (message) => String(message.partition),
  o: (message) => String(message.offset),
  k: (message, { key }) => key?.json ?? message.key,
  K: (message) => String(message.key?.length ?? -1),
  v: (message, { value }) => value?.json ?? message.value,
  s: (message, { value }) => value?.json ?? message.value,
  S: (message) => String(message.value?.length ?? -1),
  V: (message) => String(message.value?.length ?? -1),
  h: (message) => Buffer.concat([...message.headers].flatMap(([name, value], at) => [bytes(`${at > 0 ? ',' : ''}${name}=`), bytes(value)])),
  T: (message) => String(message.timestamp),
  '%': () => '%',
}

const EMPTY = Buffer.alloc(0)

const ESCAPES: Readonly<Record<string, string>> = { n: '\n', t: '\t', r: '\r', '0': '\0', '\\': '\\' }

/**
 * Returns a function that formats a message. `format` is a format string or `json`. Throws `USAGE` for an unknown placeholder.
 *
 * If `isTerminal`, control characters in records are escaped to prevent terminal escape injection. Otherwise the bytes are unchanged.
 */
export function parseConsumeFormat(format: string, isTerminal = false): Render {
  if (format === 'json')
    return (message, decoded) => Buffer.from(`${decoded === undefined ? jsonText(message) : decodedJson(message, decoded)}\n`)
  const parts: Part[] = []
  for (const [piece] of format.matchAll(/%.|\\.|[^%\\]+|[%\\]$/gs)) {
    if (piece.startsWith('%')) {
      const placeholder = PLACEHOLDERS[piece.slice(1)]
      if (placeholder === undefined)
        throw new TidemarkError(
          'USAGE',
          `${JSON.stringify(piece)} is not a format placeholder; expected one of ${Object.keys(PLACEHOLDERS)
            .map((one) => `%${one}`)
            .join(' ')}`,
        )
      parts.push(isTerminal ? escaped(placeholder) : placeholder)
    } else {
      const literal = Buffer.from(piece.startsWith('\\') ? (ESCAPES[piece.slice(1)] ?? piece) : piece)
      parts.push(() => literal)
    }
  }
  let hasWarned = isTerminal
  return (message, decoded = {}) => {
    const name = hasWarned ? undefined : (decoded.value?.schema.message ?? decoded.key?.schema.message)
    if (name !== undefined) note(`warning: the output omits the Protobuf message, such as ${name}; to write the records back, use --json`)
    hasWarned ||= name !== undefined
    return Buffer.concat(parts.map((part) => bytes(part(message, decoded))))
  }
}

/**
 * Like the `json` format, but embeds a value that is a JSON object or array, as HTTP reads do. Scalars remain strings, so that `null` and
 * `"a"` differ from a tombstone and the text `a`.
 */
export const renderJsonValues: Render = (message, decoded = {}) => {
  const { value } = message
  const text = value?.toString() ?? ''
  const isEmbedded = value !== null && /^\s*[[{]/.test(text) && isUtf8(value) && isJson(value)
  return Buffer.from(`${decodedJson(message, decoded, isEmbedded ? { value: compactJson(text) } : {})}\n`)
}

/** Inserts the decoded parts, or else those in `stored`, as text, because parsing them would round their numbers. */
function decodedJson(
  message: Message<Buffer, Buffer>,
  decoded: DecodedParts,
  stored: { readonly key?: string; readonly value?: string } = {},
): string {
  const fields: Record<string, unknown> = { ...message.toJSON?.(), keySchema: decoded.key?.schema, valueSchema: decoded.value?.schema }
  let inserted = ''
  for (const part of ['key', 'value'] as const) {
    const json = decoded[part]?.json ?? stored[part]
    if (json === undefined) continue
    fields[part] = fields[`${part}Base64`] = undefined
    inserted += `,"${part}":${printable(json)}`
  }
  return `${jsonText(fields).slice(0, -1)}${inserted}}`
}

function escaped(part: Part): Part {
  return (message, decoded) => printable(bytes(part(message, decoded)).toString(), '\n\t')
}

function bytes(part: string | Buffer | null): Buffer {
  return typeof part === 'string' ? Buffer.from(part) : (part ?? EMPTY)
}
