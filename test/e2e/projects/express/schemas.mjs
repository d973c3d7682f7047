/** Uses the codecs of both packages with the registry of `tidemark/testing`. */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { startTidemark } from 'tidemark/testing'

const node = await startTidemark()
const tm = await node.connect()
for (const name of ['tidemark', 'tidemark-client']) {
  const { TidemarkError, topic } = await import(name)
  const schemas = await import(`${name}/schemas`)
  assert.deepEqual({ ...createRequire(import.meta.url)(`${name}/schemas`) }, { ...schemas })
  assert.throws(
    () => schemas.protobuf(1),
    (error) => error.constructor === TidemarkError,
  )
  for (const [format, schema] of Object.entries({
    avro: { type: 'record', name: 'Order', fields: [{ name: 'total', type: 'int' }] },
    protobuf: 'syntax = "proto3"; message Order { int32 total = 1; }',
    jsonSchema: { type: 'object' },
  })) {
    const Orders = topic(`${name}-${format}`, { value: schemas[format](schema) })
    await tm.admin.createTopic(Orders.name, { partitions: 1 })
    await tm.producer().send(Orders, { value: { total: 7 } })
    const [consumed] = await Array.fromAsync(tm.consumer(Orders, { start: 'earliest', end: 'now' }))
    assert.equal(consumed.value.total, 7)
    const { records } = await (await fetch(`http://${node.address}/topics/${Orders.name}/records?from=earliest&decode=true`)).json()
    assert.deepEqual(records[0].value, { total: 7 })
  }
}
assert.equal((await (await fetch(`http://${node.address}/subjects`)).json()).length, 6)
await node.close()
