/** Closing a client whose consumers are still open. Runs on virtual time. */
import { describe, expect, it } from 'vitest'
import type { Tidemark } from '../../client/index.ts'
import { send, world } from './group/sim-support.ts'
import { codeOf } from './support.ts'

const MINUTE = 60_000

describe('a process can exit after its client is closed', () => {
  it.each([
    ['a consumer that only reported its lag', (tm: Tidemark) => tm.consumer('orders', { start: 'earliest' }).lag()],
    ['an abandoned consumer iterator', (tm: Tidemark) => tm.consumer('orders', { start: 'earliest' })[Symbol.asyncIterator]().next()],
    [
      'an abandoned group member iterator',
      (tm: Tidemark) => tm.consumer('orders', { group: 'g', start: 'earliest' })[Symbol.asyncIterator]().next(),
    ],
  ])('with %s', async (_, start) => {
    const w = await world()
    await send(w, 10)
    const { tm, process } = w.cluster.openClient('ending')
    await w.cluster.run<unknown>(start(tm))
    await w.cluster.run(tm.close())
    await w.cluster.advance(MINUTE)
    const before = process.happenings
    await w.cluster.advance(MINUTE)
    expect(process.happenings).toBe(before)
  })
})

it('a consumer that seeks back after its client was closed fails with CLOSED, even with a full prefetch buffer', async () => {
  const w = await world()
  for (let n = 0; n < 20; n++) await send(w, 1, 0, n)
  const { tm } = w.cluster.openClient('ending')
  const consumer = tm.consumer('orders', { start: 'earliest', prefetchBytes: 200 })
  const messages = consumer[Symbol.asyncIterator]()
  await w.cluster.run(messages.next())
  await w.cluster.advance(1000)
  await w.cluster.run(tm.close())
  await w.cluster.run(consumer.seek({ topic: 'orders', partition: 0, offset: 0n }))
  consumer.resume()
  expect(await codeOf(w.cluster.run(messages.next()))).toBe('CLOSED')
})
