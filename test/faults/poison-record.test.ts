/** A poison record, on which every handler fails. */
import { expect, it } from 'vitest'
import { startTidemark } from '../../testing/index.ts'
import { committed } from '../client/group/support.ts'
import { usePlace } from './support.ts'

const place = usePlace()

it('E13 a poison record blocks only its own partition: nothing is skipped, the lag is reported, and other partitions continue', async () => {
  const node = await startTidemark({ config: { groups: { offsetsPartitions: 2, heartbeatIntervalMs: 100, sessionTimeoutMinMs: 100 } } })
  place.after(() => node.close())
  const tm = await node.connect()
  await tm.admin.createTopic('orders', { partitions: 2 })
  const records = (partition: number): { value: string; partition: number }[] =>
    Array.from({ length: 20 }, (_, n) => ({ value: partition === 0 && n === 5 ? 'poison' : `${n}`, partition }))
  await tm.producer().send('orders', [...records(0), ...records(1)])

  let isPoisonSkipped = false
  let failures = 0
  const done: string[] = []
  const stop = new AbortController()
  /** Restarts the consumer after its handler fails, as a service supervisor would. */
  const supervised = async (): Promise<void> => {
    while (!stop.signal.aborted) {
      const member = tm.consumer('orders', { group: 'billing', start: 'earliest', signal: stop.signal })
      await member
        .run(({ value, partition }) => {
          const text = String(value)
          if (text === 'poison' && !isPoisonSkipped) throw new Error('cannot be handled')
          done.push(`${partition}:${text}`)
        })
        .catch((error: Error) => {
          expect(error.message).toBe('cannot be handled')
          failures++
        })
    }
  }
  const members = [supervised(), supervised()]
  await expect.poll(() => committed(tm, 'billing'), { timeout: 30_000 }).toEqual({ 'orders-0': 5, 'orders-1': 20 })
  await expect.poll(() => failures, { timeout: 30_000 }).toBeGreaterThan(4)
  expect(await committed(tm, 'billing')).toEqual({ 'orders-0': 5, 'orders-1': 20 })
  const { partitions } = await tm.admin.groups.describe('billing')
  expect(Object.fromEntries(partitions.map(({ partition, lag }) => [partition, Number(lag)]))).toEqual({ 0: 15, 1: 0 })

  isPoisonSkipped = true
  await expect.poll(() => committed(tm, 'billing'), { timeout: 30_000 }).toEqual({ 'orders-0': 20, 'orders-1': 20 })
  stop.abort()
  await Promise.all(members)
  // Uncommitted records may be redelivered after a failure, but first deliveries must be in order.
  const first = [...new Set(done)]
  for (const partition of [0, 1])
    expect(first.filter((one) => one.startsWith(`${partition}:`))).toEqual(records(partition).map(({ value }) => `${partition}:${value}`))
})
