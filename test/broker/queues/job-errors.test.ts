/** The recent errors of unfinished jobs, and the attempts that determine their backoff. */
import { expect, it } from 'vitest'
import { QUEUE_ERROR_BYTES_MAX } from '../../../broker/queues/state/job-errors.ts'
import { Played } from './played.ts'

/** Leases up to `max` jobs and fails them. */
function fail(queue: Played, max: number, reasonOf: (offset: number) => string, delayMs = 0): void {
  const { leased } = queue.work('w', max)
  const outcomeOf = (offset: number) => ({ kind: 'retry', delayMs, reason: reasonOf(offset) }) as const
  queue.work(
    'w',
    0,
    leased.map(({ offset, attempt }) => ({ offset, attempt, outcome: outcomeOf(offset) })),
  )
}

function queueOf(count: number): Played {
  const queue = new Played(count)
  queue.wanted.attemptsMax = 100
  return queue
}

it('keeps the last three errors through leases and a failover, and frees their memory with the job', () => {
  const queue = queueOf(1)
  queue.work('w', 1, [])
  const plainBytes = queue.state.memoryBytes
  queue.work('w', 0, [{ offset: 0, attempt: 1, outcome: { kind: 'return' } }])
  for (const reason of ['first', 'second', ' ', '€'.repeat(500)]) fail(queue, 1, () => reason)
  queue.work('w', 1)
  queue.reload()
  expect(queue.state.job(0)?.errors).toEqual([
    { attempt: 2, failedMs: 1000, reason: 'second' },
    { attempt: 3, failedMs: 1000, reason: 'the attempt failed without a reason' },
    { attempt: 4, failedMs: 1000, reason: '€'.repeat(170) },
  ])
  expect(queue.state.memoryBytes).toBeGreaterThan(plainBytes + 510)
  queue.work('w', 0, [{ offset: 0, attempt: 5, outcome: { kind: 'done' } }])
  expect(queue.state.errorBytes).toBe(0)
})

it('records an expired lease, which does not lengthen the backoff if it is excused', () => {
  const queue = queueOf(1)
  queue.work('w', 2)
  queue.nowMs += 1000
  expect(queue.work('other', 2).leased).toMatchObject([{ attempt: 2, uncountedAttempts: 1 }])
  expect(queue.state.job(0)?.errors).toMatchObject([{ attempt: 1, reason: expect.stringContaining('lease expired') }])
})

it('stores equal reasons once, and only the last error if the reasons of a block are large', () => {
  const [same, different] = [queueOf(64), queueOf(64)]
  for (const round of [1, 2, 3]) {
    fail(same, 64, () => 'x'.repeat(500))
    fail(different, 64, (offset) => `${round} ${offset} `.padEnd(500, 'x'))
  }
  expect(same.state.job(63)?.errors).toHaveLength(3)
  expect(same.state.errorBytes).toBeLessThan(4096)
  expect(different.state.job(63)?.errors).toMatchObject([{ attempt: 3 }])
})

it('stops at the limit of a partition', () => {
  const queue = queueOf(3000)
  for (let round = 0; round < 30; round++) fail(queue, 100, (offset) => String(offset).padEnd(500, 'x'), 60_000)
  expect(queue.state.counts.delayed).toBe(3000)
  expect(queue.state.errorBytes).toBeLessThan(QUEUE_ERROR_BYTES_MAX + 100 * 516)
  expect([queue.state.job(0)?.errors?.length, queue.state.job(2999)?.errors]).toEqual([1, undefined])
})

it('keeps no error, not even an outdated one, while the state memory is full', () => {
  const queue = queueOf(1)
  fail(queue, 1, () => 'first')
  Object.assign(queue.limits, { isMemoryFull: true })
  fail(queue, 1, () => 'second')
  expect([queue.state.job(0)?.attempts, queue.state.job(0)?.errors]).toEqual([2, undefined])
})
