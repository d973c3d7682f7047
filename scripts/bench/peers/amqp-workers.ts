/** The workloads of `amqp.ts` in which one amqplib client takes few messages at a time. Each call is one round through a follower. */
import type { ConfirmChannel, Message } from 'amqplib'
import type { AmqpBroker } from './amqp-brokers.ts'
import { type Measurement, QUEUE, withChannel } from './amqp-loads.ts'

const BODY = Buffer.alloc(300, 'x')
const PUBLISH_WINDOW = 1000

/** Consumes a backlog, and acknowledges each message. The time includes closing the channel. */
export function drain(broker: AmqpBroker, prefetch: number, count: number): Promise<Measurement[]> {
  return measure(broker, `drain, prefetch ${prefetch}`, count, true, async (channel) => {
    const { promise, resolve } = Promise.withResolvers<void>()
    let leftCount = count
    await channel.prefetch(prefetch)
    await channel.consume(QUEUE, (message) => {
      channel.ack(message as Message)
      if (--leftCount === 0) resolve()
    })
    await promise
  })
}

export function poll(broker: AmqpBroker, count: number): Promise<Measurement[]> {
  return measure(broker, 'basic.get and ack', count, true, async (channel) => {
    for (let at = 0; at < count; at++) {
      const message = await channel.get(QUEUE)
      if (message === false) throw new Error(`${broker.name} has delivered only ${at} of ${count} messages`)
      channel.ack(message)
    }
  })
}

/** Publishes each message when the previous one has arrived. */
export function deliverSingly(broker: AmqpBroker, count: number): Promise<Measurement[]> {
  return measure(broker, 'publish until delivery', count, false, async (channel) => {
    const { promise, resolve } = Promise.withResolvers<void>()
    let leftCount = count
    await channel.prefetch(1)
    await channel.consume(QUEUE, (message) => {
      channel.ack(message as Message)
      if (--leftCount === 0) resolve()
      else publish(channel)
    })
    publish(channel)
    await promise
  })
}

/** The same writes without their deliveries. */
export function confirmSingly(broker: AmqpBroker, count: number): Promise<Measurement[]> {
  return measure(broker, 'publish until confirmation', count, false, async (channel) => {
    for (let at = 0; at < count; at++) await fill(channel, 1)
  })
}

async function measure(
  broker: AmqpBroker,
  name: string,
  count: number,
  hasBacklog: boolean,
  work: (channel: ConfirmChannel) => Promise<void>,
): Promise<Measurement[]> {
  const url = await broker.followerUrl(QUEUE)
  // RabbitMQ can drop the last acknowledgements of a closing channel.
  await withChannel(url, (channel) => channel.purgeQueue(QUEUE))
  if (hasBacklog) await withChannel(url, (channel) => fill(channel, count))
  const elapsedMs = await withChannel(url, async (channel) => {
    const startedMs = performance.now()
    await work(channel)
    await channel.close()
    return performance.now() - startedMs
  })
  return [{ name, unit: 'messages/s', value: (1000 * count) / elapsedMs }]
}

async function fill(channel: ConfirmChannel, count: number): Promise<void> {
  for (let at = 1; at <= count; at++) {
    publish(channel)
    if (at % PUBLISH_WINDOW === 0 || at === count) await channel.waitForConfirms()
  }
}

function publish(channel: ConfirmChannel): void {
  channel.sendToQueue(QUEUE, BODY, { persistent: true })
}
