/** A damaged journal can lose records, but never revives those of a truncated or deleted log. */
import { describe, expect, it } from 'vitest'
import type { DataDir } from '../../log/directory/data-dir.ts'
import { jsonFile, makeDurableDirectory } from '../../log/directory/data-dir-files.ts'
import { decodeRecords, encodeHeader, encodeSyncMark } from '../../log/journal/journal-format.ts'
import { journalFiles } from '../../log/journal/journal-replay.ts'
import type { PartitionLog } from '../../log/partition-log.ts'
import type { MemoryFiles } from '../../testing/memory-files.ts'
import { flipsOf } from './flips.ts'
import {
  batchOf,
  configOf,
  contentOf,
  crashed,
  createWorld,
  DATA,
  flipBit,
  openDir,
  overwrite,
  PARTITION,
  put,
  readWhole,
  TOPIC_ID,
  turns,
} from './support.ts'

const ORDERS = { topic: 'orders', topicId: TOPIC_ID, partition: 0, config: configOf({ segmentBytes: 1 << 24 }) }
const OTHER = { ...ORDERS, topic: 'other' }
const PARTITION_FILE = `${PARTITION}/partition.json`

/** All values have the same size, so that an old batch fits in the place of a new one. */
const OLD = ['old 0', 'old 1', 'old 2', 'old 3', 'old 4']
const NEW = ['new 0', 'new 1', 'new 2']

/** The ways in which a position in a segment gets other content. */
const CHANGES = {
  'recreated topic': (dir: DataDir) => dir.deleteLog('orders', 0).then(() => dir.openLog({ ...ORDERS, topicId: 'BBBBBBBBBBBBBBBBBBBBBA' })),
  'replica that was moved away and back': (dir: DataDir) => dir.deleteLog('orders', 0).then(() => dir.openLog(ORDERS)),
  'reset log': (dir: DataDir) => dir.resetLog(ORDERS, 0),
  'truncated log': async (dir: DataDir, log: PartitionLog) => (await dir.truncateLog(log, 0)).log,
}

/** Opens two logs whose next appends go to the journal. */
async function started(world = createWorld()) {
  const dir = await openDir(world, { journal: { maxBytes: 1 << 22, logsMin: 1 } })
  await dir.owner.claim(1)
  const [log, other] = [await dir.openLog(ORDERS), await dir.openLog(OTHER)]
  for (const value of ['a', 'b']) await put(other, value)
  await turns()
  return { world, dir, log, other }
}

async function putEach(log: PartitionLog, values: readonly string[]): Promise<void> {
  for (const value of values) await put(log, value)
}

/** Returns the disk after a power failure, and the log that has replaced the one with the `OLD` records. */
async function crashAfter(change: (dir: DataDir, log: PartitionLog) => Promise<PartitionLog>, values = NEW) {
  const { world, dir, log } = await started()
  await putEach(log, OLD)
  const successor = await change(dir, log)
  await putEach(successor, values)
  return { files: crashed(world).files, successor }
}

async function journalOf(files: MemoryFiles) {
  const [{ path, salt }] = (await journalFiles(files, DATA)) as [{ path: string; salt: Buffer }]
  const content = await readWhole(files, path)
  const starts: number[] = []
  for (let at = content.indexOf(salt); at >= 0; at = content.indexOf(salt, at + salt.length)) starts.push(at)
  const barrier = encodeHeader(salt, { target: 'orders-0', position: 0, data: [] })
  const barriers = { from: content.indexOf(barrier), to: content.lastIndexOf(barrier) + barrier.length }
  return { path, salt, content, bounds: [...starts, content.length], barriers }
}

async function withZeros(files: MemoryFiles, { from, to }: { from: number; to: number }): Promise<MemoryFiles> {
  const { path, content } = await journalOf(files)
  const copy = files.copy()
  await overwrite(copy, path, content.fill(0, from, to))
  return copy
}

/** Rewrites the journal as version 0.3.0 would have written it, with one record in each write. */
async function removeLogIds(files: MemoryFiles): Promise<void> {
  const { path, salt, content } = await journalOf(files)
  let rewritten = Buffer.alloc(0)
  for (const { target, position, data } of decodeRecords(content, salt).records) {
    const header = encodeHeader(salt, { target: target.split('/', 2).join('/'), position, data })
    const mark = data.length > 0 && rewritten.length > 0 ? [encodeSyncMark(salt, rewritten.length)] : []
    rewritten = Buffer.concat([rewritten, ...mark, header, ...data])
  }
  await overwrite(files, path, rewritten)
}

