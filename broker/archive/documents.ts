/**
 * Reads and writes manifests, pages and metadata snapshots.
 *
 * ```
 * document = "TDMA", uint16 format version, uint32 CRC-32C of the message, protobuf message
 * ```
 */
import { asBuffer } from '../../protocol/bytes/buffers.ts'
import { crc32c } from '../../protocol/records/crc32c.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { ObjectStore } from './store/object-store.ts'

const MAGIC = 'TDMA'
const VERSION = 1
const HEADER_BYTES = 10

export type DocumentStore = Pick<ObjectStore, 'url' | 'get'>

interface Codec<Message> {
  encode(message: Message): { finish(): Uint8Array }
  decode(bytes: Uint8Array): Message
}

export function encodeDocument<Message>(codec: Codec<Message>, message: Message): Buffer[] {
  return documentOf(asBuffer(codec.encode(message).finish()))
}

/** Adds the header to an encoded message. */
export function documentOf(body: Buffer): Buffer[] {
  const header = Buffer.alloc(HEADER_BYTES)
  header.write(MAGIC, 'latin1')
  header.writeUInt16BE(VERSION, 4)
  header.writeUInt32BE(crc32c(body), 6)
  return [header, body]
}

/** Rejects with `ARCHIVE_CORRUPT` if the object is missing or invalid. */
export async function readDocument<Message>(
  store: DocumentStore,
  key: string,
  codec: Codec<Message>,
  signal: AbortSignal,
): Promise<Message> {
  const content = await store.get(key, undefined, signal)
  if (content === undefined) throw corruptObject(store, key, 'is missing')
  const body = content.subarray(HEADER_BYTES)
  if (content.length < HEADER_BYTES || content.toString('latin1', 0, 4) !== MAGIC || content.readUInt32BE(6) !== crc32c(body))
    throw corruptObject(store, key, 'is truncated or has a wrong checksum')
  const version = content.readUInt16BE(4)
  if (version !== VERSION)
    throw new TidemarkError('UPGRADE_REQUIRED', `${store.url}/${key} has format version ${version}, but this node supports ${VERSION}`)
  try {
    return codec.decode(body)
  } catch (error) {
    throw corruptObject(store, key, `cannot be decoded: ${TidemarkError.from(error).message}`)
  }
}

export function corruptObject(store: Pick<ObjectStore, 'url'>, key: string, problem: string): TidemarkError {
  return new TidemarkError('ARCHIVE_CORRUPT', `${store.url}/${key} ${problem}`)
}

/** For `catch`: returns undefined for a missing or invalid object, and rethrows other errors. */
export function ifCorrupt(error: unknown): undefined {
  if (!TidemarkError.is(error) || error.code !== 'ARCHIVE_CORRUPT') throw error
}
