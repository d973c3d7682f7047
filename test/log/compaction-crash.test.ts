/** Power loss at every file system call of a compaction, and again at every call of the subsequent recovery. */
import { describe, expect, it } from 'vitest'
import type { PartitionLog } from '../../log/partition-log.ts'
import { verifyPartition } from '../../log/tools/verify.ts'
import { MemoryFiles } from '../../testing/memory-files.ts'
import { batchesOf, compact, compactedConfig, keyedBatch, recordsOf, roll } from './compaction-support.ts'
import { coin, createWorld, ManualTime, openDir, openOrders, PARTITION, type TestWorld } from './support.ts'

const config = compactedConfig({ deleteRetentionMs: 0, segmentBytes: 500 })

/** Whether to test every crash point during recovery. That takes minutes, so by default only a sample is tested. */
const IS_ALL = process.env.TIDEMARK_TEST_RUNS !== undefined
const CHANCES = IS_ALL ? [11, 222, 3333] : [11]

/** Decides for each piece of unsynced data whether it survives a crash. */
type Keep = () => boolean

/** Unsynced data is lost entirely, kept entirely or kept at random. */
const LOSSES: readonly { readonly name: string; readonly keepOf: () => Keep }[] = [
  { name: 'nothing unsynced is kept', keepOf: () => () => false },
  { name: 'everything is kept', keepOf: () => () => true },
  ...CHANCES.map((seed) => ({ name: `chance decides, seed ${seed}`, keepOf: () => coin(seed) })),
]

/** After every n-th crash point of the compaction, the test also crashes the recovery at each of its file system calls. This is n. */
const FIRST_CRASH_STEP = IS_ALL ? 1 : 11

/**
 * Cuts the power a given number of file system calls after `work` starts. Resolves with the resulting state for each way of losing unsynced
 * data, or undefined if the work finished first.
 */
type PullPlug = (
  world: TestWorld,
  calls: number,
  keeps: readonly Keep[],
  work: () => Promise<unknown>,
) => Promise<readonly TestWorld[] | undefined>

async function open(world: TestWorld): Promise<PartitionLog> {
  return openOrders(await openDir(world, { openFilesMax: 4 }), config)
}

/** A log whose compaction drops some segments whole, merges others and leaves one as it is. */
async function filled(): Promise<{ readonly world: TestWorld; readonly log: PartitionLog; readonly pull: PullPlug }> {
  let left = Number.POSITIVE_INFINITY
  let onCut: () => void = () => {}
  const pause = async (): Promise<void> => {
    if (left-- === 0) onCut()
  }
  const world = createWorld(new MemoryFiles({ pause }), new ManualTime())
  const log = await open(world)
  const x = 'x'.repeat(150)
  const put = async (key: string, value: string | null): Promise<void> => {
    log.append(await keyedBatch([[key, value]]), { leaderEpoch: 2 })
  }
  for (const n of [0, 1, 2, 3]) await put(`stays${n}`, x)
  for (let n = 0; n < 8; n++) await put('gone', x)
  for (const key of ['a', 'b', 'a', 'c', 'a', 'd', 'stays3']) await put(key, x)
  await put('gone', null)
  await log.flush()
  await roll(log, world)
  await put('a', 'active')
  await log.flush()
  const pull: PullPlug = (plugged, calls, keeps, work) => {
    left = calls
    return new Promise((resolve, reject) => {
      onCut = () => {
        resolve(keeps.map((keep) => laterWorld(plugged, plugged.files.imageAfterCrash({ keep }))))
        plugged.files.crash()
      }
      work().then(() => resolve(undefined), reject)
    })
  }
  return { world, log, pull }
}

/** Creates the test environment of a restarted process. Its clock continues at the same time, but it has none of the earlier timers. */
function laterWorld({ time }: TestWorld, files: MemoryFiles): TestWorld {
  return createWorld(files, new ManualTime(time.nowMs))
}

/** The states after a power loss at call `at` of a compaction, or undefined if the compaction finished first. */
async function interrupted(
  at: number,
  keeps: readonly Keep[],
): Promise<{ readonly worlds: readonly TestWorld[]; readonly pull: PullPlug } | undefined> {
  const { world, log, pull } = await filled()
  const worlds = await pull(world, at, keeps, () => compact(log, world))
  return worlds && { worlds, pull }
}

