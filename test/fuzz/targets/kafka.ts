/** Fuzz target for the decoding of Kafka protocol requests, in every supported version. */
import { isDeepStrictEqual } from 'node:util'
import { APIS, APIS_BY_KEY, type Api, supportsVersion } from '../../../broker/transport/kafka/apis.ts'
import { readRequestHeader } from '../../../broker/transport/kafka/frames.ts'
import { codecOf, type Draft, type Fields, type Message } from '../../../broker/transport/kafka/schema.ts'
import { malformed, WireReader, WireWriter } from '../../../broker/transport/kafka/wire.ts'
import { fc } from '../../support/properties.ts'
import { anyMessage } from '../../broker/transport/kafka/any-message.ts'
import { requestFrame } from '../../support/raw-kafka-client.ts'
import { must, type Target } from '../target.ts'

const LENGTH_BYTES = 4

/** A valid request for each version, without the length prefix. */
function seeds(seed: number): Promise<Buffer[]> {
  const requests = APIS.flatMap(({ schema, versions: [first, last] }) =>
    Array.from({ length: last - first + 1 }, async (_, at) => {
      const [message] = await fc.sample(anyMessage(schema.request, first + at), { seed, numRuns: 1, noGlobalPlugins: true })
      return requestFrame(schema, first + at, at, message as Draft<Fields>).subarray(LENGTH_BYTES)
    }),
  )
  return Promise.all(requests)
}

function decode({ schema }: Api, version: number, reader: WireReader): Message<Fields> {
  return codecOf<Fields>(schema.request, version, version >= schema.flexible).read(reader)
}

/** Decodes a request and checks that it survives a round trip. */
function run(input: Buffer): void {
  const reader = new WireReader(input)
  const { apiKey, version } = readRequestHeader(reader)
  const api = APIS_BY_KEY.get(apiKey)
  if (api === undefined || !supportsVersion(api, version)) throw malformed(`version ${version} of API ${apiKey} is not served`)
  if (version >= api.schema.flexible) reader.tags(() => {})
  const message = decode(api, version, reader)
  const writer = new WireWriter()
  codecOf<Fields>(api.schema.request, version, version >= api.schema.flexible).write(writer, writable(message) as Draft<Fields>)
  const again = decode(api, version, new WireReader(Buffer.concat(writer.finish())))
  must(isDeepStrictEqual(again, message), `${api.name} ${version} is another message when it is written and read`)
}

/** Converts a decoded message to the form that the encoder accepts, in which a `records` field is a list of buffers. */
function writable(value: unknown, name = ''): unknown {
  if (Buffer.isBuffer(value)) return name === 'records' ? [value] : value
  if (Array.isArray(value)) return value.map((one) => writable(one))
  if (typeof value !== 'object' || value === null) return value
  return Object.fromEntries(Object.entries(value).map(([member, one]) => [member, writable(one, member)]))
}

export const kafkaTargets: readonly Target[] = [
  { name: 'kafka-requests', what: "requests of Kafka's protocol, by `broker/transport/kafka/schema.ts`", seeds, run },
]
