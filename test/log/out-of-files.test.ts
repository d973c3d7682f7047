/** Running out of file descriptors is temporary and is not a disk failure. */
import { describe, expect, it } from 'vitest'
import { compact, compactedConfig, putKeyed, recordsOf, roll } from './compaction-support.ts'
import { batchOf, configOf, contentOf, createWorld, crashed, openDir, openOrders, PARTITION, put } from './support.ts'

const BIG = 'x'.repeat(700)
const OTHER = { topic: 'other', topicId: 'BBBBBBBBBBBBBBBBBBBBBB', partition: 0, config: configOf() }

describe('E03 without a free file descriptor', () => {
  it.each(['EMFILE', 'ENFILE'])(
    'an append whose file cannot be opened (%s) is rolled back, and its log backs off for a second',
    async (code) => {
      const world = createWorld()
      const dir = await openDir(world)
      const [log, other] = [await openOrders(dir), await dir.openLog(OTHER)]
      await put(log, 'kept')
      // Inject the error twice, so that the retry also fails. The retry follows once the first log's file is closed to free a descriptor.
      world.files.inject({ operation: 'open', code, pathEnd: 'other-0/00000000000000000000.log', times: 2 })
      other.append(batchOf(['lost']), { leaderEpoch: 0 })
      await expect(other.flush()).rejects.toMatchObject({ code: 'BUSY', retriable: true, outcome: 'failed', retryAfterMs: 1000 })
      expect(other.logEndOffset).toBe(0)
      expect(() => other.append(batchOf(['refused']), { leaderEpoch: 0 })).toThrow(expect.objectContaining({ code: 'BUSY' }))
      expect(dir.failure).toBeUndefined()
      expect(await put(log, 'goes on')).toBe(1)
      world.time.advance(1000)
      expect(await put(other, 'again')).toBe(0)
      expect(await contentOf(other)).toEqual([[0, 'again']])
    },
  )

  it.each([
    ['open', '.log'],
    ['open', '.index.tmp'],
    ['open', '.snapshot.tmp'],
    ['open', 'checkpoint.json.tmp'],
    ['syncDirectory', PARTITION],
  ] as const)('a failing roll (%s %s) loses no acknowledged records', async (operation, pathEnd) => {
    const world = createWorld()
    const dir = await openDir(world)
    const log = await openOrders(dir)
    const written: string[] = []
    let refusedCount = 0
    for (let i = 0; i < 12; i++) {
      // A segment file must fail twice, because opening it is retried after idle files are closed.
      const times = pathEnd === '.log' ? 2 : 1
      if (i === 4) for (const after of [0, 1]) world.files.inject({ operation, code: 'EMFILE', pathEnd, after, times })
      try {
        await put(log, `${i}${BIG}`)
        written.push(`${i}${BIG}`)
      } catch (error) {
        expect(error).toMatchObject({ code: 'BUSY' })
        refusedCount++
        world.time.advance(1000)
      }
    }
    expect(refusedCount).toBeGreaterThan(0)
    expect(dir.failure).toBeUndefined()
    const expected = written.map((value, offset) => [offset, value])
    expect(await contentOf(log)).toEqual(expected)
    expect(await contentOf(await openOrders(await openDir(crashed(world))))).toEqual(expected)
  })

  it('closes idle files when any other file cannot be opened', async () => {
    const world = createWorld()
    const dir = await openDir(world)
    const log = await openOrders(dir)
    for (const pathEnd of ['partition.json', 'checkpoint.json.tmp']) {
      for (let i = 0; i < 5; i++) await put(log, BIG)
      expect(dir.openFileCount).toBeGreaterThan(0)
      world.files.inject({ operation: 'open', code: 'EMFILE', pathEnd })
      if (pathEnd === 'partition.json') await expect(dir.openLog(OTHER)).rejects.toMatchObject({ code: 'BUSY' })
      else await expect(put(log, 'x'.repeat(4000))).rejects.toMatchObject({ code: 'BUSY' })
      await new Promise(setImmediate)
      expect(dir.openFileCount).toBe(0)
    }
  })

  it('a full disk is not treated as failed if nothing was written that needs truncating', async () => {
    const world = createWorld()
    const dir = await openDir(world, { openFilesMax: 1 })
    const log = await openOrders(dir)
    for (let i = 0; i < 5; i++) await put(log, BIG)
    // Writing to another log evicts the first log's file from the pool of open files.
    await put(await dir.openLog(OTHER), 'x')
    world.files.inject({ operation: 'write', code: 'ENOSPC', pathEnd: 'checkpoint.json.tmp' })
    world.files.inject({ operation: 'open', code: 'EMFILE', pathEnd: '.log' })
    log.append(batchOf([BIG]), { leaderEpoch: 0 })
    await expect(log.flush()).rejects.toMatchObject({ code: 'DISK_FULL' })
    await new Promise(setImmediate)
    expect(dir.failure).toBeUndefined()
  })

  it('compaction discards its copy, or waits once it is committed to a checkpoint', async () => {
    const world = createWorld()
    const dir = await openDir(world)
    const log = await openOrders(dir, compactedConfig())
    for (let n = 0; n < 20; n++) await putKeyed(log, [[`k${n % 3}`, `${n}${BIG}`]])
    await roll(log, world)
    for (const pathEnd of ['.cleaned', 'checkpoint.json.tmp']) {
      world.files.inject({ operation: 'open', code: 'EMFILE', pathEnd })
      await expect(compact(log, world)).rejects.toMatchObject({ code: 'BUSY' })
    }
    expect((await world.files.list(PARTITION)).filter((name) => name.endsWith('.cleaned'))).toEqual([])
    // Fail the second directory fsync. The first belongs to writing the compacted copy.
    world.files.inject({ operation: 'syncDirectory', code: 'EMFILE', pathEnd: PARTITION, after: 1 })
    const { timerCount } = world.time
    const compacting = compact(log, world)
    while (world.time.timerCount === timerCount) await new Promise(setImmediate)
    world.time.advance(100)
    await compacting
    expect(dir.failure).toBeUndefined()
    expect((await recordsOf(log)).map(({ offset }) => offset)).toEqual([17, 18, 19])
  })

  it('opening a log fails, and succeeds later', async () => {
    const world = createWorld()
    const dir = await openDir(world)
    world.files.inject({ operation: 'open', code: 'EMFILE', pathEnd: 'partition.json' })
    await expect(openOrders(dir)).rejects.toMatchObject({ code: 'BUSY' })
    expect(await put(await openOrders(dir), 'a')).toBe(0)
  })

  it('a log can be opened later after a failed reopen following truncation, or a failed deletion', async () => {
    const world = createWorld()
    const dir = await openDir(world)
    const log = await openOrders(dir)
    await put(log, 'a')
    world.files.inject({ operation: 'open', code: 'EMFILE', pathEnd: 'partition.json' })
    await expect(dir.truncateLog(log, 1)).rejects.toMatchObject({ code: 'BUSY' })
    expect(await contentOf(await openOrders(dir))).toEqual([[0, 'a']])
    world.files.inject({ operation: 'syncDirectory', code: 'EMFILE', pathEnd: '/topics' })
    await expect(dir.deleteLog('orders', 0)).rejects.toMatchObject({ code: 'BUSY' })
    expect(await put(await openOrders(dir), 'b')).toBe(0)
  })
})
