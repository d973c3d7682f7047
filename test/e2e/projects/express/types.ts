/** Only type-checked. The types of the two packages must be interchangeable. */
import { json, topic } from 'tidemark'
import { avro } from 'tidemark/schemas'
import { startTidemark } from 'tidemark/testing'
import type { Tidemark } from 'tidemark-client'
import { jsonSchema } from 'tidemark-client/schemas'

const Orders = topic('orders', { key: 'string', value: json<{ total: number }>() })

export async function place(): Promise<bigint> {
  const tm: Tidemark = await (await startTidemark()).connect()
  // @ts-expect-error: the value has the wrong type
  await tm.producer().send(Orders, { key: 'a', value: { total: 'one' } })
  const Totals = topic('totals', { key: jsonSchema<string>({}), value: avro<number>('int') })
  // @ts-expect-error: the value has the wrong type
  await tm.producer().send(Totals, { key: 'a', value: 'one' })
  return (await tm.producer().send(Orders, { key: 'a', value: { total: 1 } })).offset
}
