/**
 * Tests a file system that accepts writes but cannot persist them: ext4 in a sparse file on a smaller disk. The kernel reports the error
 * once, on fsync, and the next fsync succeeds although the bytes are lost. The in-memory equivalent is E02 in test/log/faults.test.ts.
 */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, expect, it } from 'vitest'
import { DataDir } from '../../../log/directory/data-dir.ts'
import type { PartitionLog } from '../../../log/partition-log.ts'
import { nodeFiles } from '../../../runtime/node-files.ts'
import { canRun } from '../../support/commands.ts'
import { batchOf, configOf, contentOf, createWorld, openOrders, type TestWorld } from '../../log/support.ts'

const DISK_BYTES = 6 * 1024 * 1024
const VALUE_BYTES = 100_000

let place: string | undefined

afterEach(() => {
  if (place === undefined) return
  // Unmount lazily, because a failed test may still have files open.
  for (const mounted of ['files', 'disk']) canRun('umount', '--lazy', join(place, mounted))
  rmSync(place, { recursive: true })
  place = undefined
})

/**
 * Mounts a file system that is larger than the disk below it. Returns the mount point, or undefined if this process lacks permission to
 * mount.
 */
function mountLyingDisk(): string | undefined {
  place = mkdtempSync(join(tmpdir(), 'tidemark-failed-sync-'))
  const disk = join(place, 'disk')
  mkdirSync(disk)
  mkdirSync(join(place, 'files'))
  const isThere =
    canRun('mount', '-t', 'tmpfs', '-o', `size=${DISK_BYTES}`, 'tmpfs', disk) &&
    canRun('truncate', '-s', '64M', join(disk, 'image')) &&
    canRun('mkfs.ext4', '-q', '-F', '-O', '^has_journal', join(disk, 'image')) &&
    mountFiles(place)
  return isThere ? join(place, 'files') : undefined
}

function mountFiles(at: string): boolean {
  return canRun('mount', '-o', 'loop', join(at, 'disk/image'), join(at, 'files'))
}

/** Remounts the file system to drop the page cache, so that only data on disk remains. */
function forgetMemory(at: string): void {
  expect(canRun('umount', join(at, 'files'))).toBe(true)
  expect(mountFiles(at)).toBe(true)
}

function open(path: string): Promise<DataDir> {
  const { runtime }: TestWorld = createWorld()
  return DataDir.open(path, { runtime: { ...runtime, files: nodeFiles }, tailCacheBytes: 0, openFilesMax: 16, diskMinFreeBytes: 0 })
}

const config = configOf({ segmentBytes: 1024 * 1024 })

const valueOf = (offset: number): string => `${offset}:`.padEnd(VALUE_BYTES, 'x')

/** Appends until a write fails. Returns the number of acknowledged records and the error. */
async function fill(log: PartitionLog): Promise<{ acknowledged: number; error: unknown }> {
  for (let offset = 0; ; offset++) {
    try {
      log.append(batchOf([valueOf(offset)]), { leaderEpoch: 0 })
      await log.flush()
    } catch (error) {
      return { acknowledged: offset, error }
    }
  }
}

it('E02 a failed fsync fails the data directory, and the records that a restart reports as durable are on disk', async (context) => {
  const path = mountLyingDisk()
  if (path === undefined || place === undefined) return context.skip('needs the right to mount file systems, and mkfs.ext4')
  const data = join(path, 'data')
  const dir = await open(data)
  const log = await openOrders(dir, config)
  const { acknowledged, error } = await fill(log)
  expect(acknowledged).toBeGreaterThan(10)
  expect(acknowledged * VALUE_BYTES).toBeLessThan(DISK_BYTES)
  expect(error).toMatchObject({ code: 'STORAGE_FAILED' })
  expect(dir.failure).toMatchObject({ code: 'STORAGE_FAILED' })
  expect(() => log.append(batchOf(['refused']), { leaderEpoch: 0 })).toThrow(expect.objectContaining({ code: 'STORAGE_FAILED' }))
  await dir.close()

  // The disk has free space again. The page cache still holds the pages that failed to be written, marked as clean.
  expect(canRun('mount', '-o', 'remount,size=100M', join(place, 'disk'))).toBe(true)
  const again = await open(data)
  expect(again.owner.wasCleanShutdown).toBe(false)
  const found = await openOrders(again, config)
  const claimed = await contentOf(found, 0, found.flushedOffset)
  expect(claimed.length).toBeGreaterThanOrEqual(acknowledged)
  for (const [offset, value] of claimed) expect(value === valueOf(offset), `offset ${offset}`).toBe(true)

  // Any data that recovery did not rewrite to disk is lost with the page cache.
  await again.close()
  forgetMemory(place)
  const last = await open(data)
  const kept = await contentOf(await openOrders(last, config))
  expect(kept.length).toBe(claimed.length)
  for (const [offset, value] of kept) expect(value === valueOf(offset), `offset ${offset}`).toBe(true)
  await last.close()
})
