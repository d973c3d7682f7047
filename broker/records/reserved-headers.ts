/** The headers that a node adds to delayed and scheduled records. Values that the sender supplies for them are discarded. */
import type { HeaderEntry } from '../../protocol/records/batch-builder.ts'
import type { RecordContent } from '../../protocol/records/record-message.ts'

/**
 * The header with a delayed record's original timestamp, in milliseconds since 1970. The timestamp of the delivered record is the time of
 * delivery.
 */
export const DELAYED_TIMESTAMP_HEADER = 'tidemark-delayed-timestamp'

/** The name of the schedule that wrote the record. */
export const SCHEDULE_HEADER = 'tidemark-schedule'

/**
 * Removes the headers that only a node may set. The comparison ignores case, because readers that turn record headers into HTTP headers
 * ignore it too.
 */
export function withoutReservedHeaders(headers: readonly HeaderEntry[]): HeaderEntry[] {
  return headers.filter(([name]) => ![DELAYED_TIMESTAMP_HEADER, SCHEDULE_HEADER].includes(name.toLowerCase()))
}

/**
 * The headers with which a delayed record is written to its topic: the stored ones, plus `DELAYED_TIMESTAMP_HEADER`. Any stored value of
 * that header is removed, because older nodes stored it as the sender supplied it.
 */
export function headersWhenMoved({ headers, timestampMs }: Pick<RecordContent, 'headers' | 'timestampMs'>): HeaderEntry[] {
  return [...headers.filter(([name]) => name !== DELAYED_TIMESTAMP_HEADER), [DELAYED_TIMESTAMP_HEADER, Buffer.from(String(timestampMs))]]
}
