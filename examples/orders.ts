/**
 * Avro records and schema evolution.
 *
 * A codec registers its schema with its first write, and reads the records of other versions as its own.
 */
import { TidemarkError, topic } from 'tidemark'
import { avro } from 'tidemark/schemas'
import { openCluster } from './support/cluster.ts'

await using cluster = await openCluster()
const { tm, named } = cluster

function ordersWith<Order>(...fields: object[]) {
  return topic(named('orders'), { value: avro<Order>({ type: 'record', name: 'Order', fields }) })
}

const product = { name: 'product', type: 'string' }
const OrdersV1 = ordersWith<{ product: string }>(product)
const OrdersV2 = ordersWith<{ product: string; quantity: number }>(product, { name: 'quantity', type: 'int', default: 1 })
// A new field without a default cannot be read from earlier records.
const OrdersV3 = ordersWith<{ product: string; country: string }>(product, { name: 'country', type: 'string' })

await tm.admin.createTopic(OrdersV1, { partitions: 1 })
await tm.producer().send(OrdersV1, { value: { product: 'lamp' } })
await tm.producer().send(OrdersV2, { value: { product: 'chair', quantity: 4 } })
for await (const { value } of tm.consumer(OrdersV2, { start: 'earliest', end: 'now' }))
  console.log(`Version 2 reads ${value?.quantity} x ${value?.product}`)

try {
  await tm.producer().send(OrdersV3, { value: { product: 'kettle', country: 'DE' } })
} catch (error) {
  console.log(`Version 3 is refused: ${TidemarkError.from(error).code}`)
}
