/** Converts a single record between its gRPC message and the internal representation. */
import type { RecordView } from './batch-reader.ts'
import type { Record as RecordMessage } from '../gen/tidemark/v1/queues.ts'

export type RecordContent = Pick<RecordView, 'timestampMs' | 'key' | 'value' | 'headers'>

export function toRecordMessage({ timestampMs, key, value, headers }: RecordContent): RecordMessage {
  return {
    timestampMs: Math.max(0, timestampMs),
    negativeTimestampMs: timestampMs < 0 ? timestampMs : undefined,
    key: key ?? undefined,
    value: value ?? undefined,
    headers: headers.map(([name, bytes]) => ({ name, value: bytes ?? undefined })),
  }
}

type ReadonlyMessage = Omit<RecordMessage, 'headers'> & { readonly headers: Readonly<RecordMessage['headers']> }

export function fromRecordMessage(record: ReadonlyMessage | undefined): RecordContent {
  const { timestampMs = 0, negativeTimestampMs, key = null, value = null, headers = [] } = record ?? {}
  return {
    timestampMs: negativeTimestampMs ?? timestampMs,
    key,
    value,
    headers: headers.map(({ name, value: bytes }) => [name, bytes ?? null] as const),
  }
}
