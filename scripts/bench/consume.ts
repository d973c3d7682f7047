/** Consume throughput from the tail cache, the page cache and the disk, compared with a bare gRPC stream and with plain file reads. */
import { execFileSync } from 'node:child_process'
import { createReadStream } from 'node:fs'
import { open, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { connect, type CompressionName } from '../../client/index.ts'
import { NodeProcess } from '../../test/support/node-process.ts'
import { streamDownMbs, tcpCopyMbs } from './baselines.ts'
import { type Case, inDirectory, MIB, measured, medianOf, type Result, ratioResult, timed, withCost, withNode } from './harness.ts'
import { drainMbs, fill, type Load, sizeOf } from './workload.ts'

const RUNS = 5
const TOTAL_BYTES = 256 * MIB
/** The metric that counts fetches that miss the tail cache. */
const COLD_READS = 'tidemark_fetch_cold_reads_total'
const BATCH_BYTES = 256 * 1024

/** Benchmarks a consumer without lag, whose batches are served from the node's memory. */
export const consumeTail: Case = {
  name: 'consume at the tail',
  run: async () => {
    const results: Result[] = []
    for (const compression of ['none', 'zstd', 'lz4'] as const)
      for (const recordBytes of [100, 1024]) results.push(await fromMemory(recordBytes, compression))
    return results
  },
}

function fromMemory(recordBytes: number, compression: CompressionName): Promise<Result> {
  const totalBytes = compression === 'none' ? TOTAL_BYTES : 64 * MIB
  const load: Load = { recordBytes, recordCount: Math.floor(totalBytes / recordBytes), batchBytes: BATCH_BYTES, compression }
  return withNode(
    async (tm, node) => {
      await tm.admin.createTopic('t', { partitions: 1, durability: 'replicated' })
      await fill(tm, 't', load)
      await drainMbs(tm, 't')
      const coldBefore = await node.metric(COLD_READS)
      const { done, figures } = await withCost([node.pid], { count: RUNS * load.recordCount, bytes: recordBytes }, () =>
        measured(RUNS, () => drainMbs(tm, 't')),
      )
      const coldCount = (await node.metric(COLD_READS)) - coldBefore
      const baseline = await medianOf(RUNS, () => streamDownMbs(8 * MIB, totalBytes, 2))
      const tcp = await medianOf(3, () => tcpCopyMbs('down', totalBytes))
      return ratioResult({
        name: `consume from the tail cache, ${sizeOf(recordBytes)} records${compression === 'none' ? '' : `, ${compression}`}`,
        ...done,
        baseline,
        unit: 'MB/s',
        against: 'grpc-js stream of 8 MiB answers, nothing read',
        ...(compression === 'none' && recordBytes === 1024 && { budget: '≥ 0.60', atLeast: 0.6 }),
        figures: { ...figures, 'TCP copy MB/s': tcp, 'of the TCP copy': done.ours / tcp, 'reads from files': coldCount },
      })
    },
    ['--set', 'limits.tail_cache=512MiB'],
  )
}

/** Benchmarks a lagging consumer, whose batches are read from segment files in the page cache or on disk. */
export const consumeCold: Case = {
  name: 'consume cold',
  run: async () => [...(await fromFiles(1024)), ...(await fromFiles(100))],
}

function fromFiles(recordBytes: number): Promise<Result[]> {
  return inDirectory(async (directory) => {
    const dataDir = join(directory, 'data')
    const node = await NodeProcess.start(dataDir, ['--log-level', 'warn', '--set', 'limits.tail_cache=0B'])
    try {
      await using tm = await connect(node.address)
      await tm.admin.createTopic('t', { partitions: 1, durability: 'replicated' })
      const load = { recordBytes, recordCount: Math.floor(TOTAL_BYTES / recordBytes), batchBytes: BATCH_BYTES }
      await fill(tm, 't', load)
      const folder = join(dataDir, 'topics/t-0')
      const files = (await readdir(folder)).filter((name) => name.endsWith('.log')).map((name) => join(folder, name))
      const cases = [
        { from: 'files in the page cache', prepare: async () => {} },
        { from: 'files on the disk', prepare: () => evict(files) },
      ]
      const stream = await medianOf(RUNS, () => streamDownMbs(8 * MIB, TOTAL_BYTES, 2))
      const results: Result[] = []
      for (const { from, prepare } of cases) {
        const reading = await medianOf(RUNS, () => prepare().then(() => readMbs(files)))
        const { done, figures } = await withCost([node.pid], { count: RUNS * load.recordCount, bytes: recordBytes }, () =>
          measured(RUNS, () => prepare().then(() => drainMbs(tm, 't'))),
        )
        const name = `consume, ${from}, ${sizeOf(recordBytes)} records`
        const isLarge = recordBytes === 1024
        const shared = { name, ...done, unit: 'MB/s', figures }
        results.push(
          ratioResult({
            ...shared,
            baseline: reading,
            against: 'reading the files in one process',
            ...(isLarge && { budget: '≥ 0.50', atLeast: 0.5 }),
          }),
        )
        if (from === 'files in the page cache')
          results.push(
            ratioResult({
              ...shared,
              name: `${name}, beside the wire`,
              baseline: stream,
              against: 'grpc-js stream of 8 MiB answers, nothing read',
              ...(isLarge && { budget: '≥ 0.60', atLeast: 0.6 }),
            }),
          )
      }
      return results
    } finally {
      await node.stop()
    }
  })
}

async function readMbs(files: readonly string[]): Promise<number> {
  const elapsedMs = await timed(async () => {
    for (const file of files) for await (const _chunk of createReadStream(file, { highWaterMark: MIB }));
  })
  return TOTAL_BYTES / 1e6 / (elapsedMs / 1000)
}

/** Evicts the files from the page cache. They are fsynced first, because dirty pages cannot be evicted. */
async function evict(files: readonly string[]): Promise<void> {
  for (const file of files) {
    const handle = await open(file, 'r')
    await handle.sync()
    await handle.close()
    execFileSync('dd', [`if=${file}`, 'iflag=nocache', 'count=0', 'status=none'])
  }
}
