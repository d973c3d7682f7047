/** The cost of archiving, and the speed of archived reads and restores, against SeaweedFS on the same machine (`.ci/install-seaweedfs`). */
import type { ObjectStore } from '../../broker/archive/store/object-store.ts'
import { openStore } from '../../broker/archive/store/open-store.ts'
import type { Tidemark } from '../../client/index.ts'
import { sleep } from '../../protocol/retry.ts'
import { nodeRuntime, nodeTimers } from '../../runtime/node.ts'
import type { NodeProcess } from '../../test/support/node-process.ts'
import { S3_SERVER_MISSING, type S3Server, startS3Server } from '../../test/support/s3-server.ts'
import { type Case, MIB, median, type Result, ratioResult, timed, withCost, withinBudget, withNode } from './harness.ts'
import { asFigures, Latencies } from './latencies.ts'
import { paced } from './pacer.ts'
import { nextTurn } from './turns.ts'
import { drainMbs, fill, valuesOf } from './workload.ts'

const RUNS = 5

/** At this rate a node uploads an object about every four seconds. */
const RATE = 1000
const SEND_BYTES = 4096
const TURN_SECONDS = 8

const RECORD_BYTES = 1024
const LARGE_BYTES = 512 * MIB
const SMALL_BYTES = 4 * MIB
const READERS = 16
const CACHE_METRIC = 'tidemark_archive_cache_bytes'

const NEVER = new AbortController().signal

export const archiveProduce: Case = {
  name: 'archive, produce',
  run: () => withStore((s3) => withArchivingNode(s3, [], (archiving) => withNode((plain) => compareSends(archiving, plain)))),
}

export const archiveReads: Case = {
  name: 'archive, reads and restores',
  run: () =>
    withStore((s3) =>
      withArchivingNode(s3, ['--set', 'retention_check=1s'], async (tm, node) => {
        await fillTiered(tm, 'large', LARGE_BYTES)
        await fillTiered(tm, 'small', SMALL_BYTES)
        return [await compareReads(s3, tm, node), await peakCache(tm, node), await compareRestores(tm)]
      }),
    ),
}

async function withStore<T>(work: (s3: S3Server) => Promise<T>): Promise<T> {
  const s3 = await startS3Server()
  if (s3 === undefined) throw new Error(S3_SERVER_MISSING)
  Object.assign(process.env, s3.env)
  try {
    return await work(s3)
  } finally {
    await s3.close()
  }
}

function withArchivingNode<T>(s3: S3Server, flags: readonly string[], work: (tm: Tidemark, node: NodeProcess) => Promise<T>): Promise<T> {
  return withNode(work, flags, { ...s3.env, TIDEMARK_ARCHIVE_URL: `s3://${s3.bucket}`, TIDEMARK_ARCHIVE_ENDPOINT: s3.endpoint })
}

/** The turns alternate, so that changes in machine load affect both nodes equally. Turn 0 is a warm-up. */
async function compareSends(archiving: Tidemark, plain: Tidemark): Promise<Result[]> {
  for (const tm of [archiving, plain]) await tm.admin.createTopic('t', { partitions: 1 })
  const [ours, baseline] = [new Latencies(), new Latencies()]
  for (let turn = 0; turn <= RUNS; turn++) {
    await sendTurn(archiving, turn === 0 ? new Latencies() : ours)
    await sendTurn(plain, turn === 0 ? new Latencies() : baseline)
  }
  const { sizeBytes = 0 } = (await archiving.admin.archive.status({ topics: ['t'] })).topics[0]?.partitions[0] ?? {}
  return [
    ratioResult({
      name: 'archive: durable send at 1,000 records/s of 4 KiB, p99',
      ours: ours.percentiles.p99,
      baseline: baseline.percentiles.p99,
      unit: 'ms',
      against: 'a node without an archive',
      budget: '≤ 1.10',
      atMost: 1.1,
      figures: { ...asFigures(ours.percentiles), 'baseline p50': baseline.percentiles.p50, 'archived MiB': sizeBytes / MIB },
    }),
  ]
}

async function sendTurn(tm: Tidemark, latencies: Latencies): Promise<void> {
  await nextTurn()
  await using producer = tm.producer()
  const values = valuesOf(SEND_BYTES)
  const sends: Promise<void>[] = []
  await paced(RATE, RATE * TURN_SECONDS, (dueMs) => {
    sends.push(producer.send('t', { value: values[sends.length % values.length] as Buffer }).then(() => latencies.note(dueMs)))
  })
  await Promise.all(sends)
}

