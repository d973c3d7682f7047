/** Clients that take messages quickly enough to get reservations and advance leases. */
import type { ConfirmChannel, Message } from 'amqplib'
import { describe, expect, it } from 'vitest'
import { type Deployment, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { amqpTo } from './amqp-support.ts'

const COUNT = 600

function numbers(from: number, upTo: number): number[] {
  return Array.from({ length: upTo - from }, (_, at) => from + at)
}

function publish(channel: ConfirmChannel, queue: string, number: number): void {
  channel.sendToQueue(queue, Buffer.from(`${number}`), { persistent: true })
}

async function open(cluster: Deployment, queue: string, backlog = 0): Promise<ConfirmChannel> {
  const channel = await (await amqpTo(cluster)).createConfirmChannel()
  await channel.assertQueue(queue)
  for (const number of numbers(0, backlog)) publish(channel, queue, number)
  await channel.waitForConfirms()
  return channel
}

/** Receives `count` messages one at a time, and holds the last. A redelivered message is listed as a string. */
async function consume(channel: ConfirmChannel, queue: string, count: number, onMessage?: (number: number) => void): Promise<unknown[]> {
  const received: unknown[] = []
  const { promise, resolve } = Promise.withResolvers<void>()
  await channel.prefetch(1)
  await channel.consume(queue, (message) => {
    const { content, fields } = message as Message
    if (received.push(fields.redelivered ? String(content) : Number(content)) === count) return resolve()
    channel.ack(message as Message)
    onMessage?.(Number(content))
  })
  await promise
  return received
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const cluster = shareCluster(deploy)

  it('counts and purges the messages behind a fast consumer', async () => {
    const channel = await open(cluster(), 'counted', COUNT)
    expect(await consume(channel, 'counted', 200)).toEqual(numbers(0, 200))
    expect(await channel.checkQueue('counted')).toMatchObject({ messageCount: COUNT - 200 })
    expect(await channel.purgeQueue('counted')).toEqual({ messageCount: COUNT - 200 })
    expect(await channel.get('counted')).toBe(false)
  })

  it('redelivers only the held message when a fast consumer leaves', async () => {
    const first = await open(cluster(), 'handed-over', COUNT)
    await consume(first, 'handed-over', 200)
    await first.close()
    expect(await consume(await open(cluster(), 'handed-over'), 'handed-over', COUNT - 199)).toEqual(['199', ...numbers(200, COUNT)])
  })

  it('continues in order when a client changes from polling to consuming', async () => {
    const channel = await open(cluster(), 'polled', COUNT)
    for (const number of numbers(0, 100)) {
      const { content, fields } = (await channel.get('polled', { noAck: true })) as Message
      expect([Number(content), fields]).toMatchObject([number, { messageCount: COUNT - number - 1, redelivered: false }])
    }
    expect(await consume(channel, 'polled', COUNT - 100)).toEqual(numbers(100, COUNT))
  })

  it('delivers messages that arrive one at a time once each', async () => {
    const channel = await open(cluster(), 'relayed', 1)
    expect(await consume(channel, 'relayed', 100, (number) => publish(channel, 'relayed', number + 1))).toEqual(numbers(0, 100))
  })

  it('refuses a reservation to a client', async () => {
    const body = JSON.stringify({ group: 'g', topic: 'counted', worker: '_amqp-1', maxJobs: 1, reserve: 5 })
    const response = await cluster().fetch('/tidemark.v1.Queues/Work', {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body,
    })
    expect(await response.text()).toContain('reserve can only be set by a node')
  })
})
