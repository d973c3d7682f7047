import { expect, it } from 'vitest'
import { RequestQueue } from '../../../controller/requests/request-queue.ts'

it('node requests have priority, but do not starve client requests', async () => {
  const queue = new RequestQueue()
  const order: string[] = []
  const note = (who: string) => async (): Promise<void> => void order.push(who)
  const asked = Array.from({ length: 20 }, () => queue.enqueue('nodes', note('node')))
  await Promise.all([queue.enqueue('clients', note('client')), ...asked])
  expect(order.indexOf('client')).toBeGreaterThan(2)
  expect(order.indexOf('client')).toBeLessThan(10)
})
