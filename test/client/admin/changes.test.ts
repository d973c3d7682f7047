/** Many concurrent admin changes from one client. */
import { expect, it } from 'vitest'
import { ChangeQueue, CONCURRENT_CHANGES_MAX } from '../../../client/admin/change-queue.ts'
import { settle } from '../../controller/fixtures.ts'

const TIMEOUT_MS = 1000

function setUp() {
  const clock = { nowMs: 0, now: () => 0, monotonic: () => clock.nowMs }
  const line = new ChangeQueue(clock, TIMEOUT_MS)
  const begun: PromiseWithResolvers<void>[] = []
  const change = (signal?: AbortSignal): Promise<void> =>
    line.run(() => {
      const answer = Promise.withResolvers<void>()
      begun.push(answer)
      return answer.promise
    }, signal)
  return { clock, begun, change }
}

it('runs all changes with limited concurrency, however long they take in total', async () => {
  const { clock, begun, change } = setUp()
  const changes = Array.from({ length: 500 }, () => change())
  await settle()
  expect(begun).toHaveLength(CONCURRENT_CHANGES_MAX)
  for (let at = 0; at < 500; at++) {
    clock.nowMs += TIMEOUT_MS / 2
    begun[at]?.resolve()
    await settle()
  }
  await Promise.all(changes)
})

it('fails all changes when responses stop, and reports the queued ones as not sent', async () => {
  const { clock, begun, change } = setUp()
  const outcomes = Promise.allSettled(Array.from({ length: 500 }, () => change()))
  await settle()
  const sentCount = begun.length
  clock.nowMs += TIMEOUT_MS
  for (const { reject } of begun) reject(new Error('lost'))
  const results = await outcomes
  expect(begun).toHaveLength(sentCount)
  for (const result of results.slice(sentCount))
    expect(result).toMatchObject({
      reason: { code: 'REQUEST_TIMED_OUT', outcome: 'failed', message: expect.stringContaining('was not sent') },
    })
})

it('removes a cancelled change from the queue and runs the next one', async () => {
  const { begun, change } = setUp()
  const first = Array.from({ length: CONCURRENT_CHANGES_MAX }, () => change())
  const cancelled = new AbortController()
  const second = change(cancelled.signal)
  const third = change()
  await settle()
  cancelled.abort()
  await expect(second).rejects.toMatchObject({ code: 'CANCELLED', outcome: 'failed' })
  for (const { resolve } of begun) resolve()
  await settle()
  expect(begun).toHaveLength(CONCURRENT_CHANGES_MAX + 1)
  begun.at(-1)?.resolve()
  await Promise.all([...first, third])
})
