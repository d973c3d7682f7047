import { expect, it } from 'vitest'
import { FieldWriter } from '../../../../broker/exchanges/operations/field-codec.ts'
import {
  FRAME_TYPES,
  FrameDecoder,
  type Payload,
  PROTOCOL_HEADER,
  writeFrame,
  writeMethodFrame,
} from '../../../../broker/transport/amqp/frames.ts'

const DELIVER = { is: 'basic.deliver', consumerTag: 'ascii', tag: 7n, redelivered: true, exchange: 'café', routingKey: '\ufffd' } as const

function decode(frames: FieldWriter, chunkBytes: number): Payload[] {
  const bytes = Buffer.concat([PROTOCOL_HEADER, frames.finish()])
  const decoder = new FrameDecoder()
  const payloads: Payload[] = []
  for (let at = 0; at < bytes.length; at += chunkBytes) {
    decoder.push(bytes.subarray(at, at + chunkBytes))
    for (let frame = decoder.next(); frame !== undefined; frame = decoder.next()) payloads.push(frame.payload)
  }
  return payloads.slice(1)
}

it('decodes the same frames from chunks of every size', () => {
  const writer = new FieldWriter()
  const bytes = Buffer.alloc(100, 'body')
  writeMethodFrame(writer, 1, DELIVER)
  writeFrame(writer, FRAME_TYPES.body, 1, bytes)
  writeMethodFrame(writer, 1, DELIVER)
  for (let size = 1; size <= PROTOCOL_HEADER.length + writer.length; size++)
    expect(decode(writer, size)).toEqual([DELIVER, { is: 'content body', bytes }, DELIVER])
})

it('does not read a field beyond the end of its frame', () => {
  const writer = new FieldWriter()
  writeFrame(writer, FRAME_TYPES.method, 1, Buffer.from([0, 60, 0, 80]))
  writeMethodFrame(writer, 1, DELIVER)
  expect(() => decode(writer, 1000)).toThrow('a field needs 8 bytes, but only 0 are left')
})

it('writes no part of a method that cannot be encoded', () => {
  const writer = new FieldWriter()
  expect(() => writeMethodFrame(writer, 1, { ...DELIVER, routingKey: 'k'.repeat(256) })).toThrow('256 bytes')
  expect(writer.length).toBe(0)
})
