/** Maintenance that overlaps the end of a log must not touch its directory, which then belongs to the next log. */
import { describe, expect, it } from 'vitest'
import type { DataDir } from '../../log/directory/data-dir.ts'
import type { PartitionLog } from '../../log/partition-log.ts'
import { configOf, contentOf, crashed, createWorld, openDir, openOrders, put, type TestWorld, TOPIC_ID, turns } from './support.ts'

const EXPIRING = configOf({ segmentBytes: 400, segmentMs: 1000, retentionMs: 1000 })

const ENDS = [
  {
    end: 'reset',
    code: 'UNKNOWN_TOPIC_ID',
    replace: (dir: DataDir) => dir.resetLog({ topic: 'orders', topicId: TOPIC_ID, partition: 0, config: EXPIRING }, 100),
  },
  {
    end: 'deleted',
    code: 'UNKNOWN_TOPIC_ID',
    replace: (dir: DataDir) => dir.deleteLog('orders', 0).then(() => openOrders(dir, EXPIRING)),
  },
  { end: 'truncated', code: 'SHUTTING_DOWN', replace: async (dir: DataDir, log: PartitionLog) => (await dir.truncateLog(log, 10)).log },
]

async function expiredLog() {
  const world = createWorld()
  const dir = await openDir(world)
  const log = await openOrders(dir, EXPIRING)
  for (let count = 0; count < 12; count++) await put(log, `old ${count}`)
  world.time.nowMs += 5000
  return { world, dir, log }
}

async function expectDurable(world: TestWorld, log: PartitionLog): Promise<void> {
  const content = await contentOf(log)
  expect(content.at(-1)?.[1]).toBe('new')
  expect(await contentOf(await openOrders(await openDir(crashed(world)), EXPIRING))).toEqual(content)
}

describe.each(ENDS)('a log that is $end', ({ code, replace }) => {
  it('refuses a checkpoint, and the next log keeps its records', async () => {
    const { world, dir, log } = await expiredLog()
    const next = await replace(dir, log)
    await put(next, 'new')
    const error = await log.checkpoint().catch((cause: unknown) => cause)
    await expectDurable(world, next)
    expect(error).toMatchObject({ code })
  })

  it.each([0, 1, 2, 3, 4])(
    '%i turns into a retention pass reports no storage failure, and the next log keeps its records',
    async (count) => {
      const { world, dir, log } = await expiredLog()
      const outcome = log.applyRetention(6).then(
        () => 'applied',
        (error: { code: string }) => error.code,
      )
      await turns(count)
      const next = await replace(dir, log)
      await put(next, 'new')
      expect(['applied', code]).toContain(await outcome)
      await expectDurable(world, next)
    },
  )
})
