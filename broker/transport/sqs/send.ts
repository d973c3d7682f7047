/** `SendMessage` and `SendMessageBatch`. */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { openWriter } from '../../records/operations/open-writer.ts'
import { writeShared } from '../../records/operations/shared-writes.ts'
import type { WrittenRecord } from '../../records/topic-writer.ts'
import { batchResponse, entriesOf, type EntryResult, runEntries, singleResponse } from './batches.ts'
import { type Action, type Call, isFifo, queueOf } from './call.ts'
import { invalidParameter, SqsError } from './errors.ts'
import type { Fields } from './fields.ts'
import { MESSAGE_FIELDS, parseMessage, type SentMessage, sequenceNumberOf, uuidOf } from './sent-message.ts'

const BATCH_BYTES_MAX = 1024 * 1024

export const sendMessage: Action = {
  parameters: ['QueueUrl', ...MESSAGE_FIELDS],
  run: async (call) => singleResponse(await send(call, await queueOf(call), [call.fields])),
}

export const sendMessageBatch: Action = {
  parameters: ['QueueUrl', 'Entries'],
  async run(call) {
    const queue = await queueOf(call)
    const entries = entriesOf(call.fields, MESSAGE_FIELDS)
    if (isFifo(queue))
      for (const name of ['MessageGroupId', ...(queue.config.sqsDedupesContent ? [] : ['MessageDeduplicationId'])])
        if (entries.some((entry) => entry.text(name) === undefined))
          throw invalidParameter(`every entry for this FIFO queue needs a ${name}`)
    return batchResponse(entries, await send(call, queue, entries))
  },
}

async function send({ exchange, broker, context }: Call, queue: TopicMetadata, entries: readonly Fields[]): Promise<EntryResult[]> {
  const { random } = broker.runtime
  const writer = await openWriter(context, broker, queue.name)
  const nowMs = broker.time.atMost()
  const trace = exchange.request.headers['x-amzn-trace-id']?.toString()
  const digits = random.bytes(16 * entries.length).toString('hex')
  const parse = (entry: Fields, at: number): SentMessage => {
    const message = parseMessage(entry, queue, { id: uuidOf(digits.slice(32 * at)), nowMs, trace })
    const refusal = writer.deliveryRefusalOf(message.record)
    if (refusal !== undefined) throw refusal
    return message
  }
  return runEntries(entries, parse, async (messages) => {
    const bytes = messages.reduce((sum, message) => sum + message.bytes, 0)
    if (bytes > BATCH_BYTES_MAX)
      throw new SqsError('BatchRequestTooLong', `the messages have ${bytes} bytes together, at most ${BATCH_BYTES_MAX} are allowed`)
    const records = messages.map(({ record }) => record)
    const invalid = new Map((await writer.findInvalid(records)).map(({ index, reason }) => [index, reason]))
    const valid = records.filter((_, at) => !invalid.has(at))
    const retryMs = broker.router.failoverMs
    const written = (await writeShared(broker, { context, topic: queue, writer, records: valid, retryMs })).values()
    return messages.map(({ response }, at) => {
      const reason = invalid.get(at)
      if (reason !== undefined) return invalidParameter(reason)
      const { error, offset = 0 } = written.next().value as WrittenRecord
      if (error !== undefined) return SqsError.from(error)
      return isFifo(queue) ? { ...response, SequenceNumber: sequenceNumberOf(offset) } : response
    })
  })
}
