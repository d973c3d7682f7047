/** Fuzz targets for the data that a mirror receives from its source. */
import { crc32, gzipSync } from 'node:zlib'
import { readSourceBatches } from '../../../broker/mirrors/batches.ts'
import { localIdOf, replaceProducerId } from '../../../broker/mirrors/producer-id.ts'
import type { Source } from '../../../broker/mirrors/source.ts'
import { APIS, APIS_BY_KEY, type Api } from '../../../broker/transport/kafka/apis.ts'
import { codecOf, type Draft, type Fields } from '../../../broker/transport/kafka/schema.ts'
import type { DialSource } from '../../../broker/transport/kafka/source/connection.ts'
import { kafkaSource } from '../../../broker/transport/kafka/source/kafka-source.ts'
import { WireWriter } from '../../../broker/transport/kafka/wire.ts'
import { MirrorSource } from '../../../protocol/gen/tidemark/v1/mirror_types.ts'
import {
  AT,
  BATCH_HEADER_BYTES,
  isControl,
  MIRRORED_PRODUCER_ID_MIN,
  readBatchSize,
  readProducerId,
  updateChecksum,
} from '../../../protocol/records/batch-header.ts'
import { checkedHeader } from '../../../protocol/records/batch-reader.ts'
import { buildMarker, readMarker } from '../../../protocol/records/control-batch.ts'
import { message } from '../../broker/mirrors/legacy-message.ts'
import { anyMessage } from '../../broker/transport/kafka/any-message.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'
import { fc } from '../../support/properties.ts'
import { Finding, must, type Target } from '../target.ts'
import { seeds as producedBatches } from './batches.ts'

async function batchSeeds(seed: number): Promise<Buffer[]> {
  const markers = [true, false].map((committed) => buildMarker({ producerId: 7, epoch: 1, number: 3, committed }, 5000))
  const legacy = [0, 1].flatMap((magic) => {
    const messages = Buffer.concat([message(magic, 1, 'a'), message(magic, 3, 'b')])
    return [messages, message(magic, 9, gzipSync(messages), 1)]
  })
  const all = [...(await producedBatches(seed)).slice(0, 8), ...markers, ...legacy]
  return [...all, Buffer.concat(all)]
}

function repairChecksums(input: Buffer): Buffer {
  const out = Buffer.from(input)
  for (let rest = out; rest.length > AT.magic;) {
    const size = readBatchSize(rest)
    if (size <= AT.magic || size > rest.length) break
    if (rest[AT.magic] !== 2) rest.writeUInt32BE(crc32(rest.subarray(AT.magic, size)), AT.magic - 4)
    else if (size >= BATCH_HEADER_BYTES) updateChecksum(rest, 0)
    rest = rest.subarray(size)
  }
  return out
}

function runImport(input: Buffer): void {
  for (const batch of readSourceBatches(Buffer.from(input))) {
    try {
      if (readProducerId(batch) >= 0) replaceProducerId(batch, localIdOf(readProducerId(batch)))
      const { producerId, attributes } = checkedHeader(batch, {})
      must(producerId < 0 || Math.floor(producerId / MIRRORED_PRODUCER_ID_MIN) === 1, 'its producer id can be a local one')
      must(!isControl(attributes) || readMarker(batch) !== undefined, 'the log does not recognize the marker')
      must(readSourceBatches(Buffer.from(batch))[0]?.equals(batch), 'a second mirror would change it')
    } catch (error) {
      throw new Finding(`an imported batch is invalid: ${String(error)}`)
    }
  }
}

const PARTITIONS = [{ topic: 't', topicId: '', partition: 0, leader: 1, epoch: 1, earlierEpoch: 0, offset: 0 }]
const brokerOf = (source: Source) => source.describe().then(() => source.connect(1))

/** The API key and version whose responses are replaced, and a call that receives one. An input begins with an index into this list. */
const CALLS: readonly (readonly [key: number, version: number, call: (source: Source) => Promise<unknown>])[] = [
  [18, 0, brokerOf],
  [17, 1, brokerOf],
  [36, 2, brokerOf],
  [3, 8, brokerOf],
  [3, 12, brokerOf],
  [32, 4, (source) => source.settings(['t'])],
  [29, 3, (source) => source.acls()],
  [48, 1, (source) => source.quotas()],
  [50, 0, (source) => source.users()],
  [1, 11, async (source) => (await brokerOf(source)).fetch(PARTITIONS, { maxBytes: 1, maxWaitMs: 0 })],
  [1, 12, async (source) => (await brokerOf(source)).fetch(PARTITIONS, { maxBytes: 1, maxWaitMs: 0 })],
  [2, 7, async (source) => (await brokerOf(source)).offsets(PARTITIONS, 'end')],
  [23, 4, async (source) => (await brokerOf(source)).epochEnds(PARTITIONS)],
  [35, 4, async (source) => (await brokerOf(source)).sizes(PARTITIONS)],
  [16, 4, async (source) => (await brokerOf(source)).groups()],
  [9, 7, async (source) => (await brokerOf(source)).groupOffsets('g', true)],
]

