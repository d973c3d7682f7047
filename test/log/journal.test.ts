import { basename } from 'node:path'
import { describe, expect, it } from 'vitest'
import type { DataDir, DataDirOptions } from '../../log/directory/data-dir.ts'
import { parseJsonFile } from '../../log/directory/data-dir-files.ts'
import { decodeRecords } from '../../log/journal/journal-format.ts'
import { journalFiles } from '../../log/journal/journal-replay.ts'
import type { PartitionLog } from '../../log/partition-log.ts'
import type { TopicConfig } from '../../protocol/settings/topic-config.ts'
import { writeFileAtomic } from '../../runtime/atomic-file.ts'
import { flipsOf } from './flips.ts'
import {
  batchOf,
  configOf,
  contentOf,
  crashed,
  createWorld,
  DATA,
  flipBit,
  NOW,
  openDir,
  overwrite,
  put,
  readWhole,
  type TestWorld,
  TOPIC_ID,
  turns,
} from './support.ts'

const CONFIG = configOf({ segmentBytes: 1 << 24 })
const SEGMENT = '00000000000000000000.log'

function openLog(dir: DataDir, partition: number, config = CONFIG): Promise<PartitionLog> {
  return dir.openLog({ topic: 'orders', topicId: TOPIC_ID, partition, config })
}

function putAll(logs: readonly PartitionLog[], value: string): Promise<unknown> {
  return Promise.all(logs.map((log) => put(log, value)))
}

/** Opens four logs whose segments hold the records `a` and `b`, and whose next appends go to the journal. */
async function started(config: TopicConfig = CONFIG, options: Partial<DataDirOptions> = {}, count = 4) {
  const world = createWorld()
  const dir = await openDir(world, { journal: { maxBytes: 1 << 22, logsMin: 4 }, ...options })
  await dir.owner.claim(1)
  const logs = await Promise.all(Array.from({ length: count }, (_, partition) => openLog(dir, partition, config)))
  await putAll(logs, 'a')
  await putAll(logs, 'b')
  await turns()
  return { world, files: world.files, dir, logs, log: logs[0] as PartitionLog }
}

async function valuesOf(log: PartitionLog): Promise<string[]> {
  return (await contentOf(log)).map(([, value]) => value)
}

async function recovered(world: TestWorld, partition = 0): Promise<string[]> {
  return valuesOf(await openLog(await openDir(world), partition))
}

async function segmentBytes({ files }: TestWorld, partition = 0): Promise<number | undefined> {
  return (await files.stat(`${DATA}/topics/orders-${partition}/${SEGMENT}`))?.sizeBytes
}

async function isRefusedByOlderReleases({ files }: TestWorld): Promise<boolean> {
  return parseJsonFile(await readWhole(files, `${DATA}/meta.properties.json`)) === undefined
}

