/** The use of the disk reserve (`limits.disk_min_free`). */
import { expect, it } from 'vitest'
import type { PartitionLog } from '../../log/partition-log.ts'
import { QUEUE_STATE_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { BatchBuilder } from '../../protocol/records/batch-builder.ts'
import { compact, compactedConfig } from './compaction-support.ts'
import { configOf, createWorld, NOW, openDir, openOrders, TOPIC_ID, turns } from './support.ts'

const MIB = 1024 * 1024
const RESERVE = 4 * MIB
const RECORD_BYTES = 32 * 1024

async function openWithFree(freeBytes: number) {
  const world = createWorld()
  const dir = await openDir(world, { diskMinFreeBytes: RESERVE })
  const orders = await openOrders(dir, configOf({ segmentBytes: 16 * MIB }))
  const config = compactedConfig({ segmentBytes: 16 * MIB, segmentMs: Number.POSITIVE_INFINITY })
  const state = await dir.openLog({ topic: QUEUE_STATE_TOPIC, topicId: TOPIC_ID, partition: 0, config })
  const { files } = world
  files.capacityBytes = files.usedBytes + freeBytes
  const checkSpace = async (): Promise<void> => {
    world.time.advance(1001)
    await turns()
    // Reading the property starts a check.
    Reflect.get(dir.health, 'missingBytes')
    await turns()
  }
  await checkSpace()
  return { world, orders, state, checkSpace, left: () => (files.capacityBytes - files.usedBytes) / RESERVE }
}

/** Appends until the log refuses, without advancing the clock. */
async function fill(log: PartitionLog, usesReserve = false): Promise<void> {
  const appendForever = async (): Promise<void> => {
    for (;;) {
      const builder = new BatchBuilder()
      builder.append(Buffer.from('key'), Buffer.alloc(RECORD_BYTES), NOW)
      log.append(Buffer.from(builder.buildSync('none')), { leaderEpoch: 0, usesReserve })
      await log.flush()
    }
  }
  await expect(appendForever()).rejects.toMatchObject({ code: 'DISK_FULL' })
}

it('stops a fast producer at the reserve, dead letters at three quarters of it, and queue state at half', async () => {
  const { orders, state, left } = await openWithFree(2 * RESERVE)
  await fill(orders)
  expect(left()).toBeCloseTo(1, 1)
  await fill(orders, true)
  expect(left()).toBeCloseTo(0.75, 1)
  await fill(state)
  expect(left()).toBeCloseTo(0.5, 1)
})

it('compacts queue state on a full disk, so that a drain can write more than the reserve', async () => {
  const { world, state, checkSpace } = await openWithFree(RESERVE - 1)
  for (let round = 0; round < 5; round++) {
    await fill(state)
    expect(await state.compactor.dirtyRatioIfDue(state.flushedOffset)).toBeDefined()
    await compact(state, world)
    await checkSpace()
  }
  expect(state.logEndOffset * RECORD_BYTES).toBeGreaterThan(1.5 * RESERVE)
})
