/** JSON serialization of a message, which is lossless for arbitrary bytes. */
import { afterEach, beforeEach, expect, it } from 'vitest'
import { json, type Tidemark, topic } from '../../client/index.ts'
import { BatchBuilder } from '../../protocol/records/batch-builder.ts'
import { FakeBroker } from './fake-broker.ts'
import { clientOf } from './support.ts'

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

async function read(): Promise<unknown[]> {
  const messages = await Array.fromAsync(
    tm.consumer(topic('t', { value: json() }), { start: 'earliest', end: 'now', onDecodeError: 'skip' }),
  )
  return JSON.parse(JSON.stringify(messages)) as unknown[]
}

it('serializes text as strings, other bytes as base64, and repeated headers as an array', async () => {
  const builder = new BatchBuilder()
  const bytes = Buffer.from([0xff, 0])
  builder.append(Buffer.from('ü'), Buffer.from('{"total":9}'), 1000, [
    ['once', Buffer.from('a')],
    ['twice', Buffer.from('b')],
    ['twice', null],
    ['bytes', bytes],
    ['__proto__', Buffer.from('c')],
  ])
  builder.append(bytes, null, 1001)
  broker.append('t', 0, builder.buildSync())
  expect(await read()).toEqual([
    {
      topic: 't',
      partition: 0,
      offset: 0,
      timestamp: 1000,
      key: 'ü',
      value: '{"total":9}',
      headers: JSON.parse('{"once":"a","twice":["b",null],"__proto__":"c"}') as unknown,
      headersBase64: { bytes: '/wA=' },
    },
    { topic: 't', partition: 0, offset: 1, timestamp: 1001, keyBase64: '/wA=', value: null, headers: {} },
  ])
})

it('preserves a header that was sent as a Uint8Array view', async () => {
  const whole = new TextEncoder().encode('a trace id')
  await tm.producer().send('t', { value: '1', headers: { trace: whole.subarray(2, 7), none: null, text: 'x' } })
  expect(await read()).toMatchObject([{ headers: { trace: 'trace', none: null, text: 'x' } }])
})
