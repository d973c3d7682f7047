/** Compressed data that consists of several frames or members, in every decoder. */
import { randomBytes } from 'node:crypto'
import { gzipSync, zstdCompressSync } from 'node:zlib'
import { describe, expect, it } from 'vitest'
import { CODECS, type CompressionName, decompressAsync } from '../../protocol/compression/compression.ts'
import { decompressBorrowed } from '../../protocol/compression/decompress-borrowed.ts'

type Decode = (name: CompressionName, compressed: Buffer, maxBytes: number) => Promise<Buffer>

const BOUNDED: Readonly<Record<string, Decode>> = {
  codec: async (name, ...args) => CODECS[name].decompress(...args),
  'thread pool': decompressAsync,
  borrowed: async (...args) => decompressBorrowed(...args),
}
const chunks: Decode = async (name, compressed) => Buffer.concat(await Array.fromAsync(CODECS[name].decompressChunks(compressed)))

const SKIPPABLE_FRAME = Buffer.from('502a4d18' + '02000000' + 'abcd', 'hex')

/** Frames end exactly at the end of an output chunk, are empty, or are too large to compress. */
const PARTS = [Buffer.alloc(256 * 1024, 'a'), Buffer.alloc(0), Buffer.alloc(16 * 1024, 'b'), randomBytes(100_000), Buffer.from('end')]
const PLAIN = Buffer.concat(PARTS)

const STREAMS = [
  ['gzip members', 'gzip', Buffer.concat(PARTS.map((part) => gzipSync(part)))],
  ['zstd frames', 'zstd', Buffer.concat(PARTS.map((part) => zstdCompressSync(part)))],
  ['zstd frames between skippable ones', 'zstd', Buffer.concat(PARTS.flatMap((part) => [SKIPPABLE_FRAME, zstdCompressSync(part)]))],
] as const

describe.each(Object.entries({ ...BOUNDED, chunks }))('the %s decoder', (kind, decode) => {
  it.each(STREAMS)('reads all %s', async (_title, name, compressed) => {
    expect((await decode(name, compressed, PLAIN.length)).equals(PLAIN)).toBe(true)
    await expect(decode(name, compressed.subarray(0, -1), PLAIN.length)).rejects.toMatchObject({ code: 'CORRUPT_BATCH' })
    if (kind in BOUNDED) await expect(decode(name, compressed, PLAIN.length - 1)).rejects.toMatchObject({ code: 'LIMIT_EXCEEDED' })
  })

  it("refuses a second LZ4 frame, which Kafka's consumers would not read", async () => {
    const frame = CODECS.lz4.compress(Buffer.from('frame'))
    await expect(decode('lz4', Buffer.concat([frame, frame]), 100)).rejects.toMatchObject({ code: 'CORRUPT_BATCH' })
  })
})
