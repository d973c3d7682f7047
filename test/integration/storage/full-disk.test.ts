/** A node on a real file system that runs out of space. */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, expect, it } from 'vitest'
import { type Tidemark, TidemarkError } from '../../../client/index.ts'
import { openLevelRaftStore } from '../../../controller/quorum/level-raft-store.ts'
import { nodeFiles } from '../../../runtime/node-files.ts'
import { startTidemark, type TestTidemark } from '../../../testing/index.ts'
import { freePort } from '../../support/node-process.ts'
import { canRun } from '../../support/commands.ts'
import { entryOf, stateOf, textsOf } from '../../conformance/raft-store.ts'

const DISK_BYTES = 24 * 1024 * 1024
const VALUE = Buffer.alloc(100_000, 7)

let mounted: string | undefined
let node: TestTidemark | undefined

afterEach(async () => {
  await node?.close()
  if (mounted !== undefined) execFileSync('umount', [mounted])
  if (mounted !== undefined) rmSync(mounted, { recursive: true })
  node = mounted = undefined
})

/** Mounts a small tmpfs. Returns the mount point, or undefined if this process lacks permission to mount. */
function mountSmallDisk(): string | undefined {
  const path = mkdtempSync(join(tmpdir(), 'tidemark-full-'))
  if (canRun('mount', '-t', 'tmpfs', '-o', `size=${DISK_BYTES}`, 'tmpfs', path)) return (mounted = path)
  rmSync(path, { recursive: true })
  return undefined
}

/** Produces until the disk is full and returns the acknowledged offsets. */
async function fill(tm: Tidemark): Promise<bigint[]> {
  const acknowledged: bigint[] = []
  const producer = tm.producer({ deliveryTimeout: '10s' })
  for (;;) {
    try {
      acknowledged.push((await producer.send('full', { value: VALUE })).offset)
    } catch (error) {
      expect(TidemarkError.is(error) && error.code).toBe('DELIVERY_TIMED_OUT')
      expect((error as TidemarkError).cause).toMatchObject({ code: 'DISK_FULL' })
      expect((error as TidemarkError).message).toContain('DISK_FULL')
      return acknowledged
    }
  }
}

it('opening a quorum store on a full disk fails with DISK_FULL rather than as an unusable store', async (context) => {
  const path = mountSmallDisk()
  if (path === undefined) return context.skip('needs the right to mount a file system')
  const open = (): ReturnType<typeof openLevelRaftStore> => openLevelRaftStore(join(path, 'controller'), nodeFiles)
  await (await open()).close()
  const rest = join(path, 'rest')
  expect(() => writeFileSync(rest, Buffer.alloc(DISK_BYTES))).toThrow(/ENOSPC/)
  await expect(open()).rejects.toMatchObject({ code: 'DISK_FULL' })
  rmSync(rest)
  await (await open()).close()
})

it('a quorum store retries a save until there is free space, and keeps its earlier entries', async (context) => {
  const path = mountSmallDisk()
  if (path === undefined) return context.skip('needs the right to mount a file system')
  const rest = join(path, 'rest')
  let fullCount = 0
  const whenFull = async (): Promise<void> => {
    // Free the space only after the second attempt has also failed.
    if (++fullCount === 2) rmSync(rest)
  }
  const open = (): ReturnType<typeof openLevelRaftStore> => openLevelRaftStore(join(path, 'controller'), nodeFiles, whenFull)
  const store = await open()
  await store.load()
  const entries = [1, 2, 3, 4, 5].map((index) => entryOf(index, 1, String(index).repeat(50_000)))
  const save = (from: number, to: number): Promise<void> => store.save({ hardState: stateOf(1, 1), entries: entries.slice(from, to) })
  await save(0, 2)
  expect(() => writeFileSync(rest, Buffer.alloc(DISK_BYTES))).toThrow(/ENOSPC/)
  await save(2, 4)
  expect(fullCount).toBe(2)
  await save(4, 5)
  await store.close()
  const again = await open()
  expect(textsOf((await again.load()).entries)).toEqual(textsOf(entries))
  await again.close()
})

it('E01 rejects writes with DISK_FULL, serves reads and deletions, resumes when space is freed, and loses nothing across a restart', async (context) => {
  const path = mountSmallDisk()
  if (path === undefined) return context.skip('needs the right to mount a file system')
  node = await startTidemark({
    port: await freePort(),
    storage: { path: join(path, 'data') },
    config: { limits: { diskMinFreeBytes: 1024 * 1024 } },
  })
  const tm = await node.connect()
  const configs = { 'segment.bytes': '1MiB', 'file.delete.delay.ms': '0ms' }
  await tm.admin.createTopic('full', { partitions: 1, configs })
  const acknowledged = await fill(tm)
  expect(acknowledged.length).toBeGreaterThan(100)

  const address = node.address
  const health = async (): Promise<unknown> => (await fetch(`http://${address}/healthz`)).json()
  expect(await health()).toMatchObject({ status: 'unhealthy', ready: true, reasons: [{ code: 'DISK_FULL' }] })
  const read = async (from: Tidemark): Promise<bigint[]> => {
    const messages = await Array.fromAsync(from.consumer('full', { start: 'earliest', end: 'now' }))
    expect(messages.every(({ raw }) => raw?.equals(VALUE))).toBe(true)
    return messages.map(({ offset }) => offset)
  }
  expect(await read(tm)).toEqual(acknowledged)

  const patient = tm.producer({ deliveryTimeout: '60s' }).send('full', { value: VALUE })
  await tm.admin.deleteRecords('full', 0, 150n)
  expect((await patient).offset).toBe(BigInt(acknowledged.length))
  expect(await health()).toMatchObject({ status: 'healthy', reasons: [] })

  await node.restart()
  const again = await node.connect()
  expect(await read(again)).toEqual([...acknowledged, BigInt(acknowledged.length)].filter((offset) => offset >= 150n))
})

it('E01 with zero free bytes, keeps running, serves reads, and commits a pending metadata change when space is freed', async (context) => {
  const path = mountSmallDisk()
  if (path === undefined) return context.skip('needs the right to mount a file system')
  node = await startTidemark({
    port: await freePort(),
    storage: { path: join(path, 'data') },
    config: { limits: { diskMinFreeBytes: 1024 * 1024 } },
  })
  const tm = await node.connect()
  await tm.admin.createTopic('full', { partitions: 1 })
  await tm.producer().send('full', { value: VALUE })
  const rest = join(path, 'rest')
  expect(() => writeFileSync(rest, Buffer.alloc(DISK_BYTES))).toThrow(/ENOSPC/)
  // Create a topic whose metadata is larger than the space already allocated to the Raft log's file.
  const created = tm.admin.createTopic('wide', { partitions: 300 }).then(() => 'created')
  const address = node.address
  const reasons = async (): Promise<unknown> => ((await (await fetch(`http://${address}/healthz`)).json()) as { reasons: unknown }).reasons
  await expect.poll(reasons, { timeout: 30_000 }).toMatchObject([{ code: 'DISK_FULL' }])
  const messages = await Array.fromAsync(tm.consumer('full', { start: 'earliest', end: 'now' }))
  expect(messages).toHaveLength(1)
  rmSync(rest)
  expect(await created).toBe('created')
  expect((await tm.producer({ deliveryTimeout: '1m' }).send('full', { value: VALUE })).offset).toBe(1n)
  await node.restart()
  expect((await (await node.connect()).admin.listTopics()).map(({ name }) => name).sort()).toEqual(['full', 'wide'])
})
