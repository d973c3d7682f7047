/**
 * Bounds what decoding a request takes. Two bytes of a request may become an object of a hundred, so the size alone is no bound. The fields
 * are counted before they are decoded.
 */
import { BinaryReader } from '@bufbuild/protobuf/wire'
import { TidemarkError } from './errors.ts'

/** Fields of one message, such as partitions, topics or nodes. */
export const FIELDS_MAX = 100_000

/** The largest request that carries only names and numbers, no records. */
export const PLAIN_REQUEST_BYTES_MAX = 8 * 1024 * 1024

/** The largest request of a call that needs no credentials, such as authentication or a health check. */
export const UNAUTHENTICATED_REQUEST_BYTES_MAX = 16 * 1024

export function requestTooLarge(bytes: number, bytesMax: number): TidemarkError {
  return new TidemarkError('LIMIT_EXCEEDED', `a request of ${bytes} bytes, at most ${bytesMax} are allowed`)
}

/** Throws `LIMIT_EXCEEDED` for a request that is too large, and an error of protobuf for bytes that are no message. */
export function checkRequestBounds(bytes: Uint8Array, bytesMax: number): void {
  if (bytes.length > bytesMax) throw requestTooLarge(bytes.length, bytesMax)
  const reader = new BinaryReader(bytes)
  for (let count = 1; reader.pos < reader.len; count++) {
    if (count > FIELDS_MAX) throw new TidemarkError('LIMIT_EXCEEDED', `a request of more than ${FIELDS_MAX} fields`)
    const [field, wire] = reader.tag()
    reader.skip(wire, field)
  }
}
