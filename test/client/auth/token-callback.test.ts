/** When the client calls `auth.token`, and what it does with streams whose token expires. */
import { expect, it } from 'vitest'
import { withAuthentication } from '../../../client/auth/authenticated-transport.ts'
import type { Connection, StreamEvents } from '../../../client/transport/transport.ts'
import type { TokenCallback } from '../../../client/types.ts'
import type { TidemarkError } from '../../../protocol/errors.ts'
import { nodeRandom } from '../../../runtime/node.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'

function setUp(token: TokenCallback, time = new VirtualTime()) {
  const streams: StreamEvents<unknown>[] = []
  const open = (events: StreamEvents<never>) => {
    streams.push(events)
    return { send: () => {}, close: () => {} }
  }
  const node = {
    call: async (_name, _request, { authorization }) => authorization as never,
    openProduce: open,
    openFetch: open,
    openWork: open,
  } satisfies Connection
  const connection = withAuthentication(
    { connection: () => node, close: () => {} },
    { token },
    { clock: time, timers: time, random: nodeRandom },
  ).connection('x')
  /** Resolves with the `authorization` that the node received. */
  const call = (): Promise<unknown> => connection.call('describeCluster', {}, { timeoutMs: 1000 })
  return { time, streams, connection, call }
}

it('refreshes a JWT halfway through its lifetime, and keeps the old one while the callback fails', async () => {
  const time = new VirtualTime()
  let callCount = 0
  const { call } = setUp(() => {
    if (++callCount === 2) throw new Error('down')
    return `h.${Buffer.from(JSON.stringify({ exp: time.now() / 1000 + 600 })).toString('base64url')}.s`
  }, time)
  const [first] = await Promise.all([call(), call()])
  await time.advance(299_000)
  expect([await call(), callCount]).toEqual([first, 1])
  await time.advance(2000)
  expect([await call(), callCount]).toEqual([first, 2])
  await time.advance(10_000)
  await call()
  await time.advance(1)
  expect(await call()).not.toBe(first)
})

it('a request times out on a slow callback, and its retry uses the late token', async () => {
  const slow = Promise.withResolvers<string>()
  let callCount = 0
  const { time, call } = setUp(() => (++callCount === 1 ? slow.promise : 'other'))
  const timeout = { code: 'UNAVAILABLE', message: 'the auth.token function did not return in time' }
  await Promise.all([expect(call()).rejects.toMatchObject(timeout), time.advance(1000)])
  slow.resolve('late')
  expect(await call()).toBe('Bearer late')
})

const error = { code: 'UNAUTHENTICATED', message: 'expired' }

it.each([
  ['openProduce', { partitions: [{}, { error }] }],
  ['openFetch', { partitions: [{ error }] }],
  ['openWork', { error }],
] as const)('%s: a response that reports an expired token becomes a retriable error, after a refresh', async (method, response) => {
  let callCount = 0
  const { streams, connection, call } = setUp(() => `token${++callCount}`)
  await call()
  const ended = Promise.withResolvers<TidemarkError>()
  connection[method]({ message: ended.reject, closed: ended.resolve })
  streams[0]?.message(response)
  expect(await ended.promise).toMatchObject({ code: 'UNAVAILABLE', retriable: true })
  expect(await call()).toBe('Bearer token2')
})
