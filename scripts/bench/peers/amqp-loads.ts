/** The workloads of `amqp.ts`. Each call is one round through the node at `url`. */
import { execFile } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { type ConfirmChannel, connect } from 'amqplib'
import type { AmqpBroker } from './amqp-brokers.ts'
import type { JavaProgram } from './kafka.ts'

export interface Measurement {
  readonly name: string
  readonly unit: string
  readonly value: number
}

export const QUEUE = 'perf-test'
const CELERY_TASKS = 2000
const CELERY_TIMEOUT_MS = 300_000
const TEMPORARY_QUEUES = 300

/** Rejects unless every node knows the queue, which shows that they have formed one cluster. */
export async function declareQuorumQueue({ urls }: AmqpBroker): Promise<void> {
  await withChannel(urls[0] as string, (channel) => channel.assertQueue(QUEUE, { arguments: { 'x-queue-type': 'quorum' } }))
  for (const url of urls) await withChannel(url, (channel) => channel.checkQueue(QUEUE))
}

/** `window` is both the producer's limit of unconfirmed messages and the consumer's prefetch count. */
export async function perfTest(
  broker: AmqpBroker,
  url: string,
  java: JavaProgram,
  window: number,
  seconds: number,
): Promise<Measurement[]> {
  const before = broker.processorSeconds()
  const output = await java.run(
    `--uri ${url} --queue ${QUEUE} --quorum-queue --flag persistent --size 1000 --confirm ${window} --qos ${window} --time ${seconds}`,
  )
  const processorSeconds = broker.processorSeconds() - before
  const rate = Number(/receiving rate avg: (\d+)/.exec(output)?.[1])
  if (!(rate > 0)) throw new Error(`PerfTest has received no messages from ${broker.name}:\n${output}`)
  await withChannel(url, (channel) => channel.purgeQueue(QUEUE))
  return [
    { name: `PerfTest, window of ${window}`, unit: 'messages/s', value: rate },
    { name: `PerfTest, window of ${window}, CPU time per message`, unit: 'µs', value: (1e6 * processorSeconds) / (rate * seconds) },
  ]
}

export async function celery(url: string, python: string, queueType: 'classic' | 'quorum'): Promise<Measurement[]> {
  const args = [join(import.meta.dirname, 'celery_load.py'), url, `${queueType}-${randomUUID()}`, String(CELERY_TASKS)]
  // On SIGINT, the program stops its worker.
  const { stdout } = await promisify(execFile)(python, args, { timeout: CELERY_TIMEOUT_MS, killSignal: 'SIGINT' })
  const rates = JSON.parse(stdout) as Record<string, number>
  return Object.entries(rates).map(([phase, value]) => ({ name: `Celery, ${queueType} queue, ${phase} tasks`, unit: 'tasks/s', value }))
}

export function temporaryQueues(broker: AmqpBroker, url: string): Promise<Measurement[]> {
  return withChannel(url, async (channel) => {
    const before = broker.processorSeconds()
    for (let count = 0; count < TEMPORARY_QUEUES; count++) {
      const { queue } = await channel.assertQueue('', { exclusive: true, durable: false })
      await channel.bindQueue(queue, 'amq.topic', 'key')
      await channel.deleteQueue(queue)
    }
    const value = (1000 * (broker.processorSeconds() - before)) / TEMPORARY_QUEUES
    return [{ name: 'create, bind and delete a temporary queue, CPU time', unit: 'ms', value }]
  })
}

export async function withChannel<Result>(url: string, work: (channel: ConfirmChannel) => Promise<Result>): Promise<Result> {
  const connection = await connect(url, { noDelay: true })
  try {
    return await work(await connection.createConfirmChannel())
  } finally {
    await connection.close()
  }
}