async function recover(files: MemoryFiles, { topic, topicId }: Pick<PartitionLog, 'topic' | 'topicId'> = ORDERS) {
  const dir = await openDir(createWorld(files))
  const log = await dir.openLog({ ...ORDERS, topic, topicId })
  return { values: (await contentOf(log)).map(([, value]) => value), isReported: dir.inventory.lossOf(log) !== undefined }
}

describe.each(Object.entries(CHANGES))('a %s', (_, change) => {
  it('has only its new records, whichever consecutive journal records are lost', async () => {
    const { files, successor } = await crashAfter(change)
    const { barriers, bounds, content } = await journalOf(files)
    expect(content.includes('old 4') && content.includes('new 2')).toBe(true)
    for (const [at, from] of bounds.entries()) {
      for (const to of bounds.slice(at + 1)) {
        const { values } = await recover(await withZeros(files, { from, to }), successor)
        expect(values, `bytes ${from} to ${to}`).toEqual(to <= barriers.to ? NEW : NEW.slice(0, values.length))
      }
    }
  })

  it('reports a lost end of the journal that had its barrier', async () => {
    const { files, successor } = await crashAfter(change, ['new 0'])
    const { barriers, content } = await journalOf(files)
    const damaged = await withZeros(files, { from: barriers.from, to: content.length })
    expect(await recover(damaged, successor)).toEqual({ values: ['new 0'], isReported: true })
  })

  it('relies on the barrier if partition.json is missing, also with a flipped bit in the journal', async () => {
    const { files, successor } = await crashAfter(change)
    await files.remove(PARTITION_FILE)
    await overwrite(files, `${DATA}/replicas.json`, jsonFile({ logs: [['orders-0', { topicId: successor.topicId }]] }))
    const { path, barriers } = await journalOf(files)
    await flipBit(files, path, barriers.from)
    expect((await recover(files, successor)).values).toEqual(NEW)
  })

  describe('in a journal without log ids', () => {
    it('is replayed whole', async () => {
      const { files, successor } = await crashAfter(change)
      await removeLogIds(files)
      expect(await recover(files, successor)).toEqual({ values: NEW, isReported: false })
    })

    it('has only its new records if the barrier is corrupt', async () => {
      const { files, successor } = await crashAfter(change)
      await removeLogIds(files)
      const damaged = await withZeros(files, (await journalOf(files)).barriers)
      expect(await recover(damaged, successor)).toEqual({ values: NEW, isReported: true })
    })

    it('keeps the records in its segment if the journal loses its end', async () => {
      const { files, successor } = await crashAfter(async (dir, log) => {
        const next = await change(dir, log)
        await putEach(next, NEW)
        await next.storeJournaled()
        // This write is too large for the journal, so it syncs the segment.
        await put(next, 'x'.repeat(300_000))
        return next
      }, [])
      await removeLogIds(files)
      const { barriers, content } = await journalOf(files)
      const { values, isReported } = await recover(await withZeros(files, { from: barriers.from, to: content.length }), successor)
      expect([values.slice(0, -1), isReported]).toEqual([NEW, true])
    })
  })
})

it('reports the loss for a recreated topic while replicas.json still has the deleted one, also after another crash', async () => {
  const { files, successor } = await crashAfter(CHANGES['recreated topic'])
  await overwrite(files, `${DATA}/replicas.json`, jsonFile({ logs: [['orders-0', { topicId: TOPIC_ID }]] }))
  const { content } = await journalOf(files)
  const world = createWorld(await withZeros(files, { from: content.indexOf('new 1'), to: content.indexOf('new 1') + 1 }))
  await openDir(world)
  expect(await recover(crashed(world).files, successor)).toEqual({ values: ['new 0'], isReported: true })
})

it.each([
  ['has', (content: Buffer) => content],
  ['does not have', () => jsonFile({ logs: [] })],
])("reports a recreated topic with its predecessor's partition.json, if replicas.json %s the last change", async (_, rewrite) => {
  const { world, dir } = await started()
  const [oldFile, inventoryPath] = [await readWhole(world.files, PARTITION_FILE), `${DATA}/replicas.json`]
  await dir.inventory.markLost([], 'saves the file')
  const successor = await CHANGES['recreated topic'](dir)
  await putEach(successor, NEW)
  const { files } = crashed(world)
  await overwrite(files, PARTITION_FILE, oldFile)
  await overwrite(files, inventoryPath, rewrite(await readWhole(files, inventoryPath)))
  expect(await recover(files, successor)).toEqual({ values: [], isReported: true })
})

