/** Group members under load. */
import { expect, it } from 'vitest'
import { metricOf } from '../../faults/support.ts'
import { committed, fill, once, start } from './support.ts'

it('a new member receives partitions from a member that commits continuously', async () => {
  const { tm } = await start()
  await tm.admin.createTopic('orders', { partitions: 2 })
  const options = { group: 'billing', start: 'earliest' } as const
  const [a, b] = [tm.consumer('orders', options), tm.consumer('orders', options)]
  const readA = (async () => {
    // Not awaited, so that a commit is always in flight.
    for await (const message of a) message.commit().catch(() => {})
  })()
  const isOver = new AbortController()
  const sending = (async () => {
    for (let n = 0; !isOver.signal.aborted; n++) await Promise.all([fill(tm, 'orders', 0, 1, n), fill(tm, 'orders', 1, 1, n)])
  })()
  await expect.poll(() => committed(tm, 'billing')).toHaveProperty('orders-0')
  const given = once(b, 'assigned')
  const readB = b.run(() => {})
  expect((await given).partitions).toHaveLength(1)
  isOver.abort()
  await Promise.all([sending, a.close(), b.close()])
  await Promise.all([readA, readB])
})

it('prefetching stays bounded when handlers are slow', async () => {
  const { node, tm } = await start()
  const count = 200
  await tm.admin.createTopic('orders', { partitions: count })
  await tm.producer().send(
    'orders',
    Array.from({ length: 5 * count }, (_, n) => ({ value: Buffer.alloc(20_000), partition: n % count })),
  )
  const member = tm.consumer('orders', { group: 'billing', start: 'earliest', prefetchBytes: 500_000 })
  const free = Promise.withResolvers<void>()
  const isBusy = Promise.withResolvers<void>()
  const run = member.run(async () => {
    isBusy.resolve()
    await free.promise
  })
  await isBusy.promise
  await new Promise((resolve) => setTimeout(resolve, 500))
  expect(await metricOf(node.address, 'tidemark_fetch_bytes_total')).toBeLessThan(2_000_000)
  free.resolve()
  await member.close()
  await run
})
