/**
 * The JSON representation of a record. A key, value or header that is not valid UTF-8 appears as base64 in `keyBase64`, `valueBase64` or
 * `headersBase64` instead.
 */
import { isUtf8 } from 'node:buffer'
import type { RecordView } from '../records/batch-reader.ts'

/** The value of a header, or the list of its values if the header occurs more than once. */
export type HeaderJson = string | null | readonly (string | null)[]

export interface RecordJson {
  readonly key?: string | null
  readonly keyBase64?: string
  readonly value?: string | null
  readonly valueBase64?: string
  readonly headers: Readonly<Record<string, HeaderJson>>
  readonly headersBase64?: Readonly<Record<string, HeaderJson>>
}

export function recordJson({ key, value, headers }: Pick<RecordView, 'key' | 'value' | 'headers'>): RecordJson {
  return {
    ...(isText(key) ? { key: stringOf(key, 'utf8') } : { keyBase64: String(stringOf(key, 'base64')) }),
    ...(isText(value) ? { value: stringOf(value, 'utf8') } : { valueBase64: String(stringOf(value, 'base64')) }),
    ...headerFields(headers),
  }
}

export function headerFields(headers: RecordView['headers']): Pick<RecordJson, 'headers' | 'headersBase64'> {
  if (headers.length === 0) return { headers: {} }
  const byName = [...Map.groupBy(headers, ([name]) => name)].map(([name, all]) => [name, all.map(([, one]) => one)] as const)
  const binaryHeaders = byName.filter(([, values]) => !values.every(isText))
  return {
    headers: headersJson(
      byName.filter(([, values]) => values.every(isText)),
      'utf8',
    ),
    ...(binaryHeaders.length > 0 && { headersBase64: headersJson(binaryHeaders, 'base64') }),
  }
}

type NamedHeaders = readonly (readonly [name: string, values: readonly (Buffer | null)[]])[]

function headersJson(headers: NamedHeaders, encoding: BufferEncoding): Readonly<Record<string, HeaderJson>> {
  return Object.fromEntries(
    headers.map(([name, values]): [string, HeaderJson] => {
      const [first = null, ...others] = values.map((value) => stringOf(value, encoding))
      return [name, others.length === 0 ? first : [first, ...others]]
    }),
  )
}

export function isText(content: Buffer | null): boolean {
  return content === null || isUtf8(content)
}

function stringOf(content: Buffer | null, encoding: BufferEncoding): string | null {
  return content === null ? null : content.toString(encoding)
}
