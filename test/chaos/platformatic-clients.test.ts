import type { Readable } from 'node:stream'
import { type Consumer, consumerConsumesChannel, consumerReceivesChannel } from '@platformatic/kafka'
import { expect, it, onTestFinished } from 'vitest'
import { startTidemark } from '../../testing/index.ts'
import type { Life } from './client-process.ts'
import { PLATFORMATIC } from './platformatic-clients.ts'

it('reads a discarded record again after a rejoin, although its partition has no committed offset', async () => {
  await using node = await startTidemark()
  const tm = await node.connect()
  await tm.admin.createTopic('t', { partitions: 1 })
  await tm.producer().send('t', { value: 'discarded' })
  const discarded = Promise.withResolvers<Consumer>()
  const received = consumerReceivesChannel.asyncStart
  // The first record appears to belong to an earlier generation.
  const relabel = (context: unknown): void => {
    const { client, result } = context as { client: Consumer; result: { metadata: object } }
    result.metadata = { consumer: { generationId: 0 } }
    received.unsubscribe(relabel)
    discarded.resolve(client)
  }
  received.subscribe(relabel)
  onTestFinished(() => received.unsubscribe(relabel))

  const taken = Promise.withResolvers<object>()
  const stop = new AbortController()
  const running = PLATFORMATIC.join({
    settings: { addresses: [node.address], name: 'member', topic: 't', group: 'g' },
    history: { write: (event: { op: string }) => event.op === 'take' && taken.resolve(event) },
    stop: stop.signal,
    nextId: () => 1,
  } as unknown as Life)
  running.catch(discarded.reject)
  await (await discarded.promise).joinGroup({})
  await tm.producer().send('t', { value: 'later' })
  const first = await Promise.race([taken.promise, running])
  stop.abort()
  await running
  expect(first).toMatchObject({ at: [0, 0] })
})

it('stops without an uncaught error while its first join is pending', async () => {
  await using node = await startTidemark({ config: { groups: { joinDelayMs: 3000, offsetsPartitions: 1 } } })
  const tm = await node.connect()
  await tm.admin.createTopic('t', { partitions: 1 })
  const opened = Promise.withResolvers<Readable>()
  const onOpened = (context: unknown): void => opened.resolve((context as { result: Readable }).result)
  consumerConsumesChannel.asyncStart.subscribe(onOpened)
  onTestFinished(() => consumerConsumesChannel.asyncStart.unsubscribe(onOpened))
  const stop = new AbortController()
  const running = PLATFORMATIC.join({
    settings: { addresses: [node.address], name: 'member', topic: 't', group: 'g' },
    history: { write() {} },
    stop: stop.signal,
  } as unknown as Life)
  await expect.poll(async () => (await tm.admin.groups.describe('g')).members).toHaveLength(1)
  stop.abort()
  await expect(running).rejects.toThrow('Client is closed.')
  const stream = await opened.promise
  await expect.poll(() => stream.closed).toBe(true)
})
