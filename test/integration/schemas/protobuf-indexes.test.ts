/** The text that the registry returns for a Protobuf message that is nested after a map. */
import { expect, it, onTestFinished } from 'vitest'
import { TestRegistry } from '../../support/registry.ts'
import { TOPOLOGIES } from '../topologies.ts'

const BODY = { schemaType: 'PROTOBUF', schema: 'syntax = "proto3"; message A { map<string, string> labels = 1; message B {} }' }

it.each(TOPOLOGIES)('adds index placeholders to a new version, but not to an imported one, on $name', async ({ deploy, isSecured }) => {
  const cluster = await deploy({ shared: true })
  onTestFinished(() => cluster.close())
  if (isSecured)
    await cluster.admin.admin.rules.add([
      { user: 'app', operation: 'all', subject: '*' },
      { user: 'app', operation: 'alter-configs', cluster: true },
    ])
  await cluster.untilInSync()
  const registry = new TestRegistry(cluster.url(''), cluster.user?.headers)
  await registry.ok('POST /subjects/imported/versions?importUpTo=7', { ...BODY, id: 7 })
  expect((await registry.ok('GET /schemas/ids/7')).schema).not.toContain('Placeholder')
  expect(await registry.register('imported', BODY)).toBe(7)
  expect((await registry.ok('POST /subjects/new/versions', BODY)).schema).toContain('message LabelsEntry_IndexPlaceholder {}')
})
