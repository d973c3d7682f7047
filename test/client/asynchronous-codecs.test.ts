/** Asynchronous codecs, including rejected promises that are never awaited. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { type Codec, type Tidemark, topic } from '../../client/index.ts'
import { untilAborted } from '../../protocol/retry.ts'
import { FakeBroker } from './fake-broker.ts'
import { clientOf, codeOf } from './support.ts'

const unhandled = vi.fn<() => void>()
let broker: FakeBroker
let tm: Tidemark

beforeEach(async () => {
  unhandled.mockClear()
  process.on('unhandledRejection', unhandled)
  broker = await FakeBroker.start()
  broker.createTopic('t')
  tm = clientOf(broker)
})

afterEach(async () => {
  await tm.close()
  await broker[Symbol.asyncDispose]()
  process.off('unhandledRejection', unhandled)
})

function refuse(): never {
  throw new Error('refused')
}

const refusing: Codec<string> = { encode: refuse, decode: refuse }
const refusingLater: Codec<string> = { encode: async () => refuse(), decode: async () => refuse() }

/** Asserts that no promise rejection was unhandled. Waits first, because Node.js reports them at the end of an event loop iteration. */
async function expectAllHandled(): Promise<void> {
  await new Promise((resolve) => setImmediate(resolve))
  expect(unhandled).not.toHaveBeenCalled()
}

it('an asynchronous encode error is not an unhandled rejection when another field or record fails synchronously', async () => {
  const place = topic('t', { key: refusingLater, value: refusing })
  expect(await codeOf(tm.producer().send(place, { key: 'later', value: 'at once' }))).toBe('SERIALIZATION_FAILED')
  const records = [
    { key: 'later', value: null },
    { key: null, value: 'at once' },
  ]
  expect(await codeOf(tm.producer().send(place, records))).toBe('SERIALIZATION_FAILED')
  await expectAllHandled()
})

it('an asynchronous decode error is not an unhandled rejection when another field fails synchronously', async () => {
  await tm.producer().send('t', { key: 'k', value: 'v' })
  const read = Array.fromAsync(tm.consumer(topic('t', { key: refusingLater, value: refusing }), { start: 'earliest', end: 'now' }))
  expect(await codeOf(read)).toBe('SERIALIZATION_FAILED')
  await expectAllHandled()
})

it('a record is sent as it was when `send` was called, however long its codec takes', async () => {
  const encoded = Promise.withResolvers<void>()
  const slow: Codec<string> = { encode: (value) => encoded.promise.then(() => Buffer.from(value)), decode: String }
  const record = { key: Buffer.from('before'), value: 'v', headers: { h: Buffer.from('before') }, timestamp: 1 }
  const sent = tm.producer().send(topic('t', { key: 'bytes', value: slow }), record)
  record.key.write('after!')
  record.headers.h.write('after!')
  record.timestamp = 2
  encoded.resolve()
  await sent
  const [message] = await Array.fromAsync(tm.consumer('t', { start: 'earliest', end: 'now' }))
  expect(message).toMatchObject({ key: Buffer.from('before'), timestamp: 1 })
  expect(message?.headers.get('h')).toEqual(Buffer.from('before'))
})

it('bytes that an asynchronous codec returns unchanged are sent as they were when `send` was called', async () => {
  const passing: Codec<Buffer> = { encode: async (value) => value, decode: (bytes) => bytes }
  const bytes = Buffer.alloc(1)
  const sends = ['a', 'b', 'c'].map((value) => {
    bytes.write(value)
    return tm.producer().send(topic('t', { value: passing }), { value: bytes })
  })
  await Promise.all(sends)
  const read = await Array.fromAsync(tm.consumer('t', { start: 'earliest', end: 'now' }))
  expect(read.map(({ value }) => String(value)).sort()).toEqual(['a', 'b', 'c'])
})

it('a failure after the signal was aborted is not an unhandled rejection', async () => {
  const work = Promise.withResolvers<void>()
  const waited = codeOf(untilAborted(work.promise, AbortSignal.abort()))
  work.reject(new Error('late'))
  expect(await waited).toBe('CANCELLED')
  await expectAllHandled()
})

it('a record whose decoding failed temporarily is delivered once, even after a pause in the middle of its batch', async () => {
  await tm.producer().send(
    't',
    ['a', 'b', 'c', 'd'].map((value) => ({ value })),
  )
  let refusals = 1
  const decode = async (bytes: Buffer): Promise<string> => {
    if (String(bytes) === 'c' && refusals-- > 0) throw new Error('the registry is away')
    return String(bytes)
  }
  const consumer = tm.consumer(topic('t', { value: { encode: (value: string) => Buffer.from(value), decode } }), {
    start: 'earliest',
    end: 'now',
  })
  const seen: (string | null)[] = []
  for await (const { value } of consumer) {
    seen.push(value)
    if (value !== 'a') continue
    consumer.pause()
    setImmediate(() => consumer.resume())
  }
  expect(seen).toEqual(['a', 'b', 'c', 'd'])
})
