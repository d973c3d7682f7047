/** Converts a leased record, from any producer, to the message that a client receives. No record is refused. Pure. */
import { hash } from 'node:crypto'
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { DEAD_HEADERS } from '../../../protocol/jobs/dead-letters.ts'
import { JOB_HEADERS } from '../../../protocol/jobs/job-headers.ts'
import type { ReceivedJob } from '../../queues/operations/jobs.ts'
import { DELAYED_TIMESTAMP_HEADER } from '../../records/reserved-headers.ts'
import { ACCOUNT, queueArn } from './addresses.ts'
import { isFifo } from './call.ts'
import { invalidParameter } from './errors.ts'
import type { Fields } from './fields.ts'
import { type Attribute, attributesDigest, attributesJson, fromHeaders, sqsText } from './message-attributes.ts'
import { encodeHandle } from './receipt-handles.ts'
import { ID_HEADER, sequenceNumberOf, TRACE_HEADER, uuidOf } from './sent-message.ts'

/** Marks a body that was not valid SQS text. It is returned even if the client has not requested it. */
const BASE64_MARKER: Attribute = { name: 'tidemark.encoding', type: 'String', value: Buffer.from('base64') }

const UUID = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/

/** Celery sends the second spelling. */
const ALL = ['All', 'ALL']

/** Bounds the work per header of a record. */
const SELECTED_NAMES_MAX = 1000

/** The attributes that a client has requested. */
export interface Selection {
  readonly system: ReadonlySet<string>
  readonly isWanted: (attribute: string) => boolean
}

export interface Delivery {
  readonly queue: Pick<TopicMetadata, 'topicId' | 'config'>
  readonly selection: Selection
  readonly region: string
  readonly nowMs: number
}

type Job = Pick<ReceivedJob, 'partition' | 'attempt' | 'record' | 'worker'>
type Headers = ReadonlyMap<string, Buffer | null>

export function selectionOf(fields: Fields): Selection {
  const names = fields.texts('MessageAttributeNames')
  if (names.length > SELECTED_NAMES_MAX) throw invalidParameter(`MessageAttributeNames has more than ${SELECTED_NAMES_MAX} names`)
  const prefixes = names.flatMap((name) => (ALL.includes(name) || name === '*' ? [''] : name.endsWith('.*') ? [name.slice(0, -2)] : []))
  return {
    system: new Set([...fields.texts('AttributeNames'), ...fields.texts('MessageSystemAttributeNames')]),
    isWanted: (name) => names.includes(name) || prefixes.some((prefix) => name.startsWith(prefix)),
  }
}

export function messageOf(job: Job, delivery: Delivery): object {
  const { partition, attempt, record, worker } = job
  const { queue, selection } = delivery
  const headers: Headers = new Map(record.headers)
  const value = record.value ?? Buffer.alloc(0)
  const text = sqsText(value)
  const body = text ?? value.toString('base64')
  const own = fromHeaders(headers, selection.isWanted)
  const attributes = text === undefined ? [...own.filter(({ name }) => name !== BASE64_MARKER.name), BASE64_MARKER] : own
  const id = idOf(job, headers, queue.topicId)
  return {
    MessageId: id,
    ReceiptHandle: encodeHandle({ topicId: queue.topicId, worker, partition, offset: record.offset, attempt }),
    Body: body,
    MD5OfBody: hash('md5', text === undefined ? body : value),
    Attributes: selection.system.size === 0 ? undefined : systemAttributesOf(job, headers, id, delivery),
    MessageAttributes: attributesJson(attributes),
    MD5OfMessageAttributes: attributesDigest(attributes),
  }
}

/** A record of another protocol gets an id from its position, which for a dead letter is that of the original. */
function idOf({ partition, record }: Job, headers: Headers, topicId: string): string {
  const stored = headers.get(ID_HEADER)?.toString()
  if (stored !== undefined && UUID.test(stored)) return stored
  const original = [DEAD_HEADERS.topicId, DEAD_HEADERS.partition, DEAD_HEADERS.offset].map((name) => headers.get(name)?.toString())
  return uuidOf(hash('sha256', (original.includes(undefined) ? [topicId, partition, record.offset] : original).join()))
}

function systemAttributesOf({ attempt, record }: Job, headers: Headers, id: string, delivery: Delivery): object | undefined {
  const { queue, selection, region, nowMs } = delivery
  const text = (name: string): string | undefined => headers.get(name)?.toString()
  const count = (name: string): number | undefined => (/^\d{1,15}$/.test(text(name) ?? '') ? Number(text(name)) : undefined)
  const source = text(DEAD_HEADERS.topic)
  const group = record.key?.length ? (sqsText(record.key) ?? record.key.toString('base64')) : undefined
  // A dead letter that is sent back with its original deduplication id would be dropped as a duplicate.
  const dedupe = headers.has(DEAD_HEADERS.count) ? undefined : text(JOB_HEADERS.dedupe)
  const all = {
    SenderId: ACCOUNT,
    SentTimestamp: String(count(DELAYED_TIMESTAMP_HEADER) ?? count(DEAD_HEADERS.timestamp) ?? record.timestampMs),
    ApproximateReceiveCount: String(attempt + (count(DEAD_HEADERS.attempts) ?? 0)),
    ApproximateFirstReceiveTimestamp: String(nowMs),
    AWSTraceHeader: text(TRACE_HEADER),
    DeadLetterQueueSourceArn: source && queueArn(region, source),
    MessageGroupId: group,
    // Frameworks expect these on every message of a FIFO queue. A record without a key is a group of its own.
    ...(isFifo(queue) && {
      MessageGroupId: group ?? id,
      MessageDeduplicationId: dedupe?.split(' ', 3).at(-1) ?? id,
      SequenceNumber: sequenceNumberOf(record.offset),
    }),
  }
  if (ALL.some((name) => selection.system.has(name))) return all
  const selected = Object.entries(all).filter(([name, value]) => value !== undefined && selection.system.has(name))
  return selected.length === 0 ? undefined : Object.fromEntries(selected)
}
