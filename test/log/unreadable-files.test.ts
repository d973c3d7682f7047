/** An unreadable sector corrupts one file, and the rest of the directory stays in service. */
import { beforeEach, describe, expect, it } from 'vitest'
import type { DataDir } from '../../log/directory/data-dir.ts'
import type { PartitionLog } from '../../log/partition-log.ts'
import { SCRUB_BEGIN } from '../../log/scrub.ts'
import { verifyPartition } from '../../log/tools/verify.ts'
import { configOf, contentOf, crashed, createWorld, openDir, openOrders, PARTITION, put, type TestWorld } from './support.ts'

const COUNT = 20
const CONFIG = configOf({ retentionMs: 1e9 })
const LAST_SEGMENT = '00000000000000000016.log'

let world: TestWorld
let dir: DataDir
let log: PartitionLog
let damage: string[]

/** Makes all further reads fail for files whose path ends with `pathEnd`. */
function lose(pathEnd: string): void {
  world.files.inject({ operation: 'read', code: 'EIO', pathEnd, times: Number.POSITIVE_INFINITY })
}

async function openAgain(next: TestWorld): Promise<void> {
  world = next
  dir = await openDir(world, { damaged: (_log, { code }) => void damage.push(code) })
}

/** Asserts that another log can still be created and written in the data directory. */
async function expectOthersGoOn(): Promise<void> {
  const other = await dir.openLog({ topic: 'other', topicId: 'BAAAAAAAAAAAAAAAAAAAAA', partition: 0, config: CONFIG })
  expect(await put(other, 'a')).toBe(0)
  expect(dir.failure).toBeUndefined()
}

beforeEach(async () => {
  damage = []
  await openAgain(createWorld())
  log = await openOrders(dir, CONFIG)
  // Write enough records to fill three segments.
  for (let at = 0; at < COUNT; at++) await put(log, `${at} ${'x'.repeat(400)}`)
})

describe('an open log', () => {
  beforeEach(async () => {
    await dir.close()
    await openAgain(createWorld(world.files, world.time))
    log = await openOrders(dir, CONFIG)
  })

  it.each(['.index', '.timeindex'])('rebuilds an unreadable %s for retention and readers', async (suffix) => {
    lose(suffix)
    expect(await contentOf(log)).toHaveLength(COUNT)
    world.time.advance(2e9)
    expect(await log.applyRetention(COUNT)).toBe(3)
    expect(damage).toEqual([])
    await expectOthersGoOn()
  })

  it('does not overwrite an unreadable index, because the write might fail too', async () => {
    lose('.index')
    world.files.inject({ operation: 'write', code: 'EIO', pathEnd: '.index' })
    await put(log, 'more')
    await log.checkpoint()
    await expectOthersGoOn()
  })

  it('reports corruption to readers of unreadable records', async () => {
    lose(LAST_SEGMENT)
    expect(await contentOf(log, 0, 16)).toHaveLength(16)
    await expect(log.read(16, 100, COUNT)).rejects.toMatchObject({ code: 'CORRUPT_LOG', message: expect.stringContaining('EIO') })
    expect(damage).toEqual(['CORRUPT_LOG'])
    await expectOthersGoOn()
  })

  it('reports corruption when retention needs unreadable records to rebuild an index', async () => {
    lose('0.index')
    lose('0.log')
    await expect(log.applyRetention(COUNT)).rejects.toMatchObject({ code: 'CORRUPT_LOG' })
    expect(damage).toEqual(['CORRUPT_LOG'])
    await expectOthersGoOn()
  })

  it('reports corruption to the scrubber', async () => {
    lose('0.log')
    expect(await log.scrub(SCRUB_BEGIN, 1000)).toMatchObject({ isDamaged: true })
    expect(damage).toEqual(['CORRUPT_LOG'])
  })

  it('reports corruption to a writer, and accepts no more appends', async () => {
    lose(LAST_SEGMENT)
    await expect(put(log, 'more')).rejects.toMatchObject({ code: 'CORRUPT_LOG' })
    expect(damage).toEqual(['CORRUPT_LOG'])
    await expectOthersGoOn()
  })
})

describe('a log that is opened after a crash', () => {
  it.each(['partition.json', 'checkpoint.json', LAST_SEGMENT])(
    'fails to open with an unreadable %s, and the other logs open',
    async (name) => {
      await openAgain(crashed(world))
      lose(name)
      await expect(openOrders(dir, CONFIG)).rejects.toMatchObject({ code: 'CORRUPT_LOG' })
      await expectOthersGoOn()
    },
  )

  it.each(['.snapshot', 'leader-epoch-checkpoint', '.index'])('opens despite an unreadable %s', async (suffix) => {
    await openAgain(crashed(world))
    lose(suffix)
    log = await openOrders(dir, CONFIG)
    expect(await contentOf(log)).toHaveLength(COUNT)
    expect(log.leaderEpochs.latest).toBe(0)
    await expectOthersGoOn()
  })

  it('is not truncated at unreadable records beyond the checkpoint', async () => {
    await openAgain(crashed(world))
    lose(LAST_SEGMENT)
    await expect(openOrders(dir, CONFIG)).rejects.toMatchObject({ code: 'CORRUPT_LOG', message: expect.stringContaining('EIO') })
    const { findings } = await verifyPartition(world.files, PARTITION)
    expect(findings).toContainEqual(expect.objectContaining({ severity: 'damage', problem: expect.stringContaining('EIO') }))
    await openAgain(crashed(world))
    expect(await contentOf(await openOrders(dir, CONFIG))).toHaveLength(COUNT)
  })
})
