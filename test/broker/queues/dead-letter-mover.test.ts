/** When failed jobs are copied to the dead-letter topic, tested with a scripted topic. */
import { expect, it } from 'vitest'
import { DeadLetterMover, type StateChange } from '../../../broker/queues/dead-letters/mover.ts'
import { LETTERS_MAX } from '../../../broker/queues/dead-letters/writer.ts'
import { Draft } from '../../../broker/queues/state/draft.ts'
import { beginLetters } from '../../../broker/queues/state/finish-jobs.ts'
import { LiveQueue } from '../../../broker/queues/coordinator/live-queue.ts'
import { queueKey } from '../../../broker/queues/state/queue-records.ts'
import { NEW_JOB } from '../../../broker/queues/state/queue-state.ts'
import type { MetadataView } from '../../../controller/feed/metadata-view.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { nodeTimers, silentLog } from '../../../runtime/node.ts'

/** A queue with `count` failed jobs. `write` returns the result of a job's copy, or throws. */
function failedJobs(count: number, write: (offset: number) => 'copied' | TidemarkError) {
  const queue = new LiveQueue(queueKey({ group: 'g', topicId: 'AAAAAAAAAAAAAAAAAAAAAA', partition: 0 }))
  const draft = new Draft(queue.state)
  for (let offset = 0; offset < count; offset++) draft.set(offset, { ...NEW_JOB, state: 'dead' })
  draft.advanceTo(count)
  for (const record of draft.records()) queue.apply(record)
  const world = { nowMs: 0, isStateWritable: true, letters: [] as number[] }
  const mover = new DeadLetterMover({
    runtime: { clock: { monotonic: () => world.nowMs, now: () => world.nowMs }, log: silentLog },
    view: { image: { topicNamesById: new Map(), topics: new Map() } } as unknown as MetadataView,
    deadLetters: {
      async copy({ jobs }, journal) {
        for (const { offset } of jobs) {
          const batch = { topicId: 'dead', partition: 0, producerId: 1, baseSequence: world.letters.length, offsets: [offset] }
          await journal.begin(batch)
          const result = write(offset)
          if (result === 'copied') await journal.written(batch, world.letters.push(offset) - 1)
          else journal.refused(offset, result)
        }
      },
    },
  })
  const commit = async (change: StateChange): Promise<void> => {
    if (!world.isStateWritable) throw new TidemarkError('NOT_ENOUGH_REPLICAS')
    for (const record of change(queue.state, world.nowMs)) queue.apply(record)
  }
  const run = async (seconds: number): Promise<void> => {
    for (let step = 0; step < seconds; step++, world.nowMs += 1000) {
      mover.tick(queue, commit)
      await new Promise<void>((resolve) => nodeTimers.nextTurn(resolve))
    }
  }
  return { queue, world, run }
}

it('copies a job behind more refused jobs than one attempt takes, and retries those within 30 s', async () => {
  let refusedBelow = LETTERS_MAX + 1
  const { queue, world, run } = failedJobs(LETTERS_MAX + 2, (offset) =>
    offset < refusedBelow ? new TidemarkError('INVALID_TIMESTAMP') : 'copied',
  )
  await run(2)
  expect(world.letters).toEqual([LETTERS_MAX + 1])
  await run(200)
  expect(queue.deadLetterFailures.problem).toContain(`offset 0 and ${LETTERS_MAX} more`)
  refusedBelow = 0
  await run(31)
  expect([world.letters.length, queue.state.dead.size, queue.deadLetterFailures.problem]).toEqual([LETTERS_MAX + 2, 0, undefined])
})

it('does not repeat the letters before an outage, and reports the outage once it lasts', async () => {
  const { queue, world, run } = failedJobs(3, (offset) => {
    if (offset === 1) throw new TidemarkError('LEADER_NOT_AVAILABLE', 'no leader')
    return 'copied'
  })
  await run(10)
  expect(queue.deadLetterFailures.problem).toBeUndefined()
  await run(10)
  expect([world.letters, [...queue.state.dead], queue.deadLetterFailures.problem]).toEqual([[0], [1, 2], 'no leader'])
})

it('does not repeat a letter while its job cannot be marked as finished', async () => {
  const { queue, world, run } = failedJobs(1, () => 'copied')
  world.isStateWritable = false
  await run(3)
  world.isStateWritable = true
  await run(1)
  expect([world.letters, queue.state.dead.size]).toEqual([[0], 0])
})

it('keeps no pending batch for a job whose record is lost, because another job can fail at its offset', async () => {
  const { queue, run } = failedJobs(1, () => new TidemarkError('INVALID_RECORD'))
  await run(1)
  const pending = queue.state.progress?.pendingLetters ?? expect.unreachable()
  const draft = new Draft(queue.state)
  draft.truncate(0, 1)
  for (const record of draft.records()) queue.apply(record)
  expect(queue.state.progress?.pendingLetters).toBeUndefined()
  expect(beginLetters(queue.state, pending, [{ ...NEW_JOB, offset: 0 }])).toEqual([])
})
