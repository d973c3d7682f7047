import { expect, it } from 'vitest'
import type { ReceivedJob } from '../../../broker/queues/operations/jobs.ts'
import { LeaseKeeper, type LeaseKeeperParts, leaseDurationMs } from '../../../broker/webhooks/lease-keeper.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'

const LEASE_MS = 12_000

/** Creates a `LeaseKeeper` that extends the leases of the jobs at offsets 0 and 1. */
function keeping(extend: LeaseKeeperParts['extend']) {
  const time = new VirtualTime()
  const keeper = new LeaseKeeper({ clock: time, timers: time, leaseMs: LEASE_MS, extend })
  const jobs = [0, 1].map((offset) => ({ partition: 0, attempt: 1, leaseMs: LEASE_MS, record: { offset } }) as ReceivedJob)
  keeper.keep(jobs)
  const signals = jobs.map((job) => keeper.watch(job))
  return { time, keeper, jobs, lost: () => signals.map((signal) => signal?.aborted) }
}

it('a lease lasts two session timeouts, within bounds', () => {
  expect([500, 6000, 60_000].map(leaseDurationMs)).toEqual([5000, 12_000, 30_000])
})

it('extends leases together until they are released', async () => {
  const sizes: number[] = []
  const { time, keeper, jobs, lost } = keeping(async (_, extensions) => {
    sizes.push(extensions.length)
    return []
  })
  await time.advance(600_000)
  expect(lost()).toEqual([false, false])
  expect(new Set(sizes.splice(0))).toEqual(new Set([2]))
  for (const job of jobs) keeper.release(job)
  await time.advance(600_000)
  expect(sizes).toEqual([])
})

it('loses a lease as soon as the queue refuses to extend it', async () => {
  const { time, keeper, jobs, lost } = keeping(async (_, extensions) => extensions.filter(({ offset }) => offset === 1))
  await time.advance(3000)
  expect(lost()).toEqual([false, true])
  expect(keeper.watch(jobs[1] as ReceivedJob)).toBeUndefined()
})

it.each([
  ['fail', () => Promise.reject(new Error('no leader'))],
  ['get no response', () => new Promise<never>(() => {})],
])('loses leases shortly before they expire if extensions %s', async (_, extend) => {
  const { time, lost } = keeping(extend)
  await time.advance(LEASE_MS - 2000)
  expect(lost()).toEqual([false, false])
  await time.advance(1500)
  expect(lost()).toEqual([true, true])
})
