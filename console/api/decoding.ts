/** Converts the keys and values of the gRPC API to content. The node decodes those that name a schema. */
import type { Record as RecordMessage } from '../../protocol/gen/tidemark/v1/queues.ts'
import { bytesFrom } from './base64.ts'
import { httpRequest, type Json } from './call.ts'
import { reportTruncation } from './gaps.ts'
import type { Content, Message, SchemaNote } from './records.ts'

/** A key or a value, and the header that can name its schema, in base64. */
interface Field {
  readonly bytes: string | undefined
  readonly header?: string | undefined
}

export type WithContent<Row> = Row & { readonly key: Content; readonly value: Content }

const REQUEST_FIELDS = 200
const REQUEST_LENGTH = 1_000_000
/** The length of base64 that is enough for a table cell. */
const CELL_LENGTH = 1600

/** Adds the beginning of the key and of the value to each row of a table. */
export async function withContent<Row extends { readonly record?: Json<RecordMessage> | undefined }>(
  topic: string,
  rows: readonly Row[],
  signal: AbortSignal,
  lengthMax = CELL_LENGTH,
): Promise<WithContent<Row>[]> {
  const fields = rows.flatMap(({ record }) =>
    (['key', 'value'] as const).map((part) => ({
      bytes: record?.[part],
      header: record?.headers.findLast(({ name }) => name === `__${part}_schema_id`)?.value,
    })),
  )
  const contents = await contentsOf(topic, fields, signal, lengthMax)
  return rows.map((row, at) => ({ ...row, key: contents[2 * at] as Content, value: contents[2 * at + 1] as Content }))
}

export function headersOf(record: Json<RecordMessage> | undefined): Message['headers'] {
  return record?.headers.map(({ name, value }) => [name, storedContent({ bytes: value }, Infinity)] as const) ?? []
}

/** The node truncates decoded text, but to more than the console shows of it. `lengthMax` truncates the other fields. */
export async function contentsOf(topic: string, fields: readonly Field[], signal: AbortSignal, lengthMax = Infinity): Promise<Content[]> {
  const decoded = new Map<Field, { readonly schema?: SchemaNote; readonly text?: string }>()
  for (const batch of batchesOf(fields.filter(mayBeFramed))) {
    const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify({ topic, fields: batch }), signal }
    try {
      const { results } = await (await httpRequest('/console/decode', init)).json()
      for (const [at, field] of batch.entries()) decoded.set(field, results[at])
    } catch (error) {
      if (signal.aborted) throw error
      reportTruncation(signal, `Some keys or values are not decoded: ${(error as Error).message}`)
    }
  }
  return fields.map((field) => {
    const { schema, text } = decoded.get(field) ?? {}
    return text === undefined ? { ...storedContent(field, lengthMax), schema } : { kind: 'text', text, schema }
  })
}

/** The pattern matches a zero byte that is followed by at least four more. */
function mayBeFramed({ bytes, header }: Field): boolean {
  return bytes !== undefined && (header !== undefined || /^A[A-P][^=]{5}/.test(bytes))
}

function batchesOf(fields: readonly Field[]): Field[][] {
  const batches: Field[][] = []
  let total = 0
  for (const field of fields) {
    const [last, length] = [batches.at(-1), field.bytes?.length ?? 0]
    const fits = last !== undefined && last.length < REQUEST_FIELDS && total + length <= REQUEST_LENGTH
    if (fits) last.push(field)
    else batches.push([field])
    total = fits ? total + length : length
  }
  return batches
}

function storedContent({ bytes }: Field, lengthMax: number): Content {
  if (bytes === undefined) return { kind: 'none', text: '' }
  const start = bytes.slice(0, lengthMax)
  try {
    return { kind: 'text', text: new TextDecoder('utf-8', { fatal: true }).decode(bytesFrom(start), { stream: start !== bytes }) }
  } catch {
    return { kind: 'binary', text: start }
  }
}
