/** Helpers for the tests of the SQS API, which use the AWS SDK. The SDK verifies the MD5 digest of every body. */
import { type Message, type ReceiveMessageRequest, type SendMessageRequest, SQS, type SQSServiceException } from '@aws-sdk/client-sqs'
import type { Credentials } from './signed-requests.ts'

process.env['AWS_EC2_METADATA_DISABLED'] = 'true'

export const FIFO = { FifoQueue: 'true', ContentBasedDeduplication: 'true' }

/** A client that does not retry, so that tests see every error. */
export function sqsAt(endpoint: string, credentials: Credentials = { accessKeyId: 'x', secretAccessKey: 'x' }): SQS {
  return new SQS({ endpoint, credentials: { ...credentials }, region: 'eu-west-1', maxAttempts: 1, useQueueUrlAsEndpoint: false })
}

export class TestQueue {
  readonly sqs: SQS
  readonly at: { readonly QueueUrl: string }

  constructor(sqs: SQS, QueueUrl: string) {
    this.sqs = sqs
    this.at = { QueueUrl }
  }

  static async create(sqs: SQS, QueueName: string, Attributes: Record<string, string> = {}): Promise<TestQueue> {
    return new TestQueue(sqs, (await sqs.createQueue({ QueueName, Attributes })).QueueUrl as string)
  }

  send(MessageBody: string, options: Partial<SendMessageRequest> = {}) {
    return this.sqs.sendMessage({ ...this.at, MessageBody, ...options })
  }

  sendAll(bodies: readonly string[], options: Partial<SendMessageRequest> = {}) {
    return this.sqs.sendMessageBatch({ ...this.at, Entries: bodies.map((MessageBody, at) => ({ ...options, Id: `${at}`, MessageBody })) })
  }

  /** By default a short poll for ten messages with all attributes. */
  async receive(options: Partial<ReceiveMessageRequest> = {}): Promise<Message[]> {
    const all = { MessageSystemAttributeNames: ['All' as const], MessageAttributeNames: ['All'] }
    return (await this.sqs.receiveMessage({ ...this.at, MaxNumberOfMessages: 10, ...all, ...options })).Messages ?? []
  }

  /** Waits for one message, in a single long poll. */
  async next(options: Partial<ReceiveMessageRequest> = {}): Promise<Message> {
    const [message] = await this.receive({ MaxNumberOfMessages: 1, WaitTimeSeconds: 20, ...options })
    if (message === undefined) throw new Error('the long poll returned no message')
    return message
  }

  delete({ ReceiptHandle }: Message) {
    return this.sqs.deleteMessage({ ...this.at, ReceiptHandle })
  }

  hide({ ReceiptHandle }: Message, VisibilityTimeout: number) {
    return this.sqs.changeMessageVisibility({ ...this.at, ReceiptHandle, VisibilityTimeout })
  }

  set(Attributes: Record<string, string>) {
    return this.sqs.setQueueAttributes({ ...this.at, Attributes })
  }

  async attributes(): Promise<Record<string, string>> {
    return (await this.sqs.getQueueAttributes({ ...this.at, AttributeNames: ['All'] })).Attributes ?? {}
  }

  /** The visible, in-flight and delayed messages. */
  async counts(): Promise<number[]> {
    const attributes = await this.attributes()
    return ['', 'NotVisible', 'Delayed'].map((suffix) => Number(attributes[`ApproximateNumberOfMessages${suffix}`]))
  }
}

export const arnOf = (name: string): string => `arn:aws:sqs:eu-west-1:000000000000:${name}`

export function redriveTo(name: string, maxReceiveCount = 1): Record<string, string> {
  return { RedrivePolicy: JSON.stringify({ deadLetterTargetArn: arnOf(name), maxReceiveCount }) }
}

export const bodiesOf = (messages: readonly Message[]): unknown[] => messages.map(({ Body }) => Body)

/** Resolves with the legacy code and the message of the error, or with `ok`. */
export function errorOf(promise: Promise<unknown>): Promise<string> {
  return promise.then(
    () => 'ok',
    ({ Code, name, message }: SQSServiceException & { Code?: string }) => `${Code ?? name}: ${message}`,
  )
}
