import { expect, it } from 'vitest'
import { SerialTasks } from '../../../broker/schemas/serial-tasks.ts'

it('runs one task at a time, refuses tasks beyond its limit, and continues after a failure', async () => {
  const tasks = new SerialTasks(2, 'changes')
  const first = Promise.withResolvers<void>()
  const started: string[] = []
  const run = (name: string) => tasks.run(async () => started.push(name))
  const results = Promise.allSettled([tasks.run(() => first.promise), run('second')])
  await expect(run('refused')).rejects.toMatchObject({ code: 'BUSY', outcome: 'failed' })
  expect(started).toEqual([])
  first.reject('failure')
  expect(await results).toMatchObject([{ reason: 'failure' }, { value: 1 }])
  await Promise.all([run('third'), run('fourth')])
  expect(started).toEqual(['second', 'third', 'fourth'])
})
