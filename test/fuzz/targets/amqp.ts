/** Fuzz targets for the parsers of AMQP. */
import { isDeepStrictEqual } from 'node:util'
import type { FieldValue } from '../../../broker/exchanges/message.ts'
import { decodeProperties, encodeProperties, FieldReader, FieldWriter } from '../../../broker/exchanges/operations/field-codec.ts'
import { AmqpError } from '../../../broker/transport/amqp/errors.ts'
import { FRAME_TYPES, FrameDecoder, PROTOCOL_HEADER, writeFrame, writeHeaderFrame } from '../../../broker/transport/amqp/frames.ts'
import { METHODS, type Method, readMethod, writeMethod } from '../../../broker/transport/amqp/methods.ts'
import { must, type Target } from '../target.ts'

const VALUES: readonly FieldValue[] = [
  ...(['b', 'B', 's', 'u', 'I', 'i', 'f', 'd'] as const).map((type) => ({ type, value: 100 })),
  ...(['S', 'x', 'D'] as const).map((type) => ({ type, value: Buffer.from('bytes') })),
  { type: 'l', value: -1n },
  { type: 'T', value: 2n ** 63n },
  { type: 'A', value: [{ type: 'V', value: null }] },
  { type: 'F', value: new Map([['', { type: 't', value: true }]]) },
]
const table = new Map(VALUES.map((value) => [value.type, value]))
const SAMPLES = { bit: true, octet: 1, short: 2, long: 3, longLong: 4n, shortString: 'é', longString: Buffer.from('long'), table }
const properties = encodeProperties({ contentType: 'a/b', headers: table, priority: 1, correlationId: '\udcff\udc00', timestamp: 1n })

const isTyped = (error: unknown): boolean => AmqpError.from(error).code !== 'INTERNAL_ERROR'

function encodeMethod(method: Method): Buffer {
  const writer = new FieldWriter()
  writeMethod(writer, method)
  return writer.finish()
}

function frameSeeds(): Buffer[] {
  return Object.entries(METHODS).map(([is, [, , fields]]) => {
    const values = Object.entries<keyof typeof SAMPLES>(fields).map(([name, type]) => [name, SAMPLES[type]])
    const writer = new FieldWriter()
    writeFrame(writer, FRAME_TYPES.method, 1, encodeMethod({ is, ...Object.fromEntries(values) } as Method))
    writeHeaderFrame(writer, 1, 0, encodeProperties({}))
    return writer.finish()
  })
}

export const amqpTargets: readonly Target[] = [
  {
    name: 'amqp-frames',
    what: 'the frames of an AMQP connection (FrameDecoder, readMethod)',
    seeds: frameSeeds,
    isTyped,
    outputBytesMax: 128 * 1024,
    run(input) {
      const frames = new FrameDecoder()
      for (const chunk of [PROTOCOL_HEADER, input.subarray(0, input.length % 13), input.subarray(input.length % 13)]) {
        frames.push(chunk)
        for (let frame = frames.next(); frame !== undefined; frame = frames.next())
          if (frame.payload.is in METHODS)
            must(
              isDeepStrictEqual(readMethod(new FieldReader(encodeMethod(frame.payload as Method))), frame.payload),
              'the method survives a round trip',
            )
      }
    },
  },
  {
    name: 'amqp-properties',
    what: 'the properties and headers of an AMQP message (decodeProperties)',
    seeds: () => [properties],
    isTyped,
    run(input) {
      const decoded = decodeProperties(input)
      must(isDeepStrictEqual(decodeProperties(encodeProperties(decoded)), decoded), 'the properties survive a round trip')
    },
  },
]