/** The final content, after the tombstone has been removed too. */
const EXPECTED = ['0 stays0', '1 stays1', '2 stays2', '13 b', '15 c', '16 a', '17 d', '18 stays3', '20 a']

/** Serializes the bytes of every batch, so that logs with equal content give equal strings. */
async function contentOf(log: PartitionLog): Promise<string> {
  return Buffer.concat(await batchesOf(log)).toString('base64')
}

async function expectSound(world: TestWorld, log: PartitionLog): Promise<void> {
  expect(log.logEndOffset).toBe(21)
  expect((await verifyPartition(world.files, PARTITION)).findings.filter(({ severity }) => severity === 'damage')).toEqual([])
  // The interrupted compaction leaves no files behind.
  const names = await world.files.list(PARTITION)
  expect(names.filter((name) => name.endsWith('.cleaned'))).toEqual([])
  expect(names.filter((name) => name.endsWith('.log')).length).toBe(log.describe().segmentCount)
}

describe('a crash at any call of a compaction', () => {
  it('leaves each group of segments in its old or its new state, and the next compaction finishes the work', {
    timeout: 240_000,
  }, async () => {
    const crashes: (readonly TestWorld[])[] = []
    // The valid states of the log, oldest first. In each state, compaction has replaced one more group of segments.
    const contents: string[] = []
    for (let at = 0; ; at++) {
      const cut = await interrupted(at, [() => true, ...LOSSES.map(({ keepOf }) => keepOf())])
      if (cut === undefined) break
      const [whole, ...worlds] = cut.worlds as [TestWorld, ...TestWorld[]]
      const content = await contentOf(await open(whole))
      if (content !== contents.at(-1)) contents.push(content)
      crashes.push(worlds)
    }
    // The old log plus one state per replaced group, including a group that is removed entirely.
    expect(contents.length).toBeGreaterThanOrEqual(5)
    expect(crashes.length).toBeGreaterThan(60)
    for (const [at, worlds] of crashes.entries()) {
      for (const [loss, world] of worlds.entries()) {
        const place = `${LOSSES[loss]?.name}, call ${at}`
        const log = await open(world)
        expect(contents, place).toContain(await contentOf(log))
        await expectSound(world, log)
        await compact(log, world)
        // Now the tombstone can be removed.
        world.time.advance(1)
        await compact(log, world)
        const left = (await recordsOf(log)).map(({ offset, key }) => `${offset} ${key}`)
        expect(left, place).toEqual(EXPECTED)
      }
    }
  })

  it('loses nothing even if the checkpoint was removed beforehand', { timeout: 240_000 }, async () => {
    for (let at = 0; ; at += IS_ALL ? 1 : 3) {
      const { world, pull } = await filled()
      const killed = createWorld(world.files.kill(), world.time)
      await killed.files.remove(`${PARTITION}/checkpoint.json`)
      await killed.files.syncDirectory(PARTITION)
      const lost = await open(killed)
      expect(lost.logEndOffset).toBe(21)
      const keeps = LOSSES.map(({ keepOf }) => keepOf())
      const survivors = await pull(killed, at, keeps, () => compact(lost, killed))
      if (survivors === undefined) break
      for (const survivor of survivors) {
        const log = await open(survivor)
        await expectSound(survivor, log)
        await compact(log, survivor)
        survivor.time.advance(1)
        await compact(log, survivor)
        expect((await recordsOf(log)).map(({ offset, key }) => `${offset} ${key}`)).toEqual(EXPECTED)
      }
    }
  })

  it('followed by a crash at any call of the recovery causes no further change', { timeout: 240_000 }, async () => {
    let recoveryCount = 0
    for (let at = 0; ; at += FIRST_CRASH_STEP) {
      const cut = await interrupted(at, [coin(77 * at + 1)])
      if (cut === undefined) break
      const [found] = cut.worlds as [TestWorld]
      const expected = await contentOf(await open(laterWorld(found, found.files.copy())))
      for (let again = 0; ; again++) {
        const world = laterWorld(found, found.files.copy())
        const survivors = await cut.pull(world, again, [again % 2 === 0 ? () => false : coin(again)], () => open(world))
        if (survivors === undefined) break
        recoveryCount++
        const [survivor] = survivors as [TestWorld]
        const log = await open(survivor)
        expect(await contentOf(log), `call ${at}, call ${again} of the recovery`).toBe(expected)
        await expectSound(survivor, log)
      }
    }
    expect(recoveryCount).toBeGreaterThan(500)
  })
})
