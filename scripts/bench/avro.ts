/** The throughput of the Avro codec, including framing and schema lookup, compared with bare avsc. */
import avsc from 'avsc'
import { topic } from '../../client/index.ts'
import { avro } from '../../client/schemas/index.ts'
import type { CodecContext } from '../../client/topic.ts'
import { type Case, median, type Result, ratioResult, withNode } from './harness.ts'

const ROUNDS = 31
const CALLS = 20_000
const RECORD_COUNT = 100
/** Bare avsc creates no dates either. */
const AS_AVSC = { logicalTypes: false }

const field = (name: string, type: unknown): object => ({ name, type })
const ITEM = { type: 'record', name: 'Item', fields: [field('sku', 'string'), field('quantity', 'int'), field('price', 'double')] }
const ORDER = {
  type: 'record',
  name: 'Order',
  fields: [
    field('id', 'long'),
    field('customer', 'string'),
    field('createdAt', { type: 'long', logicalType: 'timestamp-millis' }),
    field('status', { type: 'enum', name: 'Status', symbols: ['OPEN', 'PAID'] }),
    field('coupon', ['null', 'string']),
    field('items', { type: 'array', items: ITEM }),
  ],
}
const NEXT_ORDER = { ...ORDER, fields: [...ORDER.fields, { name: 'country', type: 'string', default: 'DE' }] }

const ORDERS = Array.from({ length: RECORD_COUNT }, (_, id) => ({
  id,
  customer: `customer-${id}@example.com`,
  createdAt: 1_700_000_000_000 + id,
  status: 'PAID',
  coupon: id % 2 === 0 ? null : 'SPRING',
  items: [1, 2, 3].map((quantity) => ({ sku: `sku-${id}`, quantity, price: 19.9 })),
}))

export const avroCodec: Case = {
  name: 'avro',
  run: () =>
    withNode(async (tm) => {
      const [codec, nextCodec] = [avro(ORDER, AS_AVSC), avro(NEXT_ORDER, AS_AVSC)]
      // Only the library can create a context, so capture the one that a producer passes.
      let context: CodecContext | undefined
      const encode: typeof codec.encode = (value, given) => {
        context = given
        return codec.encode(value, given)
      }
      await tm.admin.createTopic('orders')
      await using producer = tm.producer()
      await producer.send(topic('orders', { value: { ...codec, encode } }), { value: ORDERS[0] })

      const [type, nextType] = [avsc.Type.forSchema(ORDER as avsc.Schema), avsc.Type.forSchema(NEXT_ORDER as avsc.Schema)]
      const resolver = nextType.createResolver(type)
      const framed = ORDERS.map((order) => codec.encode(order, context) as Buffer)
      const bare = ORDERS.map((order) => type.toBuffer(order))
      return [
        await compare(
          'encode Avro',
          (at) => codec.encode(ORDERS[at], context),
          (at) => type.toBuffer(ORDERS[at]),
        ),
        await compare(
          'decode Avro',
          (at) => codec.decode(framed[at] as Buffer, context),
          (at) => type.fromBuffer(bare[at] as Buffer),
        ),
        await compare(
          'decode Avro of an older version',
          (at) => nextCodec.decode(framed[at] as Buffer, context),
          (at) => nextType.fromBuffer(bare[at] as Buffer, resolver),
        ),
      ]
    }),
}

/** Alternates between the two, so that other load on the machine affects both. */
async function compare(name: string, codec: (at: number) => unknown, bare: (at: number) => unknown): Promise<Result> {
  // The first call fetches the schema.
  await codec(0)
  const rounds = Array.from({ length: ROUNDS }, () => [rateOf(codec), rateOf(bare)] as const)
  const [ours, baseline] = [median(rounds.map(([rate]) => rate)), median(rounds.map(([, rate]) => rate))]
  return ratioResult({ name, ours, baseline, unit: 'records/CPU-s', against: 'bare avsc', budget: '≥ 0.80', atLeast: 0.8 })
}

function rateOf(work: (at: number) => unknown): number {
  const before = process.cpuUsage()
  for (let call = 0; call < CALLS; call++) if (work(call % RECORD_COUNT) instanceof Promise) throw new Error('the codec is not synchronous')
  const { user, system } = process.cpuUsage(before)
  return (CALLS * 1e6) / (user + system)
}
