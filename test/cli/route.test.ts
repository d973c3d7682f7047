import { expect, it } from 'vitest'
import { useNode } from './node.ts'

const { cli, node } = useNode()

it('`tidemark route` creates, lists, describes, updates, pauses and deletes a route', async () => {
  const tm = await node().connect()
  for (const topic of ['logs', 'alerts']) await tm.admin.createTopic(topic, { partitions: 1 })
  const create = ['route', 'create', 'alerts', '--from', 'logs', '--to', 'alerts', '--filter', 'value.level=error']
  const route = () => tm.admin.routes.describe('alerts')
  expect(await cli(create)).toMatchObject({ code: 0, stderr: expect.stringContaining('copies new matching records from logs to alerts') })
  await tm.producer().send('logs', [{ value: '{"level":"info"}' }, { value: '{"level":"error"}' }])
  await expect.poll(route).toMatchObject({ lag: 0 })
  expect((await cli(['route', 'list'])).stdout).toMatch(/alerts +logs +alerts +value.level=error +running +0 +1 +1/)
  await cli(['route', 'update', 'alerts', '--filter', ''])
  await cli(['route', 'pause', 'alerts'])
  expect((await cli(['route', 'describe', 'alerts'])).stdout).toMatch(/state +paused[^]*owner +User:ANONYMOUS[^]*partition +offset +lag/)
  await cli(['route', 'resume', 'alerts'])
  expect(await route()).toMatchObject({ state: 'running', filter: [] })
  await cli(['route', 'delete', 'alerts', '--yes'])
  expect(await tm.admin.routes.list()).toEqual([])
})
