/** Converts between the messages of the `TransactionAdmin` service and the types of its operations. */
import { fromErrorDetail, toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type * as wire from '../../protocol/gen/tidemark/v1/transaction_admin.ts'
import type { RemoteNode } from '../records/remote-node.ts'
import type { TransactionDescription } from '../transactions/descriptions.ts'
import type { RemoteTransactionAdmin } from '../transactions/operations/admin.ts'
import type { Page, TopicPartitions } from '../transactions/operations/cluster-listing.ts'
import { fromParticipantSets, toParticipantSets } from '../transactions/participants.ts'

interface PageMessage<Row> {
  readonly transactions: Row[]
  readonly nextPageToken: string
  readonly unavailable: wire.UnavailablePartitions[]
}

export function remoteTransactionAdmin(call: RemoteNode['call']): RemoteTransactionAdmin {
  return {
    async listTransactions({ transactionalIds, producerIds, states, coordinatorPartitions, ...page }) {
      const filters = {
        transactionalIds: [...transactionalIds],
        producerIds: [...producerIds],
        states: [...states],
        coordinatorPartitions: [...coordinatorPartitions],
      }
      return decodePage(await call('TransactionAdmin/ListTransactions', { ...page, ...filters }), decodeDescription)
    },
    async listOpenTransactions({ topics, producerIds, ...page }) {
      const request = { ...page, topics: encodeTopics(topics), producerIds: [...producerIds] }
      return decodePage(await call('TransactionAdmin/ListOpenTransactions', request), (open) => open)
    },
    async abortTransaction({ transactionalId = '', producerId, epoch }) {
      const { aborted, transaction } = await call('TransactionAdmin/AbortTransaction', { transactionalId, producerId, epoch })
      if (transaction === undefined) throw new TidemarkError('INTERNAL', 'the coordinator did not describe the transaction')
      return { aborted, transaction: decodeDescription(transaction) }
    },
  }
}

export function encodeDescription(description: TransactionDescription): wire.TransactionDescription {
  return { ...description, participants: toParticipantSets(description.participants) }
}

function decodeDescription(message: wire.TransactionDescription): TransactionDescription {
  return { ...message, participants: fromParticipantSets(message.participants) }
}

export function encodePage<Row, Message>(page: Page<Row>, encode: (row: Row) => Message): PageMessage<Message> {
  const unavailable = page.unavailable.map(({ error, topics }) => ({ error: toErrorDetail(error), topics: encodeTopics(topics) }))
  return { transactions: page.transactions.map(encode), nextPageToken: page.nextPageToken, unavailable }
}

function decodePage<Message, Row>(page: PageMessage<Message>, decode: (message: Message) => Row): Page<Row> {
  const unavailable = page.unavailable.map(({ error, topics }) => ({
    error: fromErrorDetail(error) ?? new TidemarkError('INTERNAL'),
    topics,
  }))
  return { transactions: page.transactions.map(decode), nextPageToken: page.nextPageToken, unavailable }
}

function encodeTopics(topics: readonly TopicPartitions[]): wire.UnavailablePartitions['topics'] {
  return topics.map(({ topic, partitions }) => ({ topic, partitions: [...partitions] }))
}
