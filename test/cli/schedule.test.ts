import { expect, it } from 'vitest'
import { useNode } from './node.ts'

const { cli, createTopic, json } = useNode()

it('creates, lists, pauses, runs and deletes a schedule', async () => {
  await createTopic('reports')
  const create = ['schedule', 'create', 'nightly', '--cron', '0 3 * * *', '--zone', 'Europe/Berlin', '--to', 'reports', '--value', 'x']
  expect(await cli(create)).toMatchObject({
    code: 0,
    stdout: expect.stringMatching(/nightly +0 3 \* \* \* +Europe\/Berlin +reports +.* 03:00:00/),
  })
  expect(await cli(['schedule', 'run-now', 'nightly'])).toMatchObject({ code: 0 })
  expect((await cli(['consume', 'reports', '--offset', 'start', '-n', '1', '-f', '%v %h'])).stdout).toMatch(/^x tidemark-schedule=nightly/)
  expect(await cli(['schedule', 'pause', 'nightly'])).toMatchObject({ code: 0, stderr: 'schedule nightly paused\n' })
  expect(await json('schedule', 'list')).toEqual([expect.objectContaining({ name: 'nightly', paused: true, value: 'x' })])
  expect(await cli(['schedule', 'delete', 'nightly'])).toMatchObject({ code: 0 })
  expect(await json('schedule', 'list')).toEqual([])
})

it('rejects a cron expression that never matches', async () => {
  await createTopic('late')
  const { code, stderr } = await cli(['schedule', 'create', 's', '--cron', '0 0 31 2 *', '--to', 'late', '--value', 'x'])
  expect(code).not.toBe(0)
  expect(stderr).toMatch(/"0 0 31 2 \*" never matches.*\[INVALID_SCHEDULE\]/)
})
