import { expect, it } from 'vitest'
import { ClusterClient } from '../../client/cluster-client.ts'
import { sleep, withRetries } from '../../protocol/retry.ts'
import type { Connection } from '../../client/transport/transport.ts'
import { TidemarkError } from '../../protocol/errors.ts'

/** A runtime whose clock advances only when a timer is set. Each timer fires `lateMs` late. */
function lateRuntime(lateMs: number) {
  let nowMs = 0
  return {
    clock: { now: () => nowMs, monotonic: () => nowMs },
    timers: {
      after: (delayMs: number, run: () => void) => {
        nowMs += delayMs + lateMs
        queueMicrotask(run)
        return { cancel() {} }
      },
      every: () => ({ cancel() {} }),
      nextTurn: queueMicrotask,
    },
    random: { float: () => 0.5, bytes: (count: number) => Buffer.alloc(count) },
  }
}

async function attemptsUntil(deadlineMs: number, lateMs: number): Promise<string[]> {
  const made: string[] = []
  const work = withRetries(lateRuntime(lateMs), deadlineMs, undefined, () => {
    made.push(`attempt ${made.length + 1}`)
    return Promise.reject(new TidemarkError('UNAVAILABLE', `attempt ${made.length} failed`))
  })
  const error = await work.catch((caught: unknown) => caught)
  expect(TidemarkError.is(error) && error.message).toBe(`attempt ${made.length} failed`)
  return made
}

it('makes no attempt after the deadline, and fails with the error of the last attempt', async () => {
  expect(await attemptsUntil(200, 0)).toEqual(['attempt 1', 'attempt 2', 'attempt 3'])
  expect(await attemptsUntil(200, 1000)).toEqual(['attempt 1'])
})

it('doubles the attempt timeout after each timeout, so that a slow node can respond', async () => {
  const runtime = lateRuntime(0)
  const givenMs: number[] = []
  const call = async (_name: string, _request: unknown, { timeoutMs }: { readonly timeoutMs: number }): Promise<unknown> => {
    givenMs.push(timeoutMs)
    await sleep(Math.min(timeoutMs, 5000), runtime.timers)
    if (timeoutMs < 5000) throw new TidemarkError('REQUEST_TIMED_OUT')
    return {}
  }
  const transport = { connection: () => ({ call }) as unknown as Connection, close() {} }
  const client = new ClusterClient({ runtime, transport, bootstrap: ['busy:1'], requestTimeoutMs: 30_000 })
  await client.call('describeCluster', {}, { attemptTimeoutMs: 1500 })
  expect(givenMs).toEqual([1500, 3000, 6000])
})

it.each([
  { fails: 'the last attempt times out', hangsFromMs: 4400, expected: 'ECONNREFUSED' },
  { fails: 'several attempts time out', hangsFromMs: 1000, expected: 'no response' },
  { fails: 'the only attempt times out', hangsFromMs: 0, attemptTimeoutMs: 5000, expected: 'no response' },
])('fails to describe the cluster with $expected if $fails', async ({ hangsFromMs, attemptTimeoutMs = 1000, expected }) => {
  const runtime = lateRuntime(0)
  let timeouts = 0
  const call = async (_name: string, _request: unknown, { timeoutMs }: { readonly timeoutMs: number }): Promise<unknown> => {
    if (runtime.clock.monotonic() < hangsFromMs) throw new TidemarkError('UNAVAILABLE', 'ECONNREFUSED')
    timeouts++
    await sleep(timeoutMs, runtime.timers)
    throw new TidemarkError('REQUEST_TIMED_OUT', 'no response')
  }
  const transport = { connection: () => ({ call }) as unknown as Connection, close() {} }
  const client = new ClusterClient({ runtime, transport, bootstrap: ['down:1'], requestTimeoutMs: 5000 })
  await expect(client.describeCluster({ attemptTimeoutMs })).rejects.toThrow(expected)
  expect(timeouts).toBeGreaterThan(0)
})
