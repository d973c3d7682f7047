/** Compaction of a log with a gap that is wider than a segment can span, as a restore leaves it. */
import { expect, it } from 'vitest'
import { emptyBatch } from '../../broker/partitions/gap-batches.ts'
import { patchBatch } from '../../protocol/records/batch-header.ts'
import { compact, compactedConfig, keyedBatch, putAll, recordsOf } from './compaction-support.ts'
import { crashed, createWorld, openDir, openOrders } from './support.ts'

const GAP_END = 9e12

it('opens after a crash if compaction has removed the last batch before the gap', async () => {
  const world = createWorld()
  const log = await openOrders(await openDir(world), compactedConfig())
  await putAll(log, 'a=1')
  log.appendAsFollower(emptyBatch(1, 0), 0)
  const next = await keyedBatch([['b', '2']])
  patchBatch(next, 0, GAP_END, 0)
  log.appendAsFollower(next, 0, GAP_END)
  await log.flush()
  await compact(log, world)

  const reopened = await openOrders(await openDir(crashed(world)), compactedConfig())
  expect((await recordsOf(reopened)).map(({ offset }) => offset)).toEqual([0, GAP_END])
})
