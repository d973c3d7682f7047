/** Shortcuts for amqplib's channels. */
import type { Channel, ConfirmChannel, Message, Options } from 'amqplib'
import { amqpTo } from './amqp-support.ts'

/** Opens a confirm channel on a new connection. */
export async function channelTo(...target: Parameters<typeof amqpTo>): Promise<ConfirmChannel> {
  const channel = await (await amqpTo(...target)).createConfirmChannel()
  channel.on('error', () => {})
  return channel
}

export function send(
  channel: ConfirmChannel,
  key: string,
  bodies: readonly string[],
  { exchange = '', ...options }: Options.Publish & { exchange?: string } = {},
): Promise<void> {
  for (const body of bodies) channel.publish(exchange, key, Buffer.from(body), options)
  return channel.waitForConfirms()
}

/** Returns a list that grows with each delivery. */
export async function collect(channel: Channel, queue: string, options: Options.Consume = {}): Promise<Message[]> {
  const messages: Message[] = []
  await channel.consume(
    queue,
    (message) => {
      if (message) messages.push(message)
    },
    options,
  )
  return messages
}

/** Marks a redelivery with `*`. */
export function bodiesOf(messages: readonly Message[]): string[] {
  return messages.map(({ content, fields }) => `${content.toString()}${fields.redelivered ? '*' : ''}`)
}

export async function drain(channel: Channel, queue: string): Promise<string[]> {
  const message = await channel.get(queue, { noAck: true })
  return message === false ? [] : [...bodiesOf([message]), ...(await drain(channel, queue))]
}

export async function readyIn(channel: Channel, queue: string): Promise<number> {
  return (await channel.checkQueue(queue)).messageCount
}

export function errorOf(channel: Channel): Promise<string> {
  return new Promise((resolve) => channel.once('error', ({ message }) => resolve(message)))
}

export function numbered(count: number, first = 0): string[] {
  return Array.from({ length: count }, (_, at) => String(first + at))
}

export function deadLettersTo(queue: string): Options.AssertQueue {
  return { deadLetterExchange: '', deadLetterRoutingKey: queue }
}

/** amqplib can encode the `tx` class, but has no methods for it. */
export async function tx(channel: Channel, method: 'select' | 'commit' | 'rollback'): Promise<void> {
  const id = (90 << 16) + { select: 10, commit: 20, rollback: 30 }[method]
  await (channel as unknown as { rpc(id: number, fields: object, reply: number): Promise<unknown> }).rpc(id, {}, id + 1)
}
