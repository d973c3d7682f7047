/** The test program for sqs-consumer and the JavaScript SDK. See ../contract.ts. */
import { existsSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { GetQueueUrlCommand, SendMessageCommand, SQSClient } from '@aws-sdk/client-sqs'
import { Consumer } from 'sqs-consumer'

const sqs = new SQSClient({ endpoint: process.env.AWS_ENDPOINT_URL })
const { QueueUrl } = await sqs.send(new GetQueueUrlCommand({ QueueName: process.env.QUEUE }))

async function handleMessage(message) {
  const task = message.Body
  if (task.startsWith('retried') && message.Attributes.ApproximateReceiveCount === '1') throw new Error('first attempt')
  if (task.startsWith('stalled') && existsSync(process.env.STALL_FILE)) await new Promise(() => console.log(`stalled ${task}`))
  console.log(`done ${task}`)
  return message
}

async function send(task) {
  try {
    await sqs.send(new SendMessageCommand({ QueueUrl, MessageBody: task, DelaySeconds: task.startsWith('delayed') ? 2 : 0 }))
    console.log(`sent ${task}`)
  } catch (error) {
    console.error(error)
    console.log(`failed ${task}`)
  }
}

if (process.argv[2] === 'work') {
  const options = { batchSize: 10, visibilityTimeout: 5, heartbeatInterval: 2, messageSystemAttributeNames: ['ApproximateReceiveCount'] }
  const consumer = Consumer.create({ sqs, queueUrl: QueueUrl, handleMessage, ...options })
  consumer.on('error', (error) => console.error(error.message))
  consumer.start()
} else for await (const task of createInterface(process.stdin)) await send(task)
