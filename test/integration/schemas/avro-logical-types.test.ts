/** Dates and decimals in the Avro codec. */
import { beforeAll, describe, expect, it } from 'vitest'
import { topic } from '../../../client/index.ts'
import { avro } from '../../../client/schemas/index.ts'
import { field, hex, logical, record } from '../../schemas/avro/support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { valuesOf } from './codec-support.ts'

const FIELDS = [
  field('price', logical('bytes', 'decimal', { precision: 9, scale: 2 })),
  field('placed', ['null', logical('long', 'timestamp-millis')]),
]

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    if (isSecured) await cluster.admin.admin.rules.add([{ user: 'app', operation: 'all', subject: '*' }])
    await cluster.untilInSync()
    return () => cluster.close()
  })

  it('writes dates and decimals, and reads them as such unless logicalTypes is false', async () => {
    const { tm } = cluster
    const Orders = topic('priced', { value: avro(`\ufeff// An order\n${JSON.stringify(record('Order', ...FIELDS))}`) })
    const value = { price: '123.45', placed: new Date(1000) }
    await cluster.createTopic('priced', { partitions: 1 })
    await tm.producer().send(Orders, { value })
    expect(await valuesOf(tm, Orders)).toEqual([value])
    const underlying = avro(record('Order', ...FIELDS), { logicalTypes: false })
    expect(await valuesOf(tm, topic('priced', { value: underlying }))).toEqual([{ price: hex('3039'), placed: 1000 }])
    const next = avro(record('Order', ...FIELDS, field('due', logical('int', 'date'), { default: 1 })))
    expect(await valuesOf(tm, topic('priced', { value: next }))).toEqual([{ ...value, due: new Date('1970-01-02') }])
  })
})
