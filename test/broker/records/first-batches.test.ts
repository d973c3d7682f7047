import { expect, it } from 'vitest'
import { FirstBatches, HOLD_MS } from '../../../broker/records/first-batches.ts'
import { NOTHING_REMOVED } from '../../../controller/metadata/removed-topics.ts'
import { batchOf, createWorld, openDir, openOrders, put } from '../../log/support.ts'

/** Creates a partition that has a record, but none from the producer under test. */
async function setUp() {
  const world = createWorld()
  const log = await openOrders(await openDir(world))
  await put(log, 'earlier')
  const firstBatches = new FirstBatches(world.runtime.clock)
  const entry = (baseSequence: number, { id = 7, epoch = 0, partition = 0 } = {}) => ({
    topic: 'orders',
    partition,
    batch: batchOf(['v'], { producer: { id, epoch, baseSequence } }),
  })
  const check = (...parameters: Parameters<typeof entry>) =>
    firstBatches.check(entry(...parameters), { log, name: 'orders-0' }, { removedTopics: NOTHING_REMOVED })
  return { world, log, firstBatches, entry, check }
}

const HELD = expect.objectContaining({ code: 'BUSY', outcome: 'failed' })

it('holds back later batches of that producer, epoch and partition until the earliest refused one is retried', async () => {
  const { firstBatches, entry, check } = await setUp()
  firstBatches.refused(entry(5))
  firstBatches.refused(entry(6))
  expect(() => check(6)).toThrow(HELD)
  check(6, { id: 8 })
  check(6, { partition: 1 })
  expect(() => check(7)).toThrow(HELD)
  check(5)
  check(6)
})

it('lets a producer continue with a new epoch, or once the hold has expired', async () => {
  const { world, firstBatches, entry, check } = await setUp()
  firstBatches.refused(entry(0))
  check(3, { epoch: 1 })
  firstBatches.refused(entry(0))
  world.time.advance(HOLD_MS - 1)
  expect(() => check(1)).toThrow(HELD)
  world.time.advance(1)
  check(1)
})

it('defers to the log once it has state for the producer, for example from a retry through another leader', async () => {
  const { log, firstBatches, entry, check } = await setUp()
  firstBatches.refused(entry(0))
  expect(() => check(1)).toThrow(HELD)
  log.append(entry(0).batch, { leaderEpoch: 0 })
  check(1)
})

it('ignores bytes that are not a batch', async () => {
  const { firstBatches } = await setUp()
  for (const batch of [Buffer.alloc(0), Buffer.alloc(100, 0x7f), Buffer.alloc(100, 0xff)])
    expect(() => firstBatches.refused({ topic: 'orders', partition: 0, batch })).not.toThrow()
})
