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

it('adds partitions to a table that has records only with --force', async () => {
  const tm = await node().connect()
  await tm.admin.createTopic('full', { partitions: 1, configs: { 'cleanup.policy': 'compact' } })
  await tm.producer().send('full', { key: 'a', value: 'on' })
  expect((await cli(['topic', 'grow', 'full', '-p', '2'])).stderr).toMatch(/--force.*\[INVALID_PARTITIONS\]/s)
  expect(await cli(['topic', 'grow', 'full', '-p', '2', '--force'])).toMatchObject({ code: 0 })
})

it('warns before partitions are added to a table that a route copies', async () => {
  const { admin } = await node().connect()
  for (const topic of ['table', 'copy']) await admin.createTopic(topic, { partitions: 1, configs: { 'cleanup.policy': 'compact' } })
  await admin.createTopic('history', { partitions: 1 })
  for (const to of ['copy', 'history']) await cli(['route', 'create', to, '--from', 'table', '--to', to])
  const effects = { table: ["a key's old value can overwrite"], copy: ['a deleted key can remain'], history: [] }
  for (const [topic, texts] of Object.entries(effects)) {
    const warnings = texts.map((text): unknown => expect.stringContaining(text))
    const { changes } = await admin.diff({ topics: { [topic]: { partitions: 2 } } })
    expect(changes[0]?.warnings.slice(1)).toEqual(warnings)
    const { code, stderr } = await cli(['topic', 'grow', topic, '--partitions', '2'])
    expect([code, ...stderr.trim().split('\n')]).toEqual([0, ...warnings, `${topic} has 2 partitions`])
  }
})
