/**
 * Limits the cost of decoding a request. Two bytes on the wire can become a 100-byte object, so a size limit alone is not enough. Fields
 * are counted before they are decoded.
 */
import { BinaryReader } from '@bufbuild/protobuf/wire'
import { TidemarkError } from '../errors.ts'

/** The maximum number of top-level fields in a request, counting each repeated element, such as a partition or topic. */
export const FIELDS_MAX = 100_000

/** The size limit for requests that carry no records. */
export const PLAIN_REQUEST_BYTES_MAX = 8 * 1024 * 1024

/** The largest request of a call that needs no credentials, such as authentication or a health check. */
export const UNAUTHENTICATED_REQUEST_BYTES_MAX = 16 * 1024

export function requestTooLarge(bytes: number, bytesMax: number): TidemarkError {
  return new TidemarkError('LIMIT_EXCEEDED', `the request has ${bytes} bytes, at most ${bytesMax} are allowed`)
}

/** Throws `LIMIT_EXCEEDED` if the request is too large, or a protobuf error if it is malformed. */
export function checkRequestBounds(bytes: Uint8Array, bytesMax: number): void {
  if (bytes.length > bytesMax) throw requestTooLarge(bytes.length, bytesMax)
  const reader = new BinaryReader(bytes)
  for (let count = 1; reader.pos < reader.len; count++) {
    if (count > FIELDS_MAX) throw new TidemarkError('LIMIT_EXCEEDED', `the request has more than ${FIELDS_MAX} fields`)
    const [field, wire] = reader.tag()
    reader.skip(wire, field)
  }
}
