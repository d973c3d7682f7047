/** How readers use the decoder of `broker/schemas/`, which is loaded only when a framed record must be decoded. */
import type { RecordView } from '../../protocol/records/batch-reader.ts'
import type { TidemarkError } from '../../protocol/errors.ts'
import type { SchemaType } from '../../schemas/format.ts'
import { type Frame, frameOf, SCHEMA_ID_HEADERS } from '../../schemas/framing.ts'
import type { Access } from '../access/access.ts'

/** How long a client's read waits for a schema. It covers a failover of the registry. */
export const READ_SCHEMA_WAIT_MS = 20_000

export interface DecodeOptions {
  readonly access: Access
  /** How long to wait for a schema, counted from the start of its lookup. The lookup continues afterwards. */
  readonly waitMs: number
  /** Names the ambiguous branches of Avro unions, so that the JSON can be written back. Filters test the plain form. */
  readonly namesBranches?: boolean
}

/** Only the error `SERIALIZATION_FAILED` means that the bytes do not match their schema. After any other, a later attempt may succeed. */
export type Decoded =
  { readonly type: SchemaType; readonly json: string; readonly message?: string | undefined } | { readonly error: TidemarkError }

export interface FrameDecoder {
  /** Yields one result for each frame, in order. It decodes a bounded part ahead, and can be abandoned at any time. */
  decode(frames: readonly Frame[], options: DecodeOptions): AsyncGenerator<Decoded>
}

export function frameIn(record: Pick<RecordView, 'key' | 'value' | 'headers'>, part: 'key' | 'value'): Frame | undefined {
  const bytes = record[part]
  return bytes === null ? undefined : frameOf(bytes, record.headers.findLast((header) => header[0] === SCHEMA_ID_HEADERS[part])?.[1])
}
