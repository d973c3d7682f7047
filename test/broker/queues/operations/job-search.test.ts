/** Leasing jobs from several partitions whose leaders respond at different speeds, in virtual time. */
import { expect, it } from 'vitest'
import { JobSearch } from '../../../../broker/queues/operations/job-search.ts'
import type { DeliveredJob } from '../../../../broker/queues/leader/job-request.ts'
import { TidemarkError } from '../../../../protocol/errors.ts'
import { sleep } from '../../../../protocol/retry.ts'
import { VirtualTime } from '../../../sim/virtual-time.ts'

const LEASE_MS = 3000

/** The behaviour of a stub partition leader. It leases its jobs immediately, and its response arrives after `delayMs`. */
interface Leader {
  readonly jobs?: number
  readonly delayMs?: number
  readonly error?: TidemarkError
  readonly isSuspect?: boolean
}

async function sweep(max: number, ...leaders: Leader[]) {
  const time = new VirtualTime()
  const released: number[] = []
  const source = {
    lease: async (partition: number, request: { max: number }) => {
      const { jobs = 0, delayMs = 1, error, isSuspect = false } = leaders[partition] as Leader
      const sentMs = time.monotonic()
      await sleep(delayMs, time)
      if (error !== undefined) throw error
      const record = { offset: 0, timestampMs: 0, key: null, value: null, headers: [] }
      const job = { attempt: 1, leaseMs: LEASE_MS, isSuspect, record } as DeliveredJob
      const leased = Array.from({ length: Math.min(jobs, request.max) }, () => ({ ...job }))
      return { sentMs, worker: 'w', response: { jobs: leased, bytes: 0, lost: [], waitedMs: 0 } }
    },
    release: async (jobs: readonly { partition: number }[]) => void released.push(...jobs.map(({ partition }) => partition)),
  }
  const search = new JobSearch({ clock: time, timers: time }, source, max)
  const result = search.sweep([...leaders.keys()]).then(async (failed) => {
    search.end()
    const jobs = await search.result().catch(({ code }: TidemarkError) => code)
    return {
      failed,
      tookMs: time.elapsedMs,
      jobs: typeof jobs === 'string' ? jobs : jobs.map(({ partition, leaseMs }) => [partition, leaseMs]),
    }
  })
  await time.advance(60_000)
  return { ...(await result), released }
}

it('fills a request from several partitions, and reports what remains of each lease', async () => {
  expect(await sweep(3, { jobs: 1, delayMs: 10 }, {}, { jobs: 5, delayMs: 20 }, { jobs: 5 })).toEqual({
    jobs: [
      [0, LEASE_MS - 31],
      [2, LEASE_MS - 20],
      [2, LEASE_MS - 20],
    ],
    tookMs: 31,
    failed: [],
    released: [],
  })
})

it('returns a suspect alone, and releases the jobs of other partitions', async () => {
  expect(await sweep(10, { jobs: 2 }, { jobs: 1, isSuspect: true }, { jobs: 5 })).toMatchObject({
    jobs: [[1, LEASE_MS - 1]],
    released: [0, 0],
  })
})

it('holds jobs for a tenth of their lease at most while another leader is slow, and releases what that one returns later', async () => {
  const { jobs, tookMs, released } = await sweep(10, { jobs: 1 }, { jobs: 2, delayMs: 2000 })
  expect(tookMs).toBeLessThanOrEqual(LEASE_MS / 10 + 1)
  expect(jobs).toEqual([[0, Math.floor(LEASE_MS - tookMs)]])
  expect(released).toEqual([1, 1])
})

it('tries the next partition while a leader is silent, and never returns more jobs than requested', async () => {
  expect(await sweep(1, { jobs: 1, delayMs: 1000 }, { jobs: 1 })).toMatchObject({ jobs: [[1, LEASE_MS - 1]], tookMs: 251, released: [0] })
})

it('releases a job whose lease expired on the way, instead of returning it', async () => {
  expect(await sweep(1, { jobs: 1, delayMs: LEASE_MS })).toMatchObject({ jobs: [], released: [0] })
})

it('names partitions that may respond later, and fails permanently only if it has no jobs', async () => {
  const [down, invalid] = [new TidemarkError('UNAVAILABLE'), new TidemarkError('INVALID_REQUEST')]
  expect(await sweep(5, { error: down }, {})).toMatchObject({ jobs: [], failed: [0] })
  expect(await sweep(5, {}, { error: invalid })).toMatchObject({ jobs: 'INVALID_REQUEST' })
  expect((await sweep(5, { jobs: 1 }, { error: invalid })).jobs).toHaveLength(1)
})
