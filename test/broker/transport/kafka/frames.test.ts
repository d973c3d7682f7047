import { describe, expect, it } from 'vitest'
import { FrameReader, REQUEST_BYTES_MIN, SMALL_FRAME_BYTES } from '../../../../broker/transport/kafka/frames.ts'
import { fc } from '../../../support/properties.ts'

const MIB = 1024 ** 2

function framed(body: Uint8Array): Buffer {
  const size = Buffer.alloc(4)
  size.writeInt32BE(body.length)
  return Buffer.concat([size, body])
}

function readAll(reader: FrameReader): Buffer[] {
  const frames: Buffer[] = []
  for (let frame = reader.next(); frame !== undefined; frame = reader.next()) frames.push(frame)
  return frames
}

describe('frames', () => {
  it('are decoded intact from a reused buffer, however they were chunked', async () => {
    const bodies = fc.array(fc.uint8Array({ minLength: 10, maxLength: 300 }), { minLength: 1, maxLength: 10 })
    await fc.assert(
      fc.property(bodies, fc.array(fc.integer({ min: 1, max: 200 }), { minLength: 1 }), (sent, cuts) => {
        const bytes = Buffer.concat(sent.map(framed))
        const reader = new FrameReader(
          () => [REQUEST_BYTES_MIN, MIB],
          () => true,
        )
        const frames: Buffer[] = []
        for (let at = 0, turn = 0; at < bytes.length; turn++) {
          const end = at + (cuts[turn % cuts.length] as number)
          const chunk = Buffer.from(bytes.subarray(at, end))
          reader.push(chunk)
          if (turn % 3 !== 0) frames.push(...readAll(reader))
          reader.keepRest()
          chunk.fill(0xff)
          frames.push(...readAll(reader))
          at = end
        }
        expect(frames.map((frame) => frame.toString('hex'))).toEqual(sent.map((body) => Buffer.from(body).toString('hex')))
        expect(reader.isWithinFrame).toBe(false)
      }),
    )
  })

  it.each([-1, 0, 9, MIB + 1, 0x7fffffff])('are refused when they claim %i bytes', (claimed) => {
    const reader = new FrameReader(
      () => [REQUEST_BYTES_MIN, MIB],
      () => true,
    )
    const size = Buffer.alloc(4)
    size.writeInt32BE(claimed)
    reader.push(size)
    expect(() => reader.next()).toThrow(`the request size is ${claimed} bytes`)
  })

  it('that are large request memory until it is granted', () => {
    const asked: number[] = []
    let hasRoom = false
    const reader = new FrameReader(
      () => [REQUEST_BYTES_MIN, MIB],
      (bytes) => {
        asked.push(bytes)
        return hasRoom
      },
    )
    const small = Buffer.alloc(SMALL_FRAME_BYTES, 1)
    const large = Buffer.alloc(SMALL_FRAME_BYTES + 1, 2)
    reader.push(Buffer.concat([framed(small), framed(large)]))
    expect(reader.next()?.equals(small)).toBe(true)
    expect(reader.next()).toBeUndefined()
    hasRoom = true
    expect(reader.next()?.equals(large)).toBe(true)
    expect(asked).toEqual([large.length, large.length])
  })
})
