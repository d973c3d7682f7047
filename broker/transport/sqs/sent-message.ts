/** Validates a message that a client sends, and converts it to a record. Pure. */
import { hash } from 'node:crypto'
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { JOB_HEADERS } from '../../../protocol/jobs/job-headers.ts'
import type { NewRecord } from '../../records/topic-writer.ts'
import { isFifo } from './call.ts'
import { invalidParameter, quoted, SqsError } from './errors.ts'
import { type Fields, missing } from './fields.ts'
import { attributesDigest, INVALID_CHARACTER, parseAttributes, toHeaders } from './message-attributes.ts'

export const ID_HEADER = 'tidemark-sqs-id'
export const TRACE_HEADER = 'tidemark-sqs-trace'

export const MESSAGE_FIELDS: readonly string[] = [
  'MessageBody',
  'DelaySeconds',
  'MessageAttributes',
  'MessageSystemAttributes',
  'MessageGroupId',
  'MessageDeduplicationId',
]

type Queue = Pick<TopicMetadata, 'name' | 'config'>

export interface Sending {
  readonly id: string
  readonly nowMs: number
  /** The request's `X-Amzn-Trace-Id`. */
  readonly trace: string | undefined
}

export interface SentMessage {
  readonly record: NewRecord
  /** The size that counts towards the limits of SQS. */
  readonly bytes: number
  readonly response: object
}

export function parseMessage(fields: Fields, queue: Queue, { id, nowMs, trace }: Sending): SentMessage {
  const value = bodyOf(fields)
  const attributes = parseAttributes(fields, 'MessageAttributes')
  const bytes = attributes.reduce((sum, one) => sum + Buffer.byteLength(one.name + one.type) + one.value.length, value.length)
  if (bytes > queue.config.sqsMessageBytesMax)
    throw invalidParameter(`the message has ${bytes} bytes, but the queue's MaximumMessageSize is ${queue.config.sqsMessageBytesMax}`)
  const system = parseAttributes(fields, 'MessageSystemAttributes')
  if (system.some(({ name, type }) => name !== 'AWSTraceHeader' || type !== 'String'))
    throw invalidParameter('MessageSystemAttributes can have only AWSTraceHeader, of the type String')
  const headers = toHeaders(attributes)
  headers.push([ID_HEADER, Buffer.from(id)])
  const traced = system[0]?.value ?? trace
  if (traced) headers.push([TRACE_HEADER, Buffer.from(traced)])
  const group = identifierOf(fields, 'MessageGroupId')
  if (isFifo(queue)) headers.push([JOB_HEADERS.dedupe, dedupeOf(fields, queue, group ?? missing('MessageGroupId'), value)])
  else if (fields.text('MessageDeduplicationId') !== undefined) throw invalidParameter('MessageDeduplicationId requires a FIFO queue')
  const delayMs = delayOf(fields, queue)
  const due = delayMs > 0 ? { atMs: nowMs + delayMs, delayMs } : undefined
  const response = {
    MessageId: id,
    MD5OfMessageBody: hash('md5', value),
    MD5OfMessageAttributes: attributesDigest(attributes),
    MD5OfMessageSystemAttributes: attributesDigest(system),
  }
  const key = group === undefined ? null : Buffer.from(group)
  return { bytes, response, record: { key, value, headers, partition: undefined, timestampMs: nowMs, due } }
}

function bodyOf(fields: Fields): Buffer {
  const body = fields.requiredText('MessageBody')
  const at = body.search(INVALID_CHARACTER)
  if (at < 0) return Buffer.from(body)
  const code = body.charCodeAt(at).toString(16).toUpperCase().padStart(4, '0')
  throw new SqsError('InvalidMessageContents', `MessageBody has U+${code} at position ${at}, which SQS does not allow; encode it as Base64`)
}

function identifierOf(fields: Fields, name: string): string | undefined {
  const text = fields.text(name)
  if (text === undefined || /^[!-~]{1,128}$/.test(text)) return text
  throw invalidParameter(`${name} is ${quoted(text)}, expected 1 to 128 ASCII letters, digits and punctuation marks`)
}

/** The scope and the id, separated by spaces. The queue's name keeps equal ids apart if routes merge several queues into one topic. */
function dedupeOf(fields: Fields, { name, config }: Queue, group: string, body: Buffer): Buffer {
  const id = identifierOf(fields, 'MessageDeduplicationId') ?? (config.sqsDedupesContent ? hash('sha256', body) : undefined)
  if (id === undefined) throw invalidParameter('MessageDeduplicationId is required, because the queue has no ContentBasedDeduplication')
  return Buffer.from(config.sqsDedupeScope === 'queue' ? `${name} ${id}` : `${name} ${group} ${id}`)
}

function delayOf(fields: Fields, queue: Queue): number {
  const delayMs = fields.durationMs('DelaySeconds') ?? queue.config.sqsDelayMs
  if (delayMs > 0 && isFifo(queue)) throw invalidParameter('DelaySeconds of the message and of the queue must be 0 for a FIFO queue')
  return delayMs
}

/** Formats the first 32 hexadecimal digits as a version 4 UUID, which Spring requires of a message id. */
export function uuidOf(hex: string): string {
  return `${hex.slice(0, 8)}-${hex.slice(8, 12)}-4${hex.slice(13, 16)}-8${hex.slice(17, 20)}-${hex.slice(20, 32)}`
}

/** Has a fixed width, so that it sorts correctly as text too. */
export function sequenceNumberOf(offset: number): string {
  return String(offset).padStart(20, '0')
}
