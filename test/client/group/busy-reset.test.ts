/** An offset reset while the members' transactions overlap. Runs on virtual time. */
import { expect, it } from 'vitest'
import { world } from './sim-support.ts'

it('is not starved by members that always have an open transaction', async () => {
  const count = 32
  const w = await world(count)
  const { cluster } = w
  for (let at = 0; at < count; at++) {
    const member = cluster.openClient().tm.consumer('orders', { group: 'billing', start: 'earliest', delivery: 'effectively-once' })
    void member.run(({ value, partition }, { tx }) => tx.send('orders', { value, partition }))
  }
  await cluster.advance(5000)
  const records = Array.from({ length: count }, (_, partition) => ({ value: 'again', partition }))
  await cluster.run(w.outside.tm.producer().send('orders', records))
  await cluster.advance(100)
  const results = await cluster.run(cluster.openClient('admin', 1, 500).tm.admin.groups.resetOffsets('billing', 'latest'))
  expect(results.filter(({ error, previous = 0n }) => error === undefined && previous > 0n)).toHaveLength(count)
})
