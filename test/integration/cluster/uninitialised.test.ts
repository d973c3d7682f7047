/**
 * S25: uninitialised memory never reaches the disk or the network.
 *
 * The tests fill unsafe buffer allocations with a known byte. They either run twice with different bytes and compare the files, where any
 * difference reveals an unwritten byte, or search the output for a marker.
 */
import { mkdtemp, readdir, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { openLevelRaftStore } from '../../../controller/quorum/level-raft-store.ts'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import { type RunningNode, startNode } from '../../../broker/node/server.ts'
import { connect, type Tidemark } from '../../../client/index.ts'
import { COMPRESSIONS } from '../../../protocol/compression/compression.ts'
import { nodeRuntime } from '../../../runtime/node.ts'
import { nodeFiles } from '../../../runtime/node-files.ts'
import { streamOf } from '../../support/random.ts'
import { MemoryFiles } from '../../../testing/memory-files.ts'
import { LogAtWork } from '../../crash/log-at-work.ts'
import { QuorumAtWork } from '../../crash/quorum-at-work.ts'
import { batchesOf, compact, compactedConfig, keyedBatch, roll } from '../../log/compaction-support.ts'
import { createWorld, openDir, openOrders } from '../../log/support.ts'
import { TcpProxy } from '../tcp-proxy.ts'

const SEEDS = Array.from({ length: 12 }, (_, at) => at + 1)

/** A run of the fill byte that is too long to occur by chance. */
const MARK = Buffer.alloc(5, 0xa5)

/** Fills all later unsafe buffer allocations with `byte`. */
function fillUnwritten(byte: number): void {
  for (const name of ['allocUnsafe', 'allocUnsafeSlow'] as const)
    vi.spyOn(Buffer, name).mockImplementation((size) => Buffer.alloc(size, byte))
}

/** Runs `work` twice, with different fill bytes, and returns both results. */
async function ofBoth<T>(work: () => Promise<T>): Promise<[T, T]> {
  const both: T[] = []
  for (const byte of [0xa5, 0x5a]) {
    fillUnwritten(byte)
    both.push(await work())
    vi.restoreAllMocks()
  }
  return both as [T, T]
}

afterEach(() => {
  vi.restoreAllMocks()
})

describe('S25 uninitialised memory does not reach the disk:', () => {
  it.each(SEEDS)('a log workload with indexes, snapshots, checkpoints, compaction and recovery, seed %i', async (seed) => {
    const [one, other] = await ofBoth(async () => {
      const moments: string[] = []
      await new LogAtWork(seed, (files) => void moments.push(files.digest())).work(60)
      return moments
    })
    expect(one.length).toBeGreaterThan(100)
    expect(other).toEqual(one)
  })

  it.each(COMPRESSIONS)('batches with compression %s, read from disk and compacted', async (compression) => {
    const [one, other] = await ofBoth(async () => {
      const world = createWorld()
      const log = await openOrders(await openDir(world), compactedConfig())
      for (let n = 0; n < 40; n++) {
        log.append(
          await keyedBatch(
            [
              [`k${n % 7}`, 'v'.repeat(n * 5)],
              [`once ${n}`, null],
            ],
            { compression },
          ),
          { leaderEpoch: 0 },
        )
        await log.flush()
      }
      const before = await batchesOf(log)
      await roll(log, world)
      const { removedCount } = await compact(log, world)
      return { removedCount, before, after: await batchesOf(log), files: world.files.digest() }
    })
    expect(one.removedCount).toBeGreaterThan(10)
    expect(other).toEqual(one)
  })

  it('the check detects a single uninitialised byte', async () => {
    const [one, other] = await ofBoth(async () => {
      const files = new MemoryFiles()
      const handle = await files.open('/file', 'create')
      const piece = Buffer.allocUnsafe(4)
      piece.fill(1, 0, 3)
      await handle.write([piece], 0)
      return files.digest()
    })
    expect(other).not.toBe(one)
  })
})

describe('S25 on a real disk and a real connection:', () => {
  let directory: string

  beforeEach(async () => {
    directory = await mkdtemp(join(tmpdir(), 'tidemark-unwritten-'))
  })

  afterEach(() => rm(directory, { recursive: true }))

  async function markedFiles(): Promise<string[]> {
    const files = (await readdir(directory, { recursive: true, withFileTypes: true })).filter((entry) => entry.isFile())
    expect(files.length).toBeGreaterThan(3)
    const contents = await Promise.all(files.map(async (file) => [file.name, await readFile(join(file.parentPath, file.name))] as const))
    return contents.filter(([, content]) => content.includes(MARK)).map(([name]) => name)
  }

  /** Starts a node and a client, and captures all traffic between them. The tail cache is disabled, so reads come from disk. */
  async function overWire(): Promise<{ tm: Tidemark; wire: TcpProxy; node: RunningNode; heard: readonly Buffer[] }> {
    const heard: Buffer[] = []
    const wire = await TcpProxy.start(0, (chunk) => void heard.push(chunk))
    const config = defaultNodeConfig({
      listen: [{ host: '127.0.0.1', port: 0 }],
      advertise: [{ host: '127.0.0.1', port: wire.port }],
      dataDir: directory,
      limits: { tailCacheBytes: 0 },
    })
    const node = await startNode(config, nodeRuntime())
    wire.targetPort = node.port
    return { tm: await connect(wire.address), wire, node, heard }
  }

  it('the quorum store and its snapshots', async () => {
    fillUnwritten(MARK[0] as number)
    const store = await openLevelRaftStore(directory, nodeFiles)
    await store.load()
    const work = new QuorumAtWork(streamOf(3, 'quorum'))
    for (let n = 0; n < 60; n++) await work.step(store)
    await store.close()
    expect(await markedFiles()).toEqual([])
  })

  it("produce requests, fetch responses and all of a node's files", async () => {
    fillUnwritten(MARK[0] as number)
    const { tm, wire, node, heard } = await overWire()
    await tm.admin.createTopic('t', { partitions: 2, configs: { 'segment.bytes': '64KiB' } })
    const sent: string[] = []
    for (const compression of COMPRESSIONS) {
      const producer = tm.producer({ compression, batchBytes: 10_000 })
      const values = Array.from({ length: 40 }, (_, n) => `${compression} ${'x'.repeat(n * 40)}`)
      await Promise.all(values.map((value, n) => producer.send('t', { key: String(n), value })))
      sent.push(...values)
    }
    const read = await Array.fromAsync(tm.consumer('t', { start: 'earliest', end: 'now' }), ({ value }) => String(value))
    expect(read.toSorted()).toEqual(sent.toSorted())
    await tm.close()
    await node.close()
    await wire.close()
    expect(Buffer.concat(heard).length).toBeGreaterThan(50_000)
    expect(Buffer.concat(heard).includes(MARK)).toBe(false)
    expect(await markedFiles()).toEqual([])
  })

  it('the check detects a few uninitialised bytes', async () => {
    fillUnwritten(MARK[0] as number)
    const { tm, wire, node, heard } = await overWire()
    await tm.admin.createTopic('t')
    await tm.producer().send('t', { value: Buffer.allocUnsafe(10) })
    await tm.close()
    await node.close()
    await wire.close()
    expect(Buffer.concat(heard).includes(MARK)).toBe(true)
    expect(await markedFiles()).not.toEqual([])
  })
})
