/** Makes a fixture with a topic that requires a schema: `node scripts/run.mjs test/compatibility/make-required.ts <directory>`. */
import { topic } from '../../client/index.ts'
import { avro } from '../../client/schemas/index.ts'
import { makeFixture } from './pack-fixture.ts'

await makeFixture('required', async (tm) => {
  await tm.admin.createTopic('counts', { partitions: 1, configs: { 'schema.required': 'value' } })
  await tm.producer().send(topic('counts', { value: avro<number>('int') }), { value: 1 })
  return {}
})