/** Blocks the next checkpoint before its last step, until `released` is resolved. */
function holdCheckpoint({ files }: TestWorld) {
  const [reached, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const rename = files.rename.bind(files)
  files.rename = async (from, to) => {
    if (to.endsWith('checkpoint.json')) {
      reached.resolve()
      await released.promise
    }
    return rename(from, to)
  }
  return { reached, released }
}

describe('the journal', () => {
  it('makes appends to 100 logs durable with one write and one fsync', async () => {
    const { world, files, logs } = await started(CONFIG, {}, 100)
    files.counts.clear()
    await putAll(logs, 'c')
    expect([files.counts.get('write'), files.counts.get('datasync')]).toEqual([1, 1])
    const dir = await openDir(crashed(world))
    for (const { partition } of logs) expect(await valuesOf(await openLog(dir, partition))).toEqual(['a', 'b', 'c'])
  })

  it('is not used by fewer logs than the minimum, or when its limit is 0', async () => {
    for (const { files, logs } of [await started(CONFIG, {}, 3), await started(CONFIG, { journal: { maxBytes: 0, logsMin: 1 } })]) {
      await putAll(logs, 'c')
      expect(await files.stat(`${DATA}/journal`)).toBeUndefined()
    }
  })

  it('takes the frequent tiny writes of a single log, whose fsyncs then rarely change the file size', async () => {
    const { world, files, log } = await started(CONFIG, {}, 1)
    const sizes = new Set<number | undefined>()
    for (let count = 0; count < 500; count++) {
      await put(log, 'c')
      const [file] = await journalFiles(files, DATA)
      if (count >= 300) sizes.add((await files.stat(file?.path ?? 'no journal'))?.sizeBytes)
    }
    expect(sizes.size).toBeLessThan(8)
    expect(sizes).not.toContain(undefined)
    expect(await recovered(crashed(world))).toHaveLength(502)
  })

  it('starts its next file before the current one expires, so that no append needs an fsync of its own', async () => {
    const { world, files, logs } = await started()
    world.time.advance(29_500)
    await putAll(logs, 'c')
    await turns(100)
    world.time.advance(600)
    await turns(100)
    files.counts.clear()
    await putAll(logs, 'd')
    expect(files.counts.get('datasync')).toBe(1)
  })

  it('needs no fsync for a retention check that deletes nothing', async () => {
    const { files, logs, log } = await started()
    await putAll(logs, 'c')
    files.counts.clear()
    expect([await log.applyRetention(3), await log.retentionOffset(3, 0.5)]).toEqual([0, 0])
    expect(files.counts.get('datasync')).toBeUndefined()
  })

  it('changes no file after a log was closed during a retention check', async () => {
    const { files, log } = await started(configOf({ segmentBytes: 100, retentionBytes: 1 }))
    await log.checkpoint()
    const applied = log.applyRetention(2)
    // The check is queued after a few microtasks, and runs in the next turn.
    for (let tick = 0; tick < 20; tick++) await Promise.resolve()
    await log.close()
    files.counts.clear()
    await applied
    expect([...files.counts]).toEqual([])
  })

  it('acknowledges appends while the log start offset advances, and keeps them after a crash', async () => {
    const { world, files, logs, log } = await started()
    await putAll(logs, 'c')
    const { reached, released } = holdCheckpoint(world)
    const deleted = log.deleteRecordsBefore(1)
    await reached.promise
    log.append(batchOf(['d']), { leaderEpoch: 0 })
    await turns()
    expect(log.flushedOffset).toBe(4)
    expect(await recovered(createWorld(files.imageAfterCrash({ keep: () => false })))).toEqual(['a', 'b', 'c', 'd'])
    released.resolve()
    await deleted
    expect(await recovered(crashed(world))).toEqual(['b', 'c', 'd'])
  })

  it('acknowledges appends during the checkpoint that follows 64 MiB', async () => {
    const { world, log } = await started(configOf({ segmentBytes: 1 << 28, maxMessageBytes: 1 << 24 }))
    const { reached, released } = holdCheckpoint(world)
    for (let count = 0; count < 8; count++) await put(log, 'x'.repeat(1 << 23))
    log.append(batchOf(['c']), { leaderEpoch: 0 })
    await reached.promise
    log.append(batchOf(['d']), { leaderEpoch: 0 })
    await turns()
    expect(log.flushedOffset).toBe(12)
    released.resolve()
  })

  it('acknowledges appends during a checkpoint, and keeps them after a crash during or after it', async () => {
    const { world, files, logs, log } = await started()
    await putAll(logs, 'c')
    const { reached, released } = holdCheckpoint(world)
    const checkpointed = log.checkpoint()
    await reached.promise
    for (const value of ['d', 'e']) log.append(batchOf([value]), { leaderEpoch: 0 })
    await turns()
    expect(log.flushedOffset).toBe(5)
    expect(await recovered(createWorld(files.imageAfterCrash({ keep: () => false })))).toEqual(['a', 'b', 'c', 'd', 'e'])
    released.resolve()
    await checkpointed
    expect(await recovered(crashed(world))).toEqual(['a', 'b', 'c', 'd', 'e'])
  })

  it('keeps the order of batches that are journaled while earlier ones are being stored', async () => {
    const { world, logs, log } = await started()
    await putAll(logs, 'c')
    const stored = log.storeJournaled()
    const values = Array.from({ length: 200 }, (_, at) => String(at))
    for (const value of values) {
      log.append(batchOf([value]), { leaderEpoch: 0 })
      await turns(1)
    }
    await Promise.all([stored, log.flush()])
    expect(await recovered(crashed(world))).toEqual(['a', 'b', 'c', ...values])
  })

  it('keeps unsynced appends when the process is killed, and syncs them within a second', async () => {
    for (const isPowerLoss of [false, true]) {
      const { world, files, log } = await started({ ...CONFIG, durability: 'replicated' })
      log.append(batchOf(['c']), { leaderEpoch: 0 })
      await turns()
      expect(log).toMatchObject({ writtenOffset: 3, flushedOffset: 2 })
      if (isPowerLoss) world.time.advance(1000)
      await turns()
      expect(await recovered(isPowerLoss ? crashed(world) : createWorld(files.kill()))).toEqual(['a', 'b', 'c'])
    }
  })

  it('does not report journaled records as durable before the large write that precedes them', async () => {
    const { world, logs, log } = await started({ ...CONFIG, durability: 'replicated' })
    const large = 'x'.repeat(300_000)
    for (const value of [large, 'c']) {
      log.append(batchOf([value]), { leaderEpoch: 0 })
      await turns()
    }
    await put(logs[1] as PartitionLog, 'syncs the journal')
    expect(log).toMatchObject({ writtenOffset: 4, flushedOffset: 2 })
    await log.flush()
    expect(await recovered(crashed(world))).toEqual(['a', 'b', large, 'c'])
  })

  it('serves reads, verified reads, time lookups and the size of records that are only journaled', async () => {
    const { world, logs, log } = await started()
    const stored = await segmentBytes(world)
    const batch = batchOf(['c'], { timestampMs: NOW + 5 })
    for (const one of logs) await put(one, 'c', { timestampMs: NOW + 5 })
    expect(await valuesOf(log)).toEqual(['a', 'b', 'c'])
    expect([log.describe().sizeBytes, await segmentBytes(world)]).toEqual([(stored as number) + batch.length, stored])
    expect(await log.read(2, 1000, 3, true)).toHaveLength(1)
    expect(await logs[1]?.offsetForTimestamp(NOW + 1, 3)).toEqual({ offset: 2, timestampMs: NOW + 5 })
  })

  it('stays within its limit under a load of 100 times that size', async () => {
    const maxBytes = 20_000
    const { world, files, logs } = await started(CONFIG, { journal: { maxBytes, logsMin: 4 } })
    const value = 'x'.repeat(1000)
    const names = new Set<string>()
    for (let round = 0; round < 500; round++) {
      await putAll(logs, value)
      const found = await journalFiles(files, DATA)
      for (const { path } of found) names.add(path)
      const sizes = await Promise.all(found.map(async ({ path }) => (await files.stat(path))?.sizeBytes ?? 0))
      expect(sizes.reduce((sum, size) => sum + size, 0)).toBeLessThan(maxBytes)
    }
    expect(names.size).toBeGreaterThan(50)
    expect(await recovered(crashed(world), 3)).toHaveLength(502)
  })

  it.each(['after 30 s', 'by a clean shutdown', 'by a replay'])('is removed %s, and older releases are refused until then', async (how) => {
    const { world, dir, logs } = await started()
    await putAll(logs, 'c')
    expect(await isRefusedByOlderReleases(world)).toBe(true)
    const after = how === 'by a replay' ? crashed(world) : world
    if (how === 'after 30 s') world.time.advance(30_000)
    else await (how === 'by a replay' ? openDir(after) : dir.close())
    await turns()
    expect(await after.files.list(`${DATA}/journal`)).toEqual([])
    expect(await isRefusedByOlderReleases(after)).toBe(false)
    expect(await recovered(crashed(after))).toEqual(['a', 'b', 'c'])
  })
})

describe('journaled records of a log that is', () => {
  it('truncated are not replayed, whichever bit of the journal is flipped', async () => {
    const { world, files, dir, log } = await started()
    await put(log, 'diverged')
    const truncated = (await dir.truncateLog(log, 2)).log
    expect(world.lines.filter(({ level }) => level === 'warn')).toEqual([])
    // The journal is off again, so this record takes the position of the truncated one without a journal entry.
    world.time.advance(2000)
    await put(truncated, 'replaces')
    expect(await recovered(createWorld(files.copy()))).toEqual(['a', 'b', 'replaces'])
    const [{ path }] = (await journalFiles(files, DATA)) as [{ path: string; salt: Buffer }]
    for (const { flipped, place } of flipsOf(await readWhole(files, path))) {
      const copy = files.copy()
      await overwrite(copy, path, flipped)
      expect(await recovered(createWorld(copy)), place).toEqual(['a', 'b', 'replaces'])
    }
  })

  it('truncated do not overwrite checkpointed records if the journal loses its end, and with it the barrier', async () => {
    const { world, files, dir, log } = await started()
    await put(log, 'diverged')
    const [{ path }] = (await journalFiles(files, DATA)) as [{ path: string; salt: Buffer }]
    const withoutBarrier = await readWhole(files, path)
    const truncated = (await dir.truncateLog(log, 2)).log
    world.time.advance(2000)
    for (const value of ['c', 'd']) await put(truncated, value)
    await truncated.checkpoint()
    const after = crashed(world)
    await after.files.remove(path)
    await writeFileAtomic(after.files, `${DATA}/journal`, basename(path), withoutBarrier)
    expect(await recovered(after)).toEqual(['a', 'b', 'c', 'd'])
  })

  it.each([
    { state: 'intact', values: ['a', 'b', 'c', 'd', 'e', 'f'], isReported: false },
    { state: 'cut off', values: ['a', 'b', 'c', 'd', 'e', 'f'], isReported: true },
  ])('truncated are not joined with those of the next file if the barrier is $state', async ({ state, values, isReported }) => {
    const { world, files, dir, log } = await started(CONFIG, { journal: { maxBytes: 1 << 22, logsMin: 1 } })
    for (const value of ['X', 'Y']) await put(log, value)
    const [{ path }] = (await journalFiles(files, DATA)) as [{ path: string; salt: Buffer }]
    const barrierAt = (await readWhole(files, path)).length
    const truncated = (await dir.truncateLog(log, 2)).log
    // The second file starts with `e`. The first one is not retired before the crash.
    world.time.advance(29_500)
    const rename = files.rename.bind(files)
    files.rename = (from, to) => (from === path ? new Promise(() => {}) : rename(from, to))
    for (const value of ['c', 'd', 'e', 'f']) {
      truncated.append(batchOf([value]), { leaderEpoch: 1 })
      await truncated.flush()
      await turns()
    }
    const zeros = Buffer.alloc((await readWhole(files, path)).length - barrierAt)
    const after = crashed(world)
    expect(await journalFiles(after.files, DATA)).toHaveLength(2)
    if (state === 'cut off') await overwrite(after.files, path, zeros, barrierAt)
    const reopened = await openDir(after)
    expect([await valuesOf(await openLog(reopened, 0)), reopened.inventory.lossOf(log) !== undefined]).toEqual([values, isReported])
  })

  it('reset are not replayed into its successor', async () => {
    const { world, dir, log } = await started()
    await put(log, 'old')
    const successor = await dir.resetLog({ topic: log.topic, topicId: TOPIC_ID, partition: 0, config: CONFIG }, 0)
    world.time.advance(2000)
    for (const value of ['x', 'y']) await put(successor, value)
    expect(await recovered(crashed(world))).toEqual(['x', 'y'])
  })

  it('deleted neither recreate it nor keep the journal from being removed', async () => {
    const { world, files, dir, logs } = await started()
    await putAll(logs, 'c')
    await dir.deleteLog('orders', 0)
    expect(await recovered(createWorld(files.copy()))).toEqual([])
    world.time.advance(30_000)
    await turns()
    expect(await journalFiles(files, DATA)).toEqual([])
  })
})

describe('the journal on a faulty disk', () => {
  it('loses only the log with a corrupt record, and warns', async () => {
    const { world, files, logs } = await started()
    await putAll(logs, 'c')
    const [{ path }] = (await journalFiles(files, DATA)) as [{ path: string; salt: Buffer }]
    const after = crashed(world)
    await overwrite(after.files, path, Buffer.alloc(4, 0xff), 12)
    const dir = await openDir(after)
    const counts = await Promise.all(logs.map(async ({ partition }) => (await openLog(dir, partition)).logEndOffset))
    expect(counts).toEqual([2, 3, 3, 3])
    expect(after.lines.map(({ event }) => event)).toContain('journal.records-skipped')
    // The last write may have been torn.
    expect(logs.filter((log) => dir.inventory.lossOf(log) !== undefined)).toEqual([])
  })

  it.each(['corrupt', 'missing'])('marks every log as damaged if durable records are %s, also after another crash', async (kind) => {
    const { world, logs } = await started()
    await putAll(logs, 'c')
    await putAll(logs, 'd')
    const after = crashed(world)
    const [{ path }] = (await journalFiles(after.files, DATA)) as [{ path: string; salt: Buffer }]
    await (kind === 'missing' ? after.files.remove(path) : overwrite(after.files, path, Buffer.alloc(4, 0xff), 12))
    await openDir(after)
    const { inventory } = await openDir(crashed(after))
    for (const log of logs) expect(inventory.lossOf(log)).toContain(`were ${kind}`)
  })

  it('marks every log as damaged if the last write of a file is corrupt, and the next file shows that it was durable', async () => {
    const { world, files, logs, log } = await started(CONFIG, { journal: { maxBytes: 1 << 22, logsMin: 1 } })
    const [{ path, salt }] = (await journalFiles(files, DATA)) as [{ path: string; salt: Buffer }]
    // This write starts the second file. The first one is not retired before the crash.
    world.time.advance(29_500)
    const rename = files.rename.bind(files)
    files.rename = (from, to) => (from === path ? new Promise(() => {}) : rename(from, to))
    await putAll(logs, 'last write')
    await turns()
    for (const value of ['c', 'd']) await putAll(logs, value)
    const after = crashed(world)
    await flipBit(after.files, path, (await readWhole(after.files, path)).lastIndexOf(salt) - 1)
    expect((await openDir(after)).inventory.lossOf(log)).toContain(`${path} were corrupt`)
  })

  it('never replays altered records, whichever bit is flipped', async () => {
    const { files, log } = await started()
    await put(log, 'c')
    const [{ path, salt }] = (await journalFiles(files, DATA)) as [{ path: string; salt: Buffer }]
    const content = await readWhole(files, path)
    expect(decodeRecords(content, salt).records).toHaveLength(1)
    for (const { flipped, place } of flipsOf(content)) expect(decodeRecords(flipped, salt).records, place).toEqual([])
  })

  it('does not replay appends that were rejected because the disk was full', async () => {
    const { world, files, logs } = await started()
    // The first record fits in the journal, but the write as a whole does not, and neither does any write to a segment.
    files.capacityBytes = files.usedBytes + 150
    files.inject({ operation: 'write', code: 'ENOSPC', pathEnd: `orders-0/${SEGMENT}` })
    const results = await Promise.allSettled(logs.map((log) => put(log, 'c')))
    expect(results[0]).toMatchObject({ reason: { code: 'DISK_FULL', outcome: 'failed' } })
    await turns()
    files.capacityBytes = Number.MAX_SAFE_INTEGER
    expect(await recovered(createWorld(files.kill(), world.time))).toEqual(['a', 'b'])
  })

  it('keeps acknowledged records that do not fit in the segment, and stores them once there is space', async () => {
    const { world, files, dir, logs, log } = await started()
    await putAll(logs, 'c')
    files.capacityBytes = files.usedBytes
    world.time.advance(30_000)
    await turns()
    expect(await journalFiles(files, DATA)).toHaveLength(1)
    expect(await dir.truncateLog(log, 1)).toMatchObject({ log, failure: { code: 'DISK_FULL' } })
    expect(await valuesOf(log)).toEqual(['a', 'b', 'c'])
    const restarted = createWorld(files.imageAfterCrash({ keep: () => false }))
    await expect(openDir(restarted)).rejects.toMatchObject({ code: 'DISK_FULL', message: expect.stringContaining('replay its journal') })
    restarted.files.capacityBytes = files.capacityBytes = Number.MAX_SAFE_INTEGER
    expect(await recovered(restarted)).toEqual(['a', 'b', 'c'])
    world.time.advance(1000)
    await turns()
    expect(await journalFiles(files, DATA)).toEqual([])
    expect(await recovered(crashed(world))).toEqual(['a', 'b', 'c'])
  })

  it('lets retention free space while journaled records do not fit in the segment', async () => {
    const { world, files, logs, log } = await started(configOf({ retentionBytes: 1000, fileDeleteDelayMs: 0 }))
    for (let round = 0; round < 14; round++) await putAll(logs, 'x'.repeat(700))
    files.inject({ operation: 'write', code: 'ENOSPC', pathEnd: '.log', times: 100 })
    expect(await log.applyRetention(log.flushedOffset)).toBeGreaterThan(0)
    await expect(log.storeJournaled()).rejects.toMatchObject({ code: 'DISK_FULL' })
    const reopened = await openLog(await openDir(crashed(world)), 0)
    expect(await contentOf(reopened)).toHaveLength(16 - log.logStartOffset)
  })

  it.each(['.journal', SEGMENT])('takes the directory offline and keeps the journal if the fsync of %s fails', async (path) => {
    const { world, files, dir, logs, log } = await started()
    await putAll(logs, 'c')
    files.inject({ operation: 'datasync', code: 'EIO', pathEnd: path })
    if (path === SEGMENT) world.time.advance(30_000)
    else await expect(put(log, 'not acknowledged')).rejects.toMatchObject({ code: 'STORAGE_FAILED' })
    await turns()
    expect(dir.failure?.code).toBe('STORAGE_FAILED')
    await dir.close()
    expect(files.openHandleCount).toBe(0)
    const reopened = await openDir(crashed(world))
    for (const { partition } of logs) expect(await valuesOf(await openLog(reopened, partition))).toEqual(['a', 'b', 'c'])
  })

  it('writes no checkpoint for unsynced batches if the disk fails while later ones are being stored', async () => {
    const { world, files, dir, logs, log } = await started()
    await putAll(logs, 'c')
    await log.storeJournaled()
    await putAll(logs, 'd')
    const takeFault = files.takeFault.bind(files)
    files.takeFault = (operation, path) => {
      if (operation === 'write' && path.endsWith(SEGMENT)) dir.health.fail('the fsync of another log failed', new Error('EIO'))
      return takeFault(operation, path)
    }
    await expect(log.checkpoint()).rejects.toMatchObject({ code: 'STORAGE_FAILED' })
    expect(await files.stat(`${log.directory}/checkpoint.json`)).toBeUndefined()
    expect(await recovered(crashed(world))).toEqual(['a', 'b', 'c', 'd'])
  })

  it('falls back to the segments while no journal file can be created', async () => {
    const { world, files, dir, logs } = await started()
    world.time.advance(30_000)
    await turns()
    files.inject({ operation: 'open', code: 'EMFILE', pathEnd: '.journal' })
    for (const value of ['c', 'd']) await putAll(logs, value)
    expect([await journalFiles(files, DATA), dir.failure]).toEqual([[], undefined])
    expect(await recovered(crashed(world))).toEqual(['a', 'b', 'c', 'd'])
  })
})
