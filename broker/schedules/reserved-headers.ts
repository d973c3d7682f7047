/** The headers that a node adds to delayed and scheduled records. Values that the sender supplies for them are discarded. */
import type { HeaderEntry } from '../../protocol/batch-builder.ts'
import type { RecordContent } from '../../protocol/record-message.ts'

/** The timestamp that the record was sent with, in milliseconds since 1970. Its own timestamp becomes the time of delivery. */
export const DELAYED_TIMESTAMP_HEADER = 'tidemark-delayed-timestamp'

/** The name of the schedule that wrote the record. */
export const SCHEDULE_HEADER = 'tidemark-schedule'

/** Ignores case, as readers that turn record headers into HTTP headers do. */
export function withoutReservedHeaders(headers: readonly HeaderEntry[]): HeaderEntry[] {
  return headers.filter(([name]) => ![DELAYED_TIMESTAMP_HEADER, SCHEDULE_HEADER].includes(name.toLowerCase()))
}

/** The headers of a stored record as it is written to its topic. Older nodes stored the sender's timestamp header, so it is removed here too. */
export function headersWhenMoved({ headers, timestampMs }: Pick<RecordContent, 'headers' | 'timestampMs'>): HeaderEntry[] {
  return [...headers.filter(([name]) => name !== DELAYED_TIMESTAMP_HEADER), [DELAYED_TIMESTAMP_HEADER, Buffer.from(String(timestampMs))]]
}
