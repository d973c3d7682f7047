/** Grows each kind of state, and AMQP messages, on a default node with a 128 MiB heap. TIDEMARK_SEED selects other names and sizes. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { ConfirmChannel, Message } from 'amqplib'
import { expect, it, onTestFinished } from 'vitest'
import { connect } from '../../../client/index.ts'
import { NodeProcess } from '../../support/node-process.ts'
import { streamOf } from '../../support/random.ts'
import { amqpAt } from '../amqp/amqp-support.ts'
import { numbered, readyIn, send } from '../amqp/channel-support.ts'
import { GROWTHS, postJson, prepareHealthyQueue, usageIn } from './growth.ts'

const SEED = Number(process.env['TIDEMARK_SEED'] ?? 1)
const MIB = 1024 * 1024
const BUDGET_BYTES = 48 * MIB

async function startNode(): Promise<NodeProcess> {
  const directory = await mkdtemp(join(tmpdir(), 'tidemark-heap-'))
  onTestFinished(() => rm(directory, { recursive: true, force: true }))
  const node = await NodeProcess.start(directory, [], { NODE_OPTIONS: '--max-old-space-size=128' })
  onTestFinished(() => node.stop('SIGKILL'))
  return node
}

it.each(Object.entries(GROWTHS))(`a node refuses more %s, finishes jobs, and restarts (seed ${SEED})`, async (name, growth) => {
  const node = await startNode()
  await using tm = await connect(node.address)
  const usedBytes = async () => usageIn(await (await fetch(`http://${node.address}/metrics`)).text())[growth.kind]
  const work = await prepareHealthyQueue(tm)
  const post = (path: string, body: object) => postJson(`http://${node.address}${path}`, body)

  expect(await growth.grow({ tm, chance: streamOf(SEED, name), budgetBytes: BUDGET_BYTES, post })).toContain('limits.state_memory')
  expect(await usedBytes()).toBeGreaterThan(0.8 * BUDGET_BYTES)
  await work()

  await node.stop('SIGKILL')
  await node.start()
  await expect.poll(usedBytes, { interval: 500 }).toBeGreaterThan(0.8 * BUDGET_BYTES)
  await work()
})

async function openChannel() {
  const node = await startNode()
  const channel = await (await amqpAt(`amqp://${node.address}`)).createConfirmChannel()
  return { channel, read: async (path: string) => (await fetch(`http://${node.address}${path}`)).text() }
}

async function declareFanout(channel: ConfirmChannel, queueCount: number): Promise<string[]> {
  const queues = numbered(queueCount).map((number) => `copy-${number}`)
  for (const queue of queues) {
    await channel.assertQueue(queue)
    await channel.bindQueue(queue, 'amq.fanout', '')
  }
  return queues
}

async function expectReady(channel: ConfirmChannel, queues: readonly string[], count: number): Promise<void> {
  for (const queue of queues) await expect.poll(() => readyIn(channel, queue)).toBe(count)
}

it('a node delivers only as many unacknowledged messages as fit, and the others after their acknowledgement', async () => {
  const { channel, read } = await openChannel()
  const [queues, count] = [await declareFanout(channel, 10), 6000]
  await send(channel, '', numbered(count), { exchange: 'amq.fanout' })
  let [receivedCount, isAcknowledging] = [0, false]
  const receive = (message: Message | null): void => {
    if (++receivedCount % 1000 === 0 && isAcknowledging) channel.ack(message as Message, true)
  }
  for (const queue of queues) await channel.consume(queue, receive)
  await expect.poll(() => read('/healthz')).toContain(`block ${queues.length} of the AMQP and STOMP consumers`)
  expect(receivedCount).toSatisfy((held: number) => held > 20_000 && held < 50_000)
  isAcknowledging = true
  channel.ackAll()
  await expect.poll(() => receivedCount).toBe(queues.length * count)
})

it('a node stores large messages, many small ones and dead letters in all queues of a fanout', async () => {
  const { channel } = await openChannel()
  const [queues, count] = [await declareFanout(channel, 50), 2000]
  await send(channel, '', ['x'.repeat(4 * MIB), ...numbered(500)], { exchange: 'amq.fanout' })
  await expectReady(channel, queues, 501)

  await channel.assertQueue('source', { deadLetterExchange: 'amq.fanout' })
  await send(channel, 'source', numbered(count))
  await channel.consume('source', (message) => {
    if (message?.fields.deliveryTag === count) channel.nackAll(false)
  })
  await expectReady(channel, queues, 501 + count)
})
