/** Publishes and consumes with amqplib. Rejected messages return to the same queue as dead letters. */
import { type ConfirmChannel, connect } from 'amqplib'
import { between, pick } from '../../support/random.ts'
import { sleep } from '../client-process.ts'
import { AMQP_QUEUE } from './topics.ts'
import { repeat, type WorkloadContext } from './workload.ts'

const PUBLISH_EVERY_MS = 1000
const BURST = 4
const HOLD_MAX_MS = 300
const RECONNECT_MS = 1000
const CONNECTION_FORCED = 320
const ACTIONS = ['ack', 'ack', 'ack', 'ack', 'requeue', 'reject'] as const

export function publishAmqp(context: WorkloadContext): Promise<void> {
  const { history, process, nextId } = context
  return withChannels(context, async (channel, ended) => {
    const name = `${process}-${nextId()}`
    for (let number = 1; !ended.aborted; number++) {
      const value = `${name}:${number}`
      channel.publish(AMQP_QUEUE, '', Buffer.from(value), { persistent: true }, (error: unknown) => {
        if (error === null) history.write({ op: 'confirmed', value })
      })
      await sleep(number % BURST === 0 ? PUBLISH_EVERY_MS : 1, ended)
    }
  })
}

export function consumeAmqp(context: WorkloadContext): Promise<void> {
  const { history, chance } = context
  return withChannels(context, async (channel, ended, end) => {
    await channel.prefetch(20)
    await channel.consume(AMQP_QUEUE, (message) => {
      if (message === null) return end()
      const isDeadLetter = message.properties.headers?.['x-death'] !== undefined
      const action = isDeadLetter ? 'ack' : pick(chance, ACTIONS)
      if (!isDeadLetter)
        history.write({ op: 'consumed', value: String(message.content), isRedelivered: message.fields.redelivered, action })
      sleep(between(chance, 0, HOLD_MAX_MS))
        .then(() => (action === 'ack' ? channel.ack(message) : channel.reject(message, action === 'requeue')))
        .catch(end)
    })
    while (!ended.aborted) await sleep(RECONNECT_MS, ended)
  })
}

/** Runs `use` on one connection after another, each to a random node, until the process is stopped. */
function withChannels(
  context: WorkloadContext,
  use: (channel: ConfirmChannel, ended: AbortSignal, end: () => void) => Promise<void>,
): Promise<void> {
  const { settings, history, stop, chance } = context
  const connectOnce = async (): Promise<void> => {
    const abort = new AbortController()
    const ended = AbortSignal.any([stop, abort.signal])
    const end = (error?: unknown): void => {
      // Network errors have no numeric code.
      const { code } = (error ?? {}) as { readonly code?: unknown }
      if (typeof code === 'number' && code !== CONNECTION_FORCED) history.write({ op: 'error', error: `AMQP ${code}`, why: String(error) })
      abort.abort()
    }
    const run = async (): Promise<void> => {
      const url = `amqp://token:${encodeURIComponent(settings.token ?? '')}@${pick(chance, settings.addresses)}?heartbeat=5`
      // The signal destroys the socket.
      const options = { timeout: 5000, noDelay: true, signal: ended }
      const connection = await connect(url, options)
      connection.on('error', end).on('close', end)
      const channel = await connection.createConfirmChannel()
      channel.on('error', end)
      await channel.assertExchange(AMQP_QUEUE, 'fanout')
      await channel.assertQueue(AMQP_QUEUE, { deadLetterExchange: AMQP_QUEUE })
      await channel.bindQueue(AMQP_QUEUE, AMQP_QUEUE, '')
      await use(channel, ended, end)
    }
    run().then(end, end)
    while (!ended.aborted) await sleep(RECONNECT_MS, ended)
  }
  return repeat(context, RECONNECT_MS, connectOnce, 1)
}
