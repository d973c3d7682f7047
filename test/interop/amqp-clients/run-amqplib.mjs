/** The test program for amqplib. See `clients.ts` for its commands. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { setTimeout as delay } from 'node:timers/promises'
import amqp from 'amqplib'

const QUEUE = 'amqplib.numbers'
const urls = process.env.AMQP_URLS.split(' ')
// amqplib 0.8 passes the host as the TLS server name, and Node.js refuses an IP address there.
const connect = (url) => amqp.connect(url.replace('127.0.0.1', 'localhost'), { noDelay: true })

async function check() {
  const connection = await connect(urls[0])
  const channel = await connection.createConfirmChannel()
  const { queue } = await channel.assertQueue('amqplib.large')
  const content = randomBytes(300_000)
  channel.sendToQueue(queue, content, { headers: { list: [1, 'a'] } })
  await channel.waitForConfirms()
  console.log('confirms')
  channel.nack(await channel.get(queue))
  const message = await new Promise((resolve) => void channel.consume(queue, resolve, { noAck: true }))
  assert.deepEqual([message.content, message.properties.headers, message.fields.redelivered], [content, { list: [1, 'a'] }, true])
  console.log('redelivery')
  channel.sendToQueue('amqplib.missing', content, { mandatory: true })
  await once(channel, 'return')
  console.log('returns')
  await connection.close()
}

function publish() {
  let next = 0
  return stayConnected((channel) => {
    const timer = setInterval(() => {
      const number = String(next++)
      channel.publish('amq.direct', QUEUE, Buffer.from(number), {}, (error) => error === null && console.log(number))
    }, 10)
    channel.on('close', () => clearInterval(timer))
  })
}

function work() {
  return stayConnected((channel) => {
    let isOpen = true
    channel.on('close', () => (isOpen = false))
    return channel.consume(QUEUE, (message) => {
      // The delay keeps unprocessed messages in the worker when it is killed.
      setTimeout(() => {
        if (!isOpen) return
        console.log(String(message.content))
        channel.ack(message)
      }, 50)
    })
  })
}

/** Calls `use` with a channel, and again with one to the next node whenever the connection ends. */
async function stayConnected(use) {
  for (let attempt = 0; ; attempt++) {
    try {
      const connection = await connect(urls[attempt % urls.length])
      const closed = new Promise((resolve) => connection.on('error', () => {}).on('close', resolve))
      const channel = await connection.createConfirmChannel()
      await channel.assertQueue(QUEUE)
      await channel.bindQueue(QUEUE, 'amq.direct', QUEUE)
      await channel.prefetch(20)
      await use(channel)
      console.error(String(await closed))
    } catch (error) {
      console.error(String(error))
      await delay(100)
    }
  }
}

await { check, publish, work }[process.argv[2]]()
