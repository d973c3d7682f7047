import { expect, it } from 'vitest'
import { Semaphore } from '../../runtime/semaphore.ts'

it('limits concurrency and admits in arrival order, even if a caller arrives between a release and the wake-up', async () => {
  const semaphore = new Semaphore(2)
  const begun: number[] = []
  let atWork = 0
  let atWorkMax = 0
  const work = async (id: number): Promise<void> => {
    await semaphore.acquire()
    begun.push(id)
    atWorkMax = Math.max(atWorkMax, ++atWork)
    await Promise.resolve()
    atWork--
    semaphore.release()
    // This new call reaches the semaphore before the waiter that `release` woke has run. It must not overtake the waiters.
    if (id < 10) await work(id + 100)
  }
  await Promise.all(Array.from({ length: 20 }, (_, id) => work(id)))
  expect(atWorkMax).toBe(2)
  expect(begun.slice(0, 20)).toEqual(Array.from({ length: 20 }, (_, id) => id))
  expect(begun).toHaveLength(30)
})
