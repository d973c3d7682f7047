/** Encodes a message in Kafka's format 0 or 1. */
import { crc32 } from 'node:zlib'
import { WireWriter } from '../../../broker/transport/kafka/wire.ts'

export function message(magic: number, offset: number, value: Buffer | string, attributes = 0): Buffer {
  const writer = new WireWriter()
  writer.int64(offset)
  writer.int64(0)
  writer.int8(magic)
  writer.int8(attributes)
  if (magic === 1) writer.int64(1000 + offset)
  writer.bytes(null, false)
  writer.bytes([Buffer.from(value)], false)
  const bytes = Buffer.concat(writer.finish())
  bytes.writeInt32BE(bytes.length - 12, 8)
  bytes.writeUInt32BE(crc32(bytes.subarray(16)), 12)
  return bytes
}
