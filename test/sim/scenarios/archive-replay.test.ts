/** The downloads that consumers cause when they read more archived partitions than the cache has chunks. */
import { expect, it } from 'vitest'
import { PeerChannels } from '../../../controller/peers/peer-channels.ts'
import { readBatchSize, readLastOffset } from '../../../protocol/records/batch-header.ts'
import { FetchRequest, type FetchResponse, LogService } from '../../../protocol/gen/tidemark/v1/log.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import { streamOf } from '../../support/random.ts'
import { ARCHIVE_CONFIG, TIERED } from '../archive-workload.ts'
import { simDial } from '../grpc-client.ts'
import { play, type Scenario } from './scenario.ts'

const TOPIC = 'history'
const PARTITIONS = [...Array(150).keys()]
const CHUNKS = 3
/** The sizes have the same proportions as the defaults of the node and of KafkaJS. */
const CHUNK_BYTES = 17_000
const CACHE_BYTES = 64 * CHUNK_BYTES
const FETCH_BYTES = 10 * CHUNK_BYTES

/** Runs `script` when each partition has `CHUNKS` chunks of `batches` records, which are only in the archive. */
function playReplay(batches: number, script: (s: Scenario) => Promise<void>): Promise<void> {
  const config = { archive: { ...ARCHIVE_CONFIG.archive, everyMs: 3_600_000, keptMs: 3_600_000 }, retentionCheckMs: 5000 }
  return play({ nodeCount: 1, replicas: 1, config, archiveCacheBytes: CACHE_BYTES }, async (s) => {
    const { cluster } = s
    await cluster.run(s.admin.createTopic(TOPIC, { partitions: PARTITIONS.length, replicas: 1, configs: TIERED }))
    const producer = cluster.openClient().tm.producer()
    const records = PARTITIONS.map((partition) => ({ partition, value: Buffer.alloc(CHUNK_BYTES / batches - 100) }))
    for (let chunk = 1; chunk <= CHUNKS; chunk++) {
      for (let batch = 0; batch < batches; batch++) await cluster.run(producer.send(TOPIC, records))
      await cluster.run(s.admin.archive.createPoint())
      const isTiered = (partition: number) => cluster.partitionOf(s.leader, TOPIC, partition)?.log.logStartOffset === chunk * batches
      await s.until('the records are only in the archive', () => PARTITIONS.every(isTiered))
    }
    await script(s)
  })
}

/** Returns a consumer that shuffles its partitions for each fetch, as KafkaJS does. */
function consumerOf({ cluster, leader }: Scenario, partitions: readonly number[]) {
  const { process } = cluster.openClient()
  const channels = new PeerChannels(process.clock, simDial(cluster.network, process))
  const chance = streamOf(cluster.seed, 'replay')
  const positions = partitions.map((partition) => ({ topic: TOPIC, partition, offset: 0, maxBytes: CHUNK_BYTES }))
  /** Returns the number of records. */
  return async (): Promise<number> => {
    const shuffled = positions.map((position) => ({ position, rank: chance() })).sort((a, b) => a.rank - b.rank)
    const request = fromPartial(FetchRequest, { maxBytes: FETCH_BYTES, partitions: shuffled.map(({ position }) => position) })
    const { response } = await cluster.run(
      channels.call({ host: leader.host, port: 9092 }, LogService.fetch as never, request, { timeoutMs: 10_000 }),
    )
    let count = 0
    for (const { partition, error, batches } of (response as FetchResponse).partitions) {
      expect(error).toBeUndefined()
      const position = positions.find((one) => one.partition === partition) as (typeof positions)[number]
      for (let at = 0; at < batches.length; at += readBatchSize(batches, at), count++) position.offset = readLastOffset(batches, at) + 1
    }
    return count
  }
}

it.each([
  { consumers: 1, batches: 4 },
  { consumers: 1, batches: 1 },
  { consumers: 5, batches: 4 },
])('$consumers slow consumers download each chunk of $batches batches about once', ({ consumers, batches }) =>
  playReplay(batches, async (s) => {
    let downloads = 0
    s.cluster.bucket.onRequest = ({ method, key }) => {
      if (method === 'get' && key.endsWith('.log')) downloads++
    }
    const fetches = Array.from({ length: consumers }, (_, at) =>
      consumerOf(
        s,
        PARTITIONS.filter((partition) => partition % consumers === at),
      ),
    )
    for (let remaining = PARTITIONS.length * CHUNKS * batches; remaining > 0; await s.advance(1500)) {
      const before = remaining
      for (const fetch of fetches) remaining -= await fetch()
      expect(remaining).toBeLessThan(before)
    }
    const ratio = downloads / (PARTITIONS.length * CHUNKS)
    expect(ratio).toBeGreaterThanOrEqual(1)
    expect(ratio).toBeLessThan(1.1)
  }),
)

it('a fetch returns a downloaded chunk that follows many partitions which still need a download', () =>
  playReplay(1, async (s) => {
    await consumerOf(s, [0])()
    const downloads = s.cluster.bucket.hold(({ method }) => method === 'get')
    for (const count of [100, 125, 150]) expect(await consumerOf(s, PARTITIONS.slice(0, count))()).toBe(1)
    downloads.release()
  }))

it('a consumer gets records from every fetch while the cache is full of chunks that others have not read', () =>
  playReplay(1, async (s) => {
    for (let first = 0; first < 100; first += 10) await consumerOf(s, PARTITIONS.slice(first, first + 10))()
    const fetch = consumerOf(s, PARTITIONS.slice(100))
    for (let remaining = 50 * CHUNKS; remaining > 0;) {
      const count = await fetch()
      expect(count).toBeGreaterThan(0)
      remaining -= count
    }
  }))

it('the lag of a group at the start of a chunk needs no download', () =>
  playReplay(1, async ({ cluster, admin }) => {
    const downloads: string[] = []
    cluster.bucket.onRequest = ({ method, key }) => {
      if (method === 'get' && key.endsWith('.log')) downloads.push(key)
    }
    const offsets = PARTITIONS.map((partition) => ({ topic: TOPIC, partition, offset: BigInt(partition % CHUNKS) }))
    await cluster.run(admin.groups.resetOffsets('replay', { offsets }))
    const { partitions } = await cluster.run(admin.groups.describe('replay'))
    expect(downloads).toEqual([])
    const consumer = cluster.openClient().tm.consumer([TOPIC], { start: 'earliest', end: 'now' })
    const [first, second] = (await cluster.run(Array.fromAsync(consumer))).filter(({ partition }) => partition === 0)
    expect(Number(partitions[0]?.lagMs) - Number(partitions[1]?.lagMs)).toBe(Number(second?.timestamp) - Number(first?.timestamp))
  }))