const schemaOf = (key: number): Api['schema'] => (APIS_BY_KEY.get(key) as Api).schema

/** The frame has the correlation id 0. Omitted fields get their defaults. */
function responseFrame(key: number, version: number, response: object): Buffer {
  const [writer, schema] = [new WireWriter(), schemaOf(key)]
  writer.int64(0)
  if (version >= schema.flexible) writer.uvarint(0)
  codecOf<Fields>(schema.response, version, version >= schema.flexible).write(writer, response as Draft<Fields>)
  const frame = Buffer.concat(writer.finish())
  frame.writeInt32BE(frame.length - 4)
  return frame
}

async function responseSeeds(seed: number): Promise<Buffer[]> {
  const seeds: Buffer[] = []
  for (const [index, [key, version]] of CALLS.entries())
    for (const response of await fc.sample(anyMessage(schemaOf(key).response, version), { seed, numRuns: 8, noGlobalPlugins: true }))
      seeds.push(Buffer.concat([Buffer.of(index), responseFrame(key, version, { ...(response as object), errorCode: 0 })]))
  return seeds
}

function repairLength(input: Buffer): Buffer {
  const out = Buffer.from(input)
  if (out.length >= 5) out.writeInt32BE(out.length - 5, 1)
  return out
}

/** The call must end, at the latest by a timeout, and closing the client must release every connection and timer. */
async function runCall(input: Buffer): Promise<void> {
  const [key, maxVersion, call] = CALLS[(input[0] ?? 0) % CALLS.length] as (typeof CALLS)[number]
  const valid = {
    apiKeys: APIS.map(({ schema, versions }) => ({ apiKey: schema.key, maxVersion: schema.key === key ? maxVersion : versions[1] })),
    brokers: [{ nodeId: 1, host: 'source', port: 9092 }],
  }
  const timers = new VirtualTime()
  let [openCount, isSettled] = [0, false]
  const dial: DialSource = (_, { received }) => {
    openCount++
    const write = (request: Buffer): void => {
      const requested = request.readInt16BE(4)
      const frame = requested === key ? Buffer.from(input.subarray(1)) : responseFrame(requested, request.readInt16BE(6), valid)
      if (frame.length >= 8) frame.writeInt32BE(frame.readInt32BE(4) ^ request.readInt32BE(8), 4)
      for (const chunk of [frame.subarray(0, input.length % 16), frame.subarray(input.length % 16)]) timers.nextTurn(() => received(chunk))
    }
    return { write, destroy: () => openCount-- }
  }
  const credentials = { mechanism: key === 36 ? 'SCRAM-SHA-256' : 'PLAIN', user: 'user', password: 'password' }
  const settings = { ...MirrorSource.decode(Buffer.alloc(0)), brokers: ['source:9092'], ...credentials }
  const random = { float: () => 0, bytes: (count: number) => Buffer.alloc(count) }
  const source = kafkaSource({ runtime: { timers, random }, source: settings, clusterId: undefined }, dial)
  const result = call(source).finally(() => {
    isSettled = true
    source.close()
  })
  result.catch(() => {})
  await timers.advance(120_000)
  must(isSettled, 'the call does not end')
  must(openCount === 0 && !(await timers.step(Number.POSITIVE_INFINITY)), 'a connection or timer remains')
  await result
}

export const mirrorTargets: readonly Target[] = [
  {
    name: 'mirror-batches',
    what: "batches and legacy messages of a mirror's source, by `broker/mirrors/batches.ts`",
    seeds: batchSeeds,
    repair: repairChecksums,
    run: runImport,
    outputBytesMax: 256 * 1024,
  },
  {
    name: 'mirror-responses',
    what: "responses of a mirror's source, by `broker/transport/kafka/source/`",
    isWhole: true,
    seeds: responseSeeds,
    repair: repairLength,
    run: runCall,
    // A frame of up to 80 MiB is allocated when its length arrives.
    outputBytesMax: 41 * 1024 * 1024,
    heapPerByte: 0.25,
    weight: 0.2,
  },
]
