/** The same queue operations in the Amazon SQS API and in tidemark's HTTP API. */
import { connect } from '../../../client/index.ts'
import { JsonConnection } from './json-connection.ts'

export interface HttpQueue {
  /** Sends one full batch. */
  send(connection: JsonConnection): Promise<unknown>
  /** Waits for up to one batch, and returns the receipts. */
  receive(connection: JsonConnection): Promise<readonly string[]>
  acknowledge(connection: JsonConnection, receipts: readonly string[]): Promise<unknown>
}

const BODY = 'x'.repeat(200)
const WAIT_SECONDS = 10

interface SqsResponse {
  readonly QueueUrl?: string
  readonly Messages?: readonly { readonly ReceiptHandle: string }[]
  readonly Failed?: readonly unknown[] | null
}

async function callSqs(connection: JsonConnection, action: string, request: object): Promise<SqsResponse> {
  const headers = `content-type: application/x-amz-json-1.0\r\nx-amz-target: AmazonSQS.${action}`
  const response = await connection.post<SqsResponse>('/', headers, request)
  if ((response.Failed?.length ?? 0) > 0) throw new Error(`${action} failed: ${JSON.stringify(response.Failed)}`)
  return response
}

export async function createSqsQueue(port: number, batchSize: number): Promise<HttpQueue> {
  const admin = new JsonConnection(port)
  const { QueueUrl } = await callSqs(admin, 'CreateQueue', { QueueName: `sqs-${batchSize}` })
  admin.close()
  const receive: HttpQueue['receive'] = async (connection) => {
    const request = { QueueUrl, MaxNumberOfMessages: batchSize, WaitTimeSeconds: WAIT_SECONDS }
    return (await callSqs(connection, 'ReceiveMessage', request)).Messages?.map(({ ReceiptHandle }) => ReceiptHandle) ?? []
  }
  if (batchSize === 1)
    return {
      send: (connection) => callSqs(connection, 'SendMessage', { QueueUrl, MessageBody: BODY }),
      receive,
      acknowledge: (connection, [ReceiptHandle]) => callSqs(connection, 'DeleteMessage', { QueueUrl, ReceiptHandle }),
    }
  const messages = Array.from({ length: batchSize }, (_, at) => ({ Id: String(at), MessageBody: BODY }))
  return {
    send: (connection) => callSqs(connection, 'SendMessageBatch', { QueueUrl, Entries: messages }),
    receive,
    acknowledge(connection, receipts) {
      const Entries = receipts.map((ReceiptHandle, at) => ({ Id: String(at), ReceiptHandle }))
      return callSqs(connection, 'DeleteMessageBatch', { QueueUrl, Entries })
    },
  }
}

export async function createNativeQueue(port: number, batchSize: number): Promise<HttpQueue> {
  const topic = `native-${batchSize}`
  const tm = await connect(`127.0.0.1:${port}`)
  await tm.admin.createTopic(topic, { partitions: 1, durability: 'fsync' })
  await tm.close()
  const headers = 'content-type: application/json'
  const records = Array.from({ length: batchSize }, () => ({ value: BODY }))
  return {
    send: (connection) => connection.post(`/topics/${topic}/records`, headers, { records }),
    async receive(connection) {
      const request = { group: topic, max: batchSize, wait: `${WAIT_SECONDS}s` }
      const { jobs } = await connection.post<{ jobs: { receipt: string }[] }>(`/queues/${topic}/receive`, headers, request)
      return jobs.map(({ receipt }) => receipt)
    },
    acknowledge: (connection, receipts) => connection.post(`/queues/${topic}/ack`, headers, { receipts }),
  }
}
