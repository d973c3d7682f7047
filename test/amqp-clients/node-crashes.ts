/** Checks with amqplib that no confirmed message is lost while each node in turn is killed and restarted. */
import { setTimeout as delay } from 'node:timers/promises'
import { type ConfirmChannel, connect } from 'amqplib'
import type { NodeProcess } from '../support/node-process.ts'

const QUEUE = 'crashes'
const TIMEOUT_MS = 180_000

/** Resolves with a summary. */
export async function checkNodeCrashes(nodes: readonly NodeProcess[], urls: readonly string[]): Promise<string> {
  const [confirmed, received] = [new Set<string>(), new Set<string>()]
  let [sent, deliveries, isPublishing] = [0, 0, true]
  void stayConnected(urls, 0, (channel) => {
    const timer = setInterval(() => {
      const id = String(sent++)
      if (isPublishing) channel.publish('amq.direct', QUEUE, Buffer.from(id), {}, (error) => error === null && confirmed.add(id))
    }, 10)
    channel.on('close', () => clearInterval(timer))
  })
  void stayConnected(urls, 1, (channel) =>
    channel.consume(QUEUE, (message) => {
      if (message === null) throw new Error('the consumer was cancelled')
      deliveries++
      received.add(String(message.content))
      channel.ack(message)
    }),
  )
  const progress = (): Promise<void> => {
    const target = Math.max(confirmed.size, received.size) + 50
    return until('further messages are confirmed and received', () => Math.min(confirmed.size, received.size) >= target)
  }
  for (const node of nodes) {
    await progress()
    await node.stop('SIGKILL')
    await progress()
    await node.start()
  }
  isPublishing = false
  await until('all confirmed messages are received', () => confirmed.isSubsetOf(received))
  return `${confirmed.size} confirmed, none lost, ${deliveries - received.size} repeated`
}

/** Calls `use` with a channel, and again with one to the next node whenever the connection ends. Runs until the process exits. */
async function stayConnected(urls: readonly string[], first: number, use: (channel: ConfirmChannel) => unknown): Promise<never> {
  for (let attempt = first; ; attempt++) {
    try {
      const connection = await connect(urls[attempt % urls.length] as string)
      const closed = new Promise((resolve) => connection.on('error', () => {}).on('close', resolve))
      const channel = await connection.createConfirmChannel()
      await channel.assertQueue(QUEUE)
      await channel.bindQueue(QUEUE, 'amq.direct', QUEUE)
      await channel.prefetch(20)
      await use(channel)
      console.log(`  reconnecting after ${String(await closed)}`)
    } catch {
      await delay(100)
    }
  }
}

async function until(what: string, isDone: () => boolean): Promise<void> {
  for (const deadlineMs = performance.now() + TIMEOUT_MS; !isDone(); await delay(50))
    if (performance.now() > deadlineMs) throw new Error(`timed out waiting until ${what}`)
}
