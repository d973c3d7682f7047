/** Items that arrive during a request share the next one. */
import { expect, it } from 'vitest'
import { Batcher } from '../../../broker/limits/batcher.ts'

const nextTurn = () => new Promise((resolve) => setImmediate(resolve))

it('processes one batch at a time, within the size limit, and continues after a failure', async () => {
  const requests: (PromiseWithResolvers<string> & { readonly items: readonly number[] })[] = []
  const batcher = new Batcher((items: readonly number[]) => {
    const response = Promise.withResolvers<string>()
    requests.push({ ...response, items })
    return response.promise
  }, 2)
  const first = batcher.add(1, 1)
  await nextTurn()
  const results = Promise.allSettled([first, ...[2, 3, 4].map((item) => batcher.add(item, 1))])
  await nextTurn()
  expect(requests).toHaveLength(1)
  requests[0]?.reject('lost')
  for (const at of [1, 2]) {
    await nextTurn()
    requests[at]?.resolve(`batch ${at}`)
  }
  expect(requests.map(({ items }) => items)).toEqual([[1], [2, 3], [4]])
  expect(await results).toMatchObject([{ reason: 'lost' }, { value: 'batch 1' }, { value: 'batch 1' }, { value: 'batch 2' }])
})
