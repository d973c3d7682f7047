/** Writes `schemas.tar.gz` into the given directory. `stored-schemas.test.ts` describes its contents. */
import { avroRecord, avroWrapper, TestRegistry } from '../support/registry.ts'
import { makeFixture } from './pack-fixture.ts'

await makeFixture('schemas', async (tm, address) => {
  const registry = new TestRegistry(`http://${address}`)
  const submitted = {
    Inner: avroRecord('Inner', 'a'),
    Outer: avroWrapper('Outer', 'Inner'),
    json: { schemaType: 'JSON', schema: '{ "type": "object", "properties": { "a": { "type": "integer" } } }' },
    proto: { schemaType: 'PROTOBUF', schema: 'syntax = "proto3"; package p; message M { map<string, M> a = 1; optional int64 b = 2; }' },
  }
  for (const [subject, body] of Object.entries(submitted)) await registry.register(subject, body)
  await registry.ok('PUT /mode/imported', { mode: 'IMPORT' })
  await registry.register('imported', { ...avroRecord('Imported'), id: 100, version: 3, guid: '11111111-2222-3333-4444-555555555555' })
  await registry.ok('DELETE /subjects/imported')
  await registry.register('erased', avroRecord('Erased'))
  await registry.erase('erased')
  await registry.ok('PUT /config/Inner', { compatibility: 'FULL' })
  await tm.admin.rules.add([{ user: 'app', operation: 'read', subject: 'Inner' }])
  return { submitted, versions: await registry.ok('GET /schemas?deleted=true') }
})
