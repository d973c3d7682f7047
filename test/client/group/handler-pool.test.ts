import { fc } from '../../support/properties.ts'
import { expect, it } from 'vitest'
import { HandlerPool } from '../../../client/group/handler-pool.ts'

it('runs handlers in order per key and concurrently across keys, up to the concurrency limit', async () => {
  await fc.assert(
    fc.property(
      fc.array(fc.integer({ min: 0, max: 5 }), { maxLength: 80 }),
      fc.integer({ min: 1, max: 7 }),
      fc.scheduler(),
      async (lanes, concurrency, scheduler) => {
        const begun = new Map<number, number[]>()
        const running = new Set<number>()
        let most = 0
        let freedCount = 0
        const pool = new HandlerPool(concurrency, () => freedCount++)
        for (const [index, lane] of lanes.entries()) {
          pool.add(`lane ${lane}`, async () => {
            expect(running.has(lane)).toBe(false)
            running.add(lane)
            most = Math.max(most, running.size)
            begun.set(lane, [...(begun.get(lane) ?? []), index])
            await scheduler.schedule(Promise.resolve())
            running.delete(lane)
          })
        }
        // Every handler that can start has started.
        expect(running.size).toBe(Math.min(concurrency, new Set(lanes).size))
        const idle = pool.idle()
        await scheduler.waitIdle()
        await idle
        for (const [lane, indices] of begun) expect(indices).toEqual([...lanes.keys()].filter((index) => lanes[index] === lane))
        expect([...begun.values()].flat()).toHaveLength(lanes.length)
        expect(most).toBeLessThanOrEqual(concurrency)
        expect([freedCount, pool.waitingCount, pool.keyCount]).toEqual([lanes.length, 0, 0])
      },
    ),
  )
})

it('clear drops queued handlers and lets running ones finish', async () => {
  const ran: string[] = []
  const gate = Promise.withResolvers<void>()
  const pool = new HandlerPool(1, () => {})
  pool.add('a', async () => {
    await gate.promise
    ran.push('first')
  })
  pool.add('a', async () => void ran.push('second'))
  pool.add('b', async () => void ran.push('third'))
  pool.clear()
  gate.resolve()
  await pool.idle()
  expect([ran, pool.keyCount, pool.waitingCount]).toEqual([['first'], 0, 0])
  pool.add('a', async () => void ran.push('fourth'))
  await pool.idle()
  expect(ran).toEqual(['first', 'fourth'])
})

it.each(['a', 'b', 'c'])('passes over the blocked task %s, which keeps its place', async (blocked) => {
  const ran: string[] = []
  let isBlocked = true
  const pool = new HandlerPool(10, () => {})
  const add = (key: string) =>
    pool.add(
      key,
      Object.assign(async () => void ran.push(key), { mayStart: () => key !== blocked || !isBlocked }),
    )
  pool.setPaused(true)
  for (const key of ['a', 'b', 'c']) add(key)
  pool.setPaused(false)
  isBlocked = false
  add('d')
  await pool.idle()
  expect(ran).toEqual([...['a', 'b', 'c'].filter((key) => key !== blocked), blocked, 'd'])
})
