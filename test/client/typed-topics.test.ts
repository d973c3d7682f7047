/** Topics with a transforming schema, whose produced and consumed values have different types. */
import { afterEach, beforeEach, expect, expectTypeOf, it } from 'vitest'
import {
  type Codec,
  type Consumer,
  json,
  type OutgoingRecord,
  type Producer,
  type StandardSchema,
  type Tidemark,
  topic,
  type TopicLike,
  type TopicRef,
} from '../../client/index.ts'
import { FakeBroker } from './fake-broker.ts'
import { clientOf, codeOf, failureOf } from './support.ts'

let broker: FakeBroker
let tm: Tidemark

beforeEach(async () => {
  broker = await FakeBroker.start()
  broker.createTopic('t')
  tm = clientOf(broker)
})

afterEach(async () => {
  await tm.close()
  await broker[Symbol.asyncDispose]()
})

interface Sent {
  readonly at: string
  readonly total: number
}

interface Read {
  readonly at: Date
  readonly cents: number
}

type Result = Awaited<ReturnType<StandardSchema<Read>['~standard']['validate']>>

function validate(value: unknown): Result {
  const { at, total } = value as Partial<Sent>
  if (typeof at !== 'string' || typeof total !== 'number') return { issues: [{ message: 'expected a text', path: ['at'] }] }
  return { value: { at: new Date(at), cents: total * 100 } }
}

const transforming: StandardSchema<Read, Sent> = { '~standard': { version: 1, vendor: 'test', validate } }

async function storedValues(): Promise<string[]> {
  return (await Array.fromAsync(tm.consumer('t', { start: 'earliest', end: 'now' }))).map(({ value }) => String(value))
}

it('a produced value is validated and stored untransformed, and the schema transforms it once on read', async () => {
  const Orders = topic('t', { key: 'string', value: json(transforming) })
  expectTypeOf(Orders).toEqualTypeOf<TopicRef<string, Read, string, Sent>>()
  const value = { at: '2026-12-21T10:00:00Z', total: 9 }
  await tm.producer().send(Orders, { key: 'k', value })
  // @ts-expect-error the output type is not accepted as input
  const wrong = tm.producer().send(Orders, { key: 'k', value: { at: new Date(), cents: 900 } })
  expect(await failureOf(wrong)).toMatchObject({
    code: 'SERIALIZATION_FAILED',
    message: 'a value for t: a value does not match the schema at at: expected a text',
  })
  expect(await storedValues()).toEqual([JSON.stringify(value)])
  const [message] = await Array.fromAsync(tm.consumer(Orders, { start: 'earliest', end: 'now' }))
  expectTypeOf(message?.value).toEqualTypeOf<Read | null | undefined>()
  expect(message?.value).toEqual({ at: new Date(value.at), cents: 900 })
})

it('an asynchronous schema that returns any thenable validates the value as it was when it was sent', async () => {
  const checked = Promise.withResolvers<void>()
  const Orders = topic('t', {
    value: json<Read, Sent>({
      '~standard': {
        version: 1,
        vendor: 'test',
        // Returns a thenable instead of a native promise, because some schema libraries have their own promise implementation.
        validate: (value) =>
          ({ then: (done, failed) => checked.promise.then(() => validate(value)).then(done, failed) }) as Promise<Result>,
      },
    }),
  })
  const value = { at: '2026-12-21T10:00:00Z', total: 9 }
  const sent = tm.producer().send(Orders, { value })
  value.total = 10
  checked.resolve()
  await sent
  expect(await codeOf(tm.producer().send(Orders, { value: { total: 1 } as Sent }))).toBe('SERIALIZATION_FAILED')
  expect(await storedValues()).toEqual(['{"at":"2026-12-21T10:00:00Z","total":9}'])
  const [message] = await Array.fromAsync(tm.consumer(Orders, { start: 'earliest', end: 'now' }))
  expect(message?.value?.cents).toBe(900)
})

it('code that uses non-transforming schemas needs no input type parameters', () => {
  interface Order {
    readonly total: number
  }
  const schema = {} as StandardSchema<Order>
  const [word, typed, checked, named] = [
    topic('t', { value: json<Order>() }),
    topic<string, Order>('t', { key: 'string', value: json<Order>(schema) }),
    topic('t', { key: 'string', value: json(schema) }),
    topic('t', { key: { encode: (value: string) => Buffer.from(value), decode: String } }),
  ]
  expectTypeOf(word).toEqualTypeOf<TopicRef<Buffer, Order>>()
  expectTypeOf(typed).toEqualTypeOf<TopicRef<string, Order>>()
  expectTypeOf(checked).toEqualTypeOf<TopicRef<string, Order>>()
  expectTypeOf(named).toEqualTypeOf<TopicRef<string, Buffer>>()
  expectTypeOf(json()).toEqualTypeOf<Codec<unknown>>()

  // A typical generic wrapper in an application.
  const pass = async <K, V>(producer: Producer, place: TopicLike<K, V>, record: OutgoingRecord<K, V>): Promise<Consumer<K, V>> => {
    await producer.send(place, record)
    producer.enqueue(place, record)
    return tm.consumer(place, { start: 'earliest' })
  }
  expectTypeOf(pass<string, Order>).returns.resolves.toEqualTypeOf<Consumer<string, Order>>()
  type Send = (producer: Producer) => unknown
  const calls: readonly Send[] = [
    (producer) => producer.send(checked, { key: 'k', value: { total: 9 } }),
    (producer) => producer.send<string, Order>(checked, [{ key: 'k', value: { total: 9 } }]),
    (producer) => producer.send('t', { key: 'k', value: 'v' }),
    (producer) => producer.send<string, string>('t', { key: 'k', value: 'v' }),
    // @ts-expect-error misspelled field
    (producer) => producer.send(checked, { key: 'k', value: { totl: 9 } }),
    // @ts-expect-error field that is not in the schema
    (producer) => producer.send(checked, { key: 'k', value: { total: 9, tax: 1 } }),
  ]
  expect(calls).toHaveLength(6)
})
