/** Queue options are validated before any request is sent. */
import { describe, expect, it } from 'vitest'
import { ClusterClient } from '../../../client/cluster-client.ts'
import { type QueueOptions, Tidemark } from '../../../client/index.ts'
import { nodeClock, nodeRandom, nodeTimers } from '../../../runtime/node.ts'

/** A client that throws on any attempt to connect. */
const tm = new Tidemark(
  new ClusterClient({
    runtime: { clock: nodeClock, timers: nodeTimers, random: nodeRandom },
    transport: {
      connection() {
        throw new Error('nothing is to be sent')
      },
      close() {},
    },
    bootstrap: ['127.0.0.1:1'],
    requestTimeoutMs: 1000,
  }),
)
const queue = tm.queue('jobs', { group: 'g' })

describe('a queue rejects', () => {
  it.each([
    [{ group: '' }, /group id "" is empty/],
    [{}, /requires the group option/],
    [{ group: 'g', start: 'begin' }, /start is "begin"/],
    [{ group: 'g', filter: 'total>5' }, /invalid filter condition "total>5"/],
    [{ group: 'g', grup: 1 }, /no option "grup"; did you mean group\?/],
  ])('%j', (options, message) => {
    expect(() => tm.queue('jobs', options as QueueOptions)).toThrow(message)
  })
})

describe('work rejects', () => {
  it('a missing handler, which would fail every job', async () => {
    await expect(queue.work(undefined as never)).rejects.toMatchObject({ code: 'USAGE' })
  })

  it.each<readonly [object, RegExp]>([
    [{ lease: '365d' }, /lease is 365d, expected 1s to 12h/],
    [{ lease: 10 }, /lease is 10ms, expected 1s to 12h/],
    [{ lease: 'long' }, /lease is "long", expected a duration/],
    [{ concurrency: 0 }, /concurrency is 0, expected 1 to 10000/],
    [{ concurrency: 1.5 }, /concurrency is 1.5/],
    [{ ordering: 'partition' }, /ordering is "partition"/],
    [{ retry: { attempts: 0 } }, /retry.attempts is 0, expected 1 to 1000000/],
    [{ retry: { backoff: '400d' } }, /retry.backoff is 400d, expected 0ms to 366d/],
    [{ retry: { pause: 1 } }, /retry has no option "pause"/],
    [{ timeout: 0 }, /timeout is 0ms/],
    [{ limits: 2 }, /limits is 2, expected an object/],
    [{ limits: { perkey: 2 } }, /unknown limit "perkey", expected perKey, rate, ratePerKey or concurrency/],
    [{ limits: { ratePerKey: '5' } }, /limits.ratePerKey is "5", expected a number of jobs per period/],
    [{ limits: { rate: '1/s', ratePerKey: '2/s' } }, /limits.ratePerKey \("2\/s"\) is higher than limits.rate \("1\/s"\)/],
    [{ fair: 'yes' }, /fair is "yes", expected true or false/],
    [{ fair: false, limits: { perKey: 1 } }, /keys always take turns under a limit per key/],
    [{ limits: { perKey: 0 } }, /limits.perKey is 0, expected a whole number from 1 to 10000/],
    [{ limits: { perKey: 2 }, ordering: 'key' }, /limits.perKey cannot be combined with ordering 'key'/],
    ...[60, '60', '0/s', '1/0s', '1.5/s', '60/min', '1/2d', '2000000/s'].map(
      (rate) => [{ limits: { rate } }, /limits.rate is .*such as 10\/s/] as const,
    ),
  ])('%j', async (options, message) => {
    await expect(queue.work(() => {}, options as never)).rejects.toThrow(message)
  })
})

it('receive rejects invalid options', async () => {
  await expect(queue.receive({ max: 0 }).next()).rejects.toThrow(/max is 0, expected 1 to 10000/)
  await expect(queue.receive({ lease: '1x' }).next()).rejects.toThrow(/lease is "1x"/)
})
