/** Fuzz targets for the parsers of the SQS API. */
import { entriesOf } from '../../../broker/transport/sqs/batches.ts'
import { SqsError } from '../../../broker/transport/sqs/errors.ts'
import { Fields } from '../../../broker/transport/sqs/fields.ts'
import { ATTRIBUTE_NAMES, readAttribute, settingsOf, tagSettings } from '../../../broker/transport/sqs/queue-attributes.ts'
import { decodeHandle, encodeHandle } from '../../../broker/transport/sqs/receipt-handles.ts'
import { messageOf } from '../../../broker/transport/sqs/received-message.ts'
import { MESSAGE_FIELDS, parseMessage, uuidOf } from '../../../broker/transport/sqs/sent-message.ts'
import { parseTopicConfig } from '../../../protocol/settings/topic-config.ts'
import { must, type Target } from '../target.ts'

const queue = { name: 'q', topicId: 'A'.repeat(22), config: parseTopicConfig({ 'sqs.queue': 'fifo', 'sqs.dedupe.content': 'true' }) }
const delivery = { queue, region: 'r', nowMs: 0, selection: { system: new Set(['All']), isWanted: () => true } }

const isTyped = (error: unknown): boolean => error instanceof SqsError && error.status < 500
const asSeeds = (...all: object[]): Buffer[] => all.map((one) => Buffer.from(JSON.stringify(one)))

const EXTRAS = [
  { MessageDeduplicationId: 'd', DelaySeconds: 0 },
  { MessageAttributes: { a: { DataType: 'Number.int', StringValue: '-1.5e3' }, 'b.c': { DataType: 'Binary', BinaryValue: 'AP8=' } } },
  { MessageSystemAttributes: { AWSTraceHeader: { DataType: 'String', StringValue: 'Root=1' } } },
]

export const sqsTargets: readonly Target[] = [
  {
    name: 'sqs-messages',
    what: 'the entries of SendMessageBatch (parseMessage), and their delivery (messageOf)',
    seeds: () => asSeeds(...EXTRAS.map((extra) => ({ Entries: [{ Id: 'a', MessageBody: 'é\n😀', MessageGroupId: 'g', ...extra }] }))),
    isTyped,
    run(input) {
      for (const entry of entriesOf(Fields.parse(input, 'SendMessageBatch', ['Entries']), MESSAGE_FIELDS)) {
        const { record, response } = parseMessage(entry, queue, { id: uuidOf('0'.repeat(32)), nowMs: 0, trace: undefined })
        const received = messageOf({ partition: 0, attempt: 1, worker: 'w', record: { ...record, offset: 0 } }, delivery)
        must(Reflect.get(received, 'Body') === entry.text('MessageBody'), 'the body is unchanged')
        for (const name of ['MessageId', 'MD5OfMessageAttributes'])
          must(Reflect.get(received, name) === Reflect.get(response, name), `${name} is unchanged`)
      }
    },
  },
  {
    name: 'sqs-queue-attributes',
    what: 'the attributes and tags of CreateQueue (settingsOf, tagSettings)',
    seeds: () =>
      asSeeds(
        { Attributes: { VisibilityTimeout: '61', MaximumMessageSize: '2000', MessageRetentionPeriod: '86401' }, tags: { a: 'b' } },
        { Attributes: { RedrivePolicy: '{"deadLetterTargetArn":"arn:aws:sqs:r:0:d","maxReceiveCount":"3"}', DeduplicationScope: 'queue' } },
      ),
    isTyped,
    run(input) {
      const fields = Fields.parse(input, 'CreateQueue', ['Attributes', 'tags'])
      const attributes = fields.textMap('Attributes')
      const config = parseTopicConfig({ ...settingsOf(attributes, queue.config, 0), ...tagSettings(fields.textMap('tags')) })
      for (const name of ATTRIBUTE_NAMES) {
        const [given, stored] = [Number(attributes.get(name)), readAttribute(name, config, 'r')]
        must(Number.isNaN(given) || stored === undefined || Number(stored) === given, `${name} is stored exactly`)
      }
    },
  },
  {
    name: 'sqs-receipt',
    what: 'a receipt handle (decodeHandle)',
    seeds: () => [Buffer.from(encodeHandle({ topicId: queue.topicId, worker: 'sqs-a', partition: 3, offset: 2 ** 53 - 1, attempt: 2 }))],
    isTyped,
    run(input) {
      const withoutZeros = (text: string): string => text.replace(/\.0+/g, '.')
      must(withoutZeros(encodeHandle(decodeHandle(input.toString()))) === withoutZeros(input.toString()), 'no number is rounded')
    },
  },
]