it('repairs any flipped bit in the part of a segment that the journal covers', async () => {
  const { world, log } = await started()
  const path = `${PARTITION}/00000000000000000000.log`
  await put(log, 'direct')
  const directBytes = (await readWhole(world.files, path)).length
  await putEach(log, NEW)
  await log.storeJournaled()
  const content = await readWhole(world.files, path)
  const journal = (await journalOf(world.files)).content
  expect([content, journal].map((bytes) => NEW.filter((value) => bytes.includes(value)))).toEqual([NEW, NEW])
  for (const { flipped, place } of flipsOf(content.subarray(directBytes))) {
    const files = world.files.copy()
    await overwrite(files, path, Buffer.concat([content.subarray(0, directBytes), flipped]))
    expect(await recover(files).catch(String), place).toEqual({ values: ['direct', ...NEW], isReported: false })
  }
})

describe('a journal without log ids', () => {
  it('keeps the records of other logs if a single record is corrupt', async () => {
    const { world, log, other } = await started()
    await put(other, 'c')
    await putEach(log, OLD)
    const { files } = crashed(world)
    await removeLogIds(files)
    const { path, content } = await journalOf(files)
    await flipBit(files, path, content.indexOf('old 2'))
    expect(await recover(files, OTHER)).toEqual({ values: ['a', 'b', 'c'], isReported: true })
  })

  it('keeps the records before a torn write, and does not join them with those of a later leader', async () => {
    const { world, dir, log } = await started()
    await putEach(log, OLD)
    const truncated = (await dir.truncateLog(log, 4)).log
    for (const value of NEW) {
      truncated.append(batchOf([value]), { leaderEpoch: 1 })
      await truncated.flush()
    }
    const { files } = crashed(world)
    await removeLogIds(files)
    const { barriers, bounds } = await journalOf(files)
    // No sync mark is left after the barrier.
    const damaged = await withZeros(files, { from: barriers.from, to: bounds.at(-2) as number })
    expect(await recover(damaged)).toEqual({ values: OLD, isReported: false })
  })
})

describe('the log id', () => {
  it('is the topic id in a directory of an earlier version, until the log is truncated', async () => {
    const world = createWorld()
    await makeDurableDirectory(world.files, PARTITION)
    await overwrite(world.files, PARTITION_FILE, jsonFile({ topic: 'orders', partition: 0, topicId: TOPIC_ID }))
    const { dir, log } = await started(world)
    await putEach(log, OLD)
    expect(await recover(world.files.copy())).toEqual({ values: OLD, isReported: false })
    await putEach(await CHANGES['truncated log'](dir, log), NEW)
    const { files } = crashed(world)
    expect((await recover(await withZeros(files, (await journalOf(files)).barriers))).values).toEqual(NEW)
  })

  it('keeps new records out of a copy of the directory from before a truncation', async () => {
    const { world, dir, log } = await started()
    await put(log, 'old 0')
    const names = await world.files.list(PARTITION)
    const copies = await Promise.all(names.map((name) => readWhole(world.files, `${PARTITION}/${name}`)))
    await putEach(await CHANGES['truncated log'](dir, log), NEW)
    const { files } = crashed(world)
    for (const name of await files.list(PARTITION)) await files.remove(`${PARTITION}/${name}`)
    for (const [at, name] of names.entries()) await overwrite(files, `${PARTITION}/${name}`, copies[at] as Buffer)
    expect(await recover(files)).toEqual({ values: ['old 0'], isReported: true })
  })

  it('takes the data directory offline if it cannot be made durable', async () => {
    const { world, dir, log } = await started()
    await putEach(log, OLD)
    await log.checkpoint()
    world.files.inject({ operation: 'syncDirectory', code: 'ENOSPC', pathEnd: 'orders-0' })
    await dir.truncateLog(log, 0)
    expect(dir.failure?.code).toBe('STORAGE_FAILED')
    expect(await recover(crashed(world).files)).toEqual({ values: OLD, isReported: false })
  })
})
