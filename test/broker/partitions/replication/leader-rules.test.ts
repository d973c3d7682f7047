/** Divergence detection between a leader and a follower, with real logs and the real logic of both sides. */
import { expect, it } from 'vitest'
import { divergenceOf } from '../../../../broker/partitions/replication/leader-rules.ts'
import { nextFetch, stepFor } from '../../../../broker/partitions/replication/follower-rules.ts'
import type { DataDir } from '../../../../log/directory/data-dir.ts'
import type { PartitionLog } from '../../../../log/partition-log.ts'
import { patchBatch } from '../../../../protocol/records/batch-header.ts'
import { batchOf, contentOf, createWorld, openDir, openOrders } from '../../../log/support.ts'

const LEADER_EPOCH = 9

async function openLog(): Promise<PartitionLog> {
  return openOrders(await openDir(createWorld()))
}

interface Follower {
  readonly dir: DataDir
  log: PartitionLog
}

async function append(log: PartitionLog, from: number, to: number, epoch: number): Promise<void> {
  for (let offset = from; offset < to; offset++) {
    const batch = batchOf([`${offset}`])
    patchBatch(batch, 0, offset, epoch)
    log.appendAsFollower(batch, LEADER_EPOCH)
  }
  await log.flush()
}

/** Fetches until the follower has caught up. */
async function catchUp(follower: Follower, leader: PartitionLog): Promise<void> {
  for (let round = 0; follower.log.logEndOffset < leader.logEndOffset; round++) {
    const { log, dir } = follower
    if (round > 20) throw new Error(`the follower stays at ${log.logEndOffset}`)
    const asked = nextFetch(log, { topicId: '', partition: 0, leaderEpoch: LEADER_EPOCH, suspect: false }, 1 << 20)
    const diverging = divergenceOf({ log: leader }, asked)
    const batches = diverging === undefined ? await leader.read(asked.fetchOffset, 1, leader.logEndOffset) : []
    const answer = { topicId: '', partition: 0, error: undefined, highWatermark: 0, logStartOffset: 0, diverging, batches }
    const step = stepFor(log, asked.fetchOffset, { ...answer, sparseBelow: 0, replicatedBelow: 0 })
    if (step.kind === 'append') for (const batch of step.batches) log.appendAsFollower(batch, LEADER_EPOCH)
    else if (step.kind === 'truncate') follower.log = (await dir.truncateLog(log, step.offset)).log
    else throw new Error(`the follower cannot do anything: ${step.kind}`)
    await follower.log.flush()
  }
}

it('a follower whose last batch has a later epoch because of a flipped bit truncates it and catches up', async () => {
  const leader = await openLog()
  const dir = await openDir(createWorld())
  const follower = { dir, log: await openOrders(dir) }
  await append(leader, 0, 3, 2)
  await append(leader, 3, 6, 4)
  await append(leader, 6, 9, 6)
  await append(follower.log, 0, 3, 2)
  await append(follower.log, 3, 4, 4)
  // Epoch 6 exists but starts at offset 6, so this batch should have epoch 4.
  await append(follower.log, 4, 5, 6)
  await catchUp(follower, leader)
  expect(follower.log.leaderEpochs.entries).toEqual(leader.leaderEpochs.entries)
  expect(await contentOf(follower.log)).toEqual(await contentOf(leader))
})

it('a follower that ends within an epoch or exactly at the next one does not truncate', async () => {
  const leader = await openLog()
  await append(leader, 0, 3, 2)
  await append(leader, 3, 6, 4)
  for (const [end, epoch] of [
    [1, 2],
    [3, 2],
    [4, 4],
    [6, 4],
  ] as const)
    expect(
      divergenceOf(
        { log: leader },
        {
          ...nextFetch(leader, { topicId: '', partition: 0, leaderEpoch: 4, suspect: false }, 1),
          fetchOffset: end,
          lastFetchedEpochPlusOne: epoch + 1,
        },
      ),
    ).toBeUndefined()
})

it("a follower discards a log that ends at the leader's log start offset if the leader has deleted its last epoch", async () => {
  const [leader, follower] = [await openLog(), await openLog()]
  await append(leader, 0, 2, 0)
  await append(leader, 2, 6, 1)
  await leader.deleteRecordsBefore(4)
  await append(follower, 0, 4, 0)
  const request = nextFetch(follower, { topicId: '', partition: 0, leaderEpoch: LEADER_EPOCH, suspect: false }, 1 << 20)
  const diverging = divergenceOf({ log: leader }, request)
  const response = { topicId: '', partition: 0, error: undefined, highWatermark: 6, logStartOffset: 4, diverging, batches: [] }
  expect(stepFor(follower, 4, { ...response, sparseBelow: 0, replicatedBelow: 0 })).toEqual({ kind: 'reset', offset: 4 })
})
