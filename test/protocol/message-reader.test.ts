import { describe, expect, it } from 'vitest'
import { MessageReader, type MessageReaderOptions } from '../../protocol/grpc/message-reader.ts'
import { fc } from '../support/properties.ts'

function framed(bytes: Buffer, flags = 0): Buffer {
  const header = Buffer.alloc(5)
  header.writeUInt8(flags)
  header.writeUInt32BE(bytes.length, 1)
  return Buffer.concat([header, bytes])
}

/** Generates the content of a message. Each byte depends on `seed` and on its position, so that misplaced bytes are detected. */
function contentOf(length: number, seed: number): Buffer {
  return Buffer.from(Uint8Array.from({ length }, (_, at) => (at * 31 + seed) % 251))
}

function readerOf(options: Partial<MessageReaderOptions> = {}) {
  const read: { bytes: Buffer; flags: number }[] = []
  const failures: unknown[] = []
  const reader = new MessageReader({
    maxBytes: 1024 * 1024,
    message: (bytes, flags) => read.push({ bytes, flags }),
    failed: (error) => failures.push(error),
    ...options,
  })
  return { reader, read, failures }
}

/** Pushes `bytes` to the reader and then overwrites the pushed buffer, like a socket that reuses its read buffer. */
function land(reader: MessageReader, bytes: Buffer): void {
  const memory = Buffer.from(bytes)
  reader.push(memory)
  memory.fill(0xff)
}

describe('a message reader', () => {
  it('returns every message intact, however the stream is chunked and even if the read buffer is reused', async () => {
    const lengths = fc.array(fc.oneof(fc.nat(300), fc.constantFrom(0, 65_536, 65_537, 200_000)), { minLength: 1, maxLength: 6 })
    const cuts = fc.array(fc.oneof(fc.integer({ min: 1, max: 12 }), fc.integer({ min: 1, max: 150_000 })), { minLength: 1, maxLength: 8 })
    await fc.assert(
      fc.property(lengths, cuts, (messageLengths, cutLengths) => {
        const { reader, read, failures } = readerOf()
        const sent = messageLengths.map((length, seed) => contentOf(length, seed))
        const stream = Buffer.concat(sent.map((bytes, n) => framed(bytes, n)))
        const [shortestCut = 1] = cutLengths.toSorted((a, b) => a - b)
        // Use larger chunks for a long stream, because thousands of tiny reads would add no coverage.
        const step = Math.max(1, Math.floor(stream.length / 2000 / shortestCut))
        for (let at = 0, turn = 0; at < stream.length; turn++) {
          const chunk = stream.subarray(at, at + step * (cutLengths[turn % cutLengths.length] as number))
          at += chunk.length
          land(reader, chunk)
        }
        expect(failures).toEqual([])
        expect(read.map(({ flags }) => flags)).toEqual(sent.map((_, n) => n))
        expect(read.every(({ bytes }, n) => bytes.equals(sent[n] as Buffer))).toBe(true)
        expect(reader.isWithinMessage).toBe(false)
      }),
      { numRuns: 300 },
    )
  })

  it('allocates nothing for a message whose declared size exceeds the limit', () => {
    const { reader, read, failures } = readerOf({ maxBytes: 1000 })
    reader.push(Buffer.from([0, 0, 0, 3, 233, 1]))
    expect(read).toEqual([])
    expect(failures).toMatchObject([{ code: 'INVALID_REQUEST', message: 'a message claims 1001 bytes, at most 1000 are allowed' }])
  })

  it('requests memory before a large message, and continues once it is granted', () => {
    let room = 0
    const { reader, read } = readerOf({ hasRoom: (bytes) => bytes <= room })
    const large = contentOf(100_000, 1)
    const stream = Buffer.concat([framed(Buffer.from('small')), framed(large), framed(Buffer.from('next'))])
    land(reader, stream.subarray(0, 50_000))
    expect(read.map(({ bytes }) => bytes.toString())).toEqual(['small'])
    room = 100_000
    reader.proceed()
    land(reader, stream.subarray(50_000))
    expect(read.map(({ bytes }) => bytes.length)).toEqual([5, 100_000, 4])
    expect(read[1]?.bytes.equals(large)).toBe(true)
  })

  it('buffers the bytes that arrive while it is paused', () => {
    let isPaused = true
    const { reader, read } = readerOf({ isPaused: () => isPaused })
    land(reader, Buffer.concat([framed(Buffer.from('one')), framed(Buffer.from('two'))]))
    expect(read).toEqual([])
    isPaused = false
    reader.proceed()
    expect(read.map(({ bytes }) => bytes.toString())).toEqual(['one', 'two'])
  })
})
