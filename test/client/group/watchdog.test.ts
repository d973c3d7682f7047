/** Which conditions a member's watchdog reports as a stall. Runs on virtual time. */
import { expect, it } from 'vitest'
import { PartitionState } from '../../../client/group/partition-state.ts'
import { findUncommitted } from '../../../client/group/watchdog.ts'
import { join, outcomeOf, send, world } from './sim-support.ts'

it('an idle member is not stalled, however short its stallTimeout', async () => {
  const w = await world()
  await send(w, 3)
  const { member } = join(w, 'idle', { stallTimeout: '20ms' })
  const run = outcomeOf(member.run(() => {}))
  await w.cluster.advance(60_000)
  expect(run).toEqual({ isOver: false })
})

it('a partition that waits for its turn is not stalled', async () => {
  const w = await world(2)
  const { member } = join(w, 'busy', { stallTimeout: '1m', prefetchBytes: 1 })
  const seen: number[] = []
  await send(w, 100, 0)
  const run = outcomeOf(
    member.run(async ({ partition }) => {
      await new Promise<void>((resolve) => void w.cluster.time.after(2000, resolve))
      seen.push(partition)
    }),
  )
  await w.cluster.until(() => seen.length > 0, 10_000)
  await send(w, 1, 1)
  await w.cluster.until(() => run.isOver || seen.length === 101, 300_000)
  expect([run, seen.at(-1)]).toEqual([{ isOver: false }, 1])
})

function assigned(): PartitionState {
  const partition = new PartitionState({ key: 'k', topic: 'orders', topicId: Buffer.alloc(16), partition: 0, epoch: 1 })
  partition.startAt(0)
  partition.state = 'reading'
  return partition
}

it('finished but uncommitted records are a stall, unless an earlier record is still in flight', () => {
  const partition = assigned()
  const [first, second] = [partition.plan(1, 0), partition.plan(2, 0)]
  first.state = 'inFlight'
  partition.finish(second)
  const check = (nowMs: number): string | undefined => findUncommitted([partition], nowMs, 1000)?.message
  expect([check(0), check(5000)]).toEqual([undefined, undefined])
  // The first record is abandoned and will never finish.
  first.state = 'over'
  expect([check(5500), check(6000)]).toEqual([undefined, undefined])
  expect(check(6001)).toBe('the committed offset of orders-0 has stayed at -1 for more than 1s, although later records are finished')
})

it('a committed offset that advances, or that the application rewound, is not a stall', () => {
  const partition = assigned()
  for (const offset of [1, 2, 3]) {
    partition.finish(partition.plan(offset, 0))
    partition.onCommitSuccess(offset - 1, false, -1)
    expect(findUncommitted([partition], offset * 5000, 1000)).toBeUndefined()
  }
  partition.requestExplicit(1)
  partition.onCommitSuccess(1, true, partition.rewoundFrom)
  for (const nowMs of [20_000, 30_000]) expect(findUncommitted([partition], nowMs, 1000)).toBeUndefined()
})
