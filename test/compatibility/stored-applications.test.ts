/** The route, the queue policies and the job outcomes that were stored at feature level 5 still apply. */
import { expect, it } from 'vitest'
import { valuesIn } from '../faults/support.ts'
import { client, fixturesOf, start, unpack } from './stored-nodes.ts'

const FIXTURES = fixturesOf(4, 'level-5')

it.each(FIXTURES)('opens the route and the queue stored in $folder', async ({ folder, name }) => {
  const { port } = await start(await unpack(folder, name), 1, { listen: [{ host: '127.0.0.1', port: 0 }] })
  const tm = await client(`127.0.0.1:${port}`)
  const queue = tm.queue('jobs', { group: 'workers', results: 'string' })
  const outcomeOf = async (offset: number) => {
    const { state, result, reason } = await queue.status({ partition: 0, offset })
    return state === 'failed' ? reason : (result ?? state)
  }
  expect(await Promise.all([0, 1, 2, 3, 4, 5, 7].map(outcomeOf))).toEqual([
    'superseded',
    'archived',
    'finished',
    'bad input',
    'x'.repeat(2000),
    'cancelled',
    'cancelled',
  ])

  await tm.producer().send('jobs', [
    { key: 'other', value: 'value 8' },
    { key: 'job-a', value: 'value 9' },
  ])
  const values: string[] = []
  for await (const job of queue.receive({ ordering: 'latest' })) {
    await job.ack()
    if (values.push(String(job.value)) === 2) break
  }
  expect(values.toSorted()).toEqual(['value 6', 'value 9'])
  await expect.poll(() => valuesIn(tm, 'copies')).toEqual(['value 0', 'value 1', 'value 9'])
})
