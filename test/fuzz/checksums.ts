/** Recomputes the checksum of each checksummed file format, so that mutated inputs reach the code behind the checksum check. */
import { BATCH_HEADER_BYTES, readBatchSize, updateChecksum } from '../../protocol/records/batch-header.ts'
import { crc32c } from '../../protocol/records/crc32c.ts'
import { jsonFile } from '../../log/directory/data-dir-files.ts'

/** Recomputes the checksum of a JSON file, whatever its fields. Input that is not valid JSON is returned unchanged. */
export function repairJson(input: Buffer): Buffer {
  try {
    const { version: _version, crc: _crc, ...fields } = JSON.parse(input.toString('utf8')) as Record<string, unknown>
    return jsonFile(fields)
  } catch {
    return input
  }
}

/** Recomputes the checksum of a `leader-epoch-checkpoint` file, which is its last line. */
export function repairEpochs(input: Buffer): Buffer {
  const end = input.lastIndexOf('crc ')
  if (end < 0) return input
  const lines = input.subarray(0, end)
  return Buffer.concat([lines, Buffer.from(`crc ${crc32c(lines)}\n`)])
}

/** Resets an unknown format version of a producer snapshot, and recomputes its checksum. */
export function repairSnapshot(input: Buffer): Buffer {
  if (input.length < 10) return input
  const out = Buffer.from(input)
  if (out.readInt16BE(0) !== 3) out.writeInt16BE(2, 0)
  out.writeUInt32BE(crc32c(out, 6), 2)
  return out
}

/** Recomputes the checksum of each batch of a segment, and stops at the first batch with an invalid length. */
export function repairSegment(input: Buffer): Buffer {
  const out = Buffer.from(input)
  for (let at = 0; at + BATCH_HEADER_BYTES <= out.length;) {
    const size = readBatchSize(out, at)
    if (size < BATCH_HEADER_BYTES || at + size > out.length) break
    updateChecksum(out, at)
    at += size
  }
  return out
}

/** Recomputes the checksum of a manifest or page of the archive. */
export function repairDocument(input: Buffer): Buffer {
  if (input.length < 10) return input
  const out = Buffer.from(input)
  out.writeUInt32BE(crc32c(out, 10), 6)
  return out
}
