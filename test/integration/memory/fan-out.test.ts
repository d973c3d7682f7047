/** Multiplies messages by queues, keys and bindings on a node with a 128 MiB heap and the default settings. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { NodeProcess } from '../../support/node-process.ts'
import { amqpAt } from '../amqp/amqp-support.ts'
import { numbered, readyIn, send, tx } from '../amqp/channel-support.ts'

const QUEUES = numbered(20)
const CC = numbered(9000).map((at) => at.slice(-2))

it('a node stores or refuses ever larger fan-outs, and stays up', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'tidemark-heap-'))
  onTestFinished(() => rm(directory, { recursive: true, force: true }))
  const node = await NodeProcess.start(directory, [], { NODE_OPTIONS: '--max-old-space-size=128' })
  onTestFinished(() => node.stop('SIGKILL'))
  const connection = await amqpAt(`amqp://${node.address}`)
  await Promise.all(
    QUEUES.map(async (queue) => {
      const binder = await connection.createChannel()
      await binder.assertQueue(queue)
      for (const key of numbered(5)) await binder.bindQueue(queue, 'amq.fanout', key)
    }),
  )
  const commit = async (exchange: string, count: number, options = {}): Promise<void> => {
    const channel = await connection.createChannel()
    channel.on('error', () => {})
    await tx(channel, 'select')
    for (const body of numbered(count)) channel.publish(exchange, '', Buffer.from(body), options)
    await tx(channel, 'commit')
  }

  const channel = await connection.createConfirmChannel()
  await send(channel, '', ['keys'], { exchange: 'amq.fanout', CC })
  await send(channel, '', ['x'.repeat(1024 * 1024)], { exchange: 'amq.fanout' })
  await send(channel, '', numbered(2000), { exchange: 'amq.fanout' })
  await commit('amq.direct', 150, { CC })
  await commit('amq.fanout', 20_000)
  await expect(commit('amq.fanout', 60_000)).rejects.toThrow('limits.produce_inflight_bytes')
  await expect.poll(() => readyIn(channel, '0')).toBeGreaterThanOrEqual(22_002)
})