/** Creates a topic whose records are only in the archive. */
async function fillTiered(tm: Tidemark, topic: string, bytes: number): Promise<void> {
  await tm.admin.createTopic(topic, { partitions: 1, durability: 'replicated' })
  await fill(tm, topic, { recordBytes: RECORD_BYTES, recordCount: bytes / RECORD_BYTES, batchBytes: 256 * 1024 })
  await tm.admin.alterConfigs(topic, { set: { 'local.retention.ms': '0' } })
  while ((await tm.admin.offsets(topic))[0]?.sizeBytes !== 0) await sleep(200, nodeTimers)
}

async function compareReads(s3: S3Server, tm: Tidemark, node: NodeProcess): Promise<Result> {
  const [{ clusterId }, { topicId }] = await Promise.all([tm.admin.describeCluster(), tm.admin.describeTopic('large')])
  const store = await openStore({ url: `s3://${s3.bucket}`, endpoint: s3.endpoint, region: undefined }, nodeRuntime())
  const folder = `${clusterId}/topics/${topicId}/`
  const [reads, downloads]: [number[], number[]] = [[], []]
  await drainMbs(tm, 'large')
  await downloadMbs(store, folder)
  const { figures } = await withCost([node.pid], { count: (RUNS * LARGE_BYTES) / RECORD_BYTES, bytes: RECORD_BYTES }, async () => {
    for (let run = 0; run < RUNS; run++) {
      reads.push(await drainMbs(tm, 'large'))
      downloads.push(await downloadMbs(store, folder))
    }
  })
  store.close()
  return ratioResult({
    name: 'archive: consume 512 MiB of 1 KiB records',
    ours: median(reads),
    range: [Math.min(...reads), Math.max(...reads)],
    baseline: median(downloads),
    unit: 'MB/s',
    against: 'downloading the same objects, one after the other',
    budget: '≥ 0.60',
    atLeast: 0.6,
    figures: { 'node CPU-s/GB': figures['node CPU-s/GB'] as number },
  })
}

async function downloadMbs(store: ObjectStore, folder: string): Promise<number> {
  const objects = (await Array.fromAsync(store.list(folder, NEVER))).filter(({ key }) => key.endsWith('.log'))
  const ms = await timed(async () => {
    for (const { key } of objects) await store.get(key, undefined, NEVER)
  })
  return objects.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0) / 1e3 / ms
}

/** Each reader consumes its own part of the topic, and together they would read ahead twice what the cache holds. */
async function peakCache(tm: Tidemark, node: NodeProcess): Promise<Result> {
  const share = LARGE_BYTES / RECORD_BYTES / READERS
  const read = async (_: unknown, at: number): Promise<void> => {
    const range = { start: { offset: () => BigInt(at * share) }, end: { offset: () => BigInt((at + 1) * share) } }
    let count = 0
    for await (const { messages } of tm.consumer('large', range).batches()) count += messages.length
    if (count !== share) throw new Error(`a reader got ${count} of ${share} records`)
  }
  const done = new AbortController()
  const reading = Promise.all(Array.from({ length: READERS }, read)).finally(() => done.abort())
  let peakBytes = 0
  while (!done.signal.aborted) peakBytes = Math.max(peakBytes, await node.metric(CACHE_METRIC))
  await reading
  return withinBudget({ name: `archive: peak cache size with ${READERS} consumers`, ours: peakBytes / MIB, baseline: 64, unit: 'MiB' })
}

async function compareRestores(tm: Tidemark): Promise<Result> {
  const times = { small: [] as number[], large: [] as number[] }
  for (let run = 0; run <= 2 * RUNS; run++) {
    for (const topic of ['small', 'large'] as const) {
      const copy = `${topic}-${run}`
      const ms = await timed(async () => {
        await tm.admin.archive.restoreTopic(topic, { as: copy })
        for await (const _message of tm.consumer(copy, { start: 'earliest' })) break
      })
      if (run > 0) times[topic].push(ms)
      // This also ends the copying of its objects, which would slow down the next restore.
      await tm.admin.deleteTopic(copy)
      await sleep(500, nodeTimers)
    }
  }
  return ratioResult({
    name: 'archive: restore 512 MiB and read the first record',
    ours: median(times.large),
    range: [Math.min(...times.large), Math.max(...times.large)],
    baseline: median(times.small),
    unit: 'ms',
    against: 'the same with 4 MiB',
    budget: '≤ 1.5',
    atMost: 1.5,
  })
}
