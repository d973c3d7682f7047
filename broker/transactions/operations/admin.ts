/** Lists and aborts transactions for operators. Any node serves these calls for the whole cluster. They never create `__transaction_state`. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { TopicPartitions } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import type {
  AbortTransactionRequest,
  AbortTransactionResponse,
  ListOpenTransactionsRequest,
  ListTransactionsRequest,
  PartitionTransaction,
  TransactionDescription,
} from '../../../protocol/gen/tidemark/v1/transaction_admin.ts'
import type { ParticipantSet } from '../../../protocol/gen/tidemark/v1/transactions.ts'
import type { TopicPartition } from '../../../protocol/naming/ids.ts'
import { isInternalTopic, TRANSACTION_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { TRANSACTION_STATES } from '../../../protocol/transactions/states.ts'
import { CLUSTER_NAME } from '../../access/access.ts'
import { audited } from '../../access/audit/audited.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { checkCount, checkLength, checkRange, invalidRequest } from '../../limits/request-checks.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import type { Sent } from '../../records/method.ts'
import { type Caller, type Router, THIS_NODE } from '../../records/router.ts'
import type { TransactionCoordinator } from '../coordinator.ts'
import { describeProducer, mayDescribe, openTransactionsOf, stateOf } from '../descriptions.ts'
import type { TransactionalProducer } from '../producer-records.ts'
import { shardOfId, shardOfProducer, TRANSACTIONAL_ID_MAX_LENGTH } from '../transactional-ids.ts'
import type { Transactions } from '../transactions.ts'
import { checkPageRequest, collectPage, type Page, PAGE_ROWS_MAX } from './cluster-listing.ts'

export type TransactionAdminDeps = Pick<PartitionServices, 'catchUp' | 'checkServing' | 'config' | 'partitions' | 'time' | 'view'> & {
  readonly router: Router
  readonly transactions: Transactions
}

/** Names the producer by exactly one of its ids. */
type AbortRequest = Partial<AbortTransactionRequest>

/** An upper bound of the encoded size of a row or a participant, without its names. */
const ROW_BYTES = 128

const EMPTY: Page<never> = { transactions: [], nextPageToken: '', unavailable: [] }

/** Lists the producers that the caller may describe, as their coordinators know them. */
export async function listTransactions(
  caller: Caller,
  broker: TransactionAdminDeps,
  request: Sent<ListTransactionsRequest>,
): Promise<Page<TransactionDescription>> {
  broker.checkServing()
  checkPageRequest(request)
  checkCount('transactional ids', request.transactionalIds.length, PAGE_ROWS_MAX)
  checkCount('producer ids', request.producerIds.length, PAGE_ROWS_MAX)
  const unknownState = request.states.find((state) => !TRANSACTION_STATES.some((known) => known === state))
  if (unknownState !== undefined)
    throw invalidRequest(`unknown state ${JSON.stringify(unknownState.slice(0, 80))}, expected one of ${TRANSACTION_STATES.join(', ')}`)
  const count = await shardCount(broker)
  if (count === 0) return EMPTY
  const shards = Array.from({ length: count }, (_, partition) => partition)
    .filter(matcher(request.coordinatorPartitions))
    .filter(matcher(request.transactionalIds.map((id) => shardOfId(id, count))))
    .filter(matcher(request.producerIds.map((id) => shardOfProducer(id, count))))
    .map((partition) => ({ topic: TRANSACTION_STATE_TOPIC, partition }))
  const [hasId, hasProducerId, hasState] = [matcher(request.transactionalIds), matcher(request.producerIds), matcher(request.states)]
  const isSelected = (producer: TransactionalProducer): boolean =>
    hasId(producer.id) && hasProducerId(producer.producerId) && hasState(stateOf(producer)) && mayDescribe(caller.access, producer)
  return collectPage(caller, broker, shards, request, {
    keyOf: ({ transactionalId }) => transactionalId,
    bytesOf: ({ transactionalId, owner, participants }) =>
      participants.reduce((sum, one) => sum + participantBytes(one), ROW_BYTES + Buffer.byteLength(transactionalId + owner)),
    local: ({ partition }) => {
      const nowMs = broker.time.atMost()
      return producersIn(broker.transactions.coordinator, partition)
        .filter(isSelected)
        .map((producer) => describeProducer(caller.access, producer, broker.config.nodeId, nowMs))
    },
    remote: (node, [led]) => node.call('TransactionAdmin/ListTransactions', { ...request, coordinatorPartitions: led?.partitions ?? [] }),
  })
}

/** Lists the transactions that are open in the partitions that the caller may describe, as the leaders know them. */
export async function listOpenTransactions(
  caller: Caller,
  broker: TransactionAdminDeps,
  request: Sent<ListOpenTransactionsRequest>,
): Promise<Page<PartitionTransaction>> {
  broker.checkServing()
  checkPageRequest(request)
  checkCount('producer ids', request.producerIds.length, PAGE_ROWS_MAX)
  const partitions = await selectPartitions(caller, broker, request.topics)
  if ((await shardCount(broker)) === 0) return EMPTY
  const hasProducerId = matcher(request.producerIds)
  return collectPage(caller, broker, partitions, request, {
    keyOf: ({ topic, partition, firstOffset }) =>
      `${topic} ${String(partition).padStart(10, '0')} ${String(firstOffset).padStart(16, '0')}`,
    bytesOf: ({ topic }) => ROW_BYTES + topic.length,
    local: ({ topic, partition }) => {
      const led = broker.partitions.find(topic, partition, undefined)
      led.checkLeadership(undefined)
      if (led.log.transactions?.oldestOpen !== undefined) led.checkWatermarkKnown()
      return openTransactionsOf(led, broker.time.atMost()).filter(({ producerId }) => hasProducerId(producerId))
    },
    remote: (node, topics) => node.call('TransactionAdmin/ListOpenTransactions', { ...request, topics }),
  })
}

/**
 * Aborts a producer's open transaction at its coordinator, and writes that to the audit log. Rejects with `TRANSACTIONAL_ID_NOT_FOUND` if
 * the producer does not exist.
 */
export const abortTransaction = audited<RequestContext, TransactionAdminDeps, AbortRequest, Sent<AbortTransactionResponse>>(routeAbort, {
  requested: ({ transactionalId, producerId }) => ({
    action: 'abort',
    type: 'transaction',
    name: transactionalId || `producer ${producerId}`,
  }),
  applied: (change, { aborted, transaction }) =>
    aborted && transaction ? { ...change, name: transaction.transactionalId, details: `producer ${transaction.producerId}` } : undefined,
})

async function routeAbort(caller: Caller, broker: TransactionAdminDeps, request: AbortRequest): Promise<Sent<AbortTransactionResponse>> {
  const { transactionalId = '', producerId, epoch } = request
  const { transactions, router } = broker
  broker.checkServing()
  caller.access.check('alter', 'cluster', CLUSTER_NAME)
  if ((transactionalId === '') === (producerId === undefined)) throw invalidRequest('specify either a transactional id or a producer id')
  checkLength('the transactional id', transactionalId, TRANSACTIONAL_ID_MAX_LENGTH)
  checkRange('the producer id', producerId ?? 0, 0, Number.MAX_SAFE_INTEGER)
  checkRange('the epoch', epoch ?? 0, 0, 0x7fff)
  if ((await shardCount(broker)) === 0) throw notFound(request)
  const target = producerId === undefined ? transactions.coordinatorOfId(transactionalId) : transactions.coordinatorOfProducer(producerId)
  return router.callLeader(
    caller,
    target,
    'TransactionAdmin/AbortTransaction',
    { transactionalId, producerId, epoch },
    {
      kind: epoch === undefined ? 'write' : 'idempotent',
      permissions: [['alter', 'cluster', CLUSTER_NAME]],
      retryMs: router.failoverMs,
      local: () => abortAtCoordinator(caller, broker, transactions.coordinator, request),
    },
  )
}

async function abortAtCoordinator(
  { access }: Caller,
  broker: TransactionAdminDeps,
  coordinator: TransactionCoordinator,
  request: AbortRequest,
): Promise<AbortTransactionResponse> {
  const id = request.transactionalId || (coordinator.idOf(request.producerId ?? 0) ?? '')
  const current = (): TransactionalProducer => {
    const producer = id === '' ? undefined : coordinator.describe(id)
    if (producer === undefined) throw notFound(request)
    return producer
  }
  const before = current()
  const { producerId = before.producerId, epoch = before.epoch } = request
  const isCurrent = (producer: TransactionalProducer): boolean => producer.producerId === producerId && producer.epoch === epoch
  if (isCurrent(before) && before.owner !== undefined && before.state !== 'ending') {
    const error = await reportPartitions(broker, coordinator, before)
    // The transaction may be open in just the partitions that did not respond.
    if (error !== undefined && current().state !== 'open') throw error
  }
  const open = current()
  const ended = isCurrent(open) && open.state === 'open' ? await coordinator.abort(id, epoch) : undefined
  const after = ended === undefined ? current() : describeAborted(coordinator, ended)
  const { marker, cause } = after.outcome ?? {}
  return {
    aborted: ended !== undefined || (cause === 'operator' && marker?.producerId === producerId && marker.epoch === epoch),
    transaction: describeProducer(access, after, broker.config.nodeId, broker.time.atMost()),
  }
}

/** The producer's state after an abort. The abort is durable, so losing the coordinator role since then must not fail the call. */
function describeAborted(coordinator: TransactionCoordinator, aborted: TransactionalProducer): TransactionalProducer {
  try {
    return coordinator.describe(aborted.id) ?? aborted
  } catch {
    return aborted
  }
}

/**
 * Tells the coordinator in which partitions a transaction of the client library is open. It would otherwise learn that only when they
 * inquire, and could not send them a marker until then. Returns an error if a partition could not be queried.
 */
async function reportPartitions(
  broker: TransactionAdminDeps,
  coordinator: TransactionCoordinator,
  { producerId, epoch }: TransactionalProducer,
): Promise<TidemarkError | undefined> {
  // Partitions beyond the first page abort when they inquire.
  const request = { topics: [], producerIds: [producerId], limit: PAGE_ROWS_MAX, pageToken: '' }
  const { transactions, unavailable } = await listOpenTransactions(THIS_NODE, broker, request)
  const report = async ({ topic, partition, ageMs }: PartitionTransaction): Promise<void> => {
    const topicId = broker.view.image.topics.get(topic)?.topicId
    if (topicId === undefined) return
    await coordinator.resolve({ producerId, epoch, participant: { kind: 'partition', topic, topicId, partition }, ageMs, abandoned: false })
  }
  await Promise.all(transactions.filter((open) => open.epoch === epoch).map(report))
  const message = `cannot determine whether producer ${producerId} has an open transaction, because a partition is unavailable`
  return unavailable.length === 0 ? undefined : new TidemarkError('LEADER_NOT_AVAILABLE', message, { outcome: 'failed' })
}

/**
 * The partition count of `__transaction_state`, or 0 if the cluster has never used transactions. Asks the controller before it returns 0,
 * because another node may just have created the topic.
 */
async function shardCount({ catchUp, transactions }: TransactionAdminDeps): Promise<number> {
  await catchUp.lookForTopics([TRANSACTION_STATE_TOPIC])
  return transactions.topic.metadata?.partitions.length ?? 0
}

/** The producers in a partition of `__transaction_state`. Throws unless this node has loaded it. */
function producersIn(coordinator: TransactionCoordinator, partition: number): TransactionalProducer[] {
  const shard = coordinator.shards().find((loaded) => loaded.partition === partition)
  if (shard === undefined)
    throw new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS', `the leader of ${TRANSACTION_STATE_TOPIC}-${partition} is still loading it`)
  return [...shard.producers.values()].flatMap((producer) => coordinator.describeProducer(producer) ?? [])
}

/** Authorizes and validates the requested partitions. Without any, selects those of all topics that the caller may describe. */
async function selectPartitions(
  { access, isForwarded }: Caller,
  { catchUp, view }: TransactionAdminDeps,
  requested: Sent<TopicPartitions[]>,
): Promise<TopicPartition[]> {
  for (const { topic } of requested) access.check('describe', 'topic', topic)
  await catchUp.ensureAll(requested.map(({ topic, partitions }) => ({ topic, partition: partitions.reduce((a, b) => Math.max(a, b), 0) })))
  const { topics } = view.image
  const visible = (): Sent<TopicPartitions[]> =>
    [...topics.keys()]
      .filter((topic) => !isInternalTopic(topic) && access.allows('describe', 'topic', topic))
      .map((topic) => ({ topic, partitions: [] }))
  return [...Map.groupBy(requested.length > 0 ? requested : visible(), ({ topic }) => topic)].flatMap(([topic, entries]) => {
    const existing = topics.get(topic)?.partitions
    const named = entries.flatMap(({ partitions }) => partitions)
    // The node that has forwarded a request retries its partitions one by one, so that a deleted topic does not fail the others.
    if (isForwarded !== true) {
      if (existing === undefined) throw invalidRequest(`no topic named ${JSON.stringify(topic.slice(0, 300))}`, 'UNKNOWN_TOPIC')
      const missing = named.find((partition) => existing[partition] === undefined)
      if (missing !== undefined) throw invalidRequest(`topic ${topic} has no partition ${missing}`, 'UNKNOWN_PARTITION')
    }
    const isWhole = entries.some(({ partitions }) => partitions.length === 0)
    return Array.from(isWhole ? (existing?.keys() ?? []) : new Set(named), (partition) => ({ topic, partition }))
  })
}

/** Returns a predicate that accepts the given values, or every value if there are none. */
function matcher<Value>(values: readonly Value[]): (value: Value) => boolean {
  const accepted = new Set(values)
  return (value) => accepted.size === 0 || accepted.has(value)
}

function participantBytes({ group, topic, partitions, delayedBatches, runs }: ParticipantSet): number {
  const rows = Math.max(1, partitions.length + delayedBatches.length + runs.length)
  return rows * (ROW_BYTES + topic.length + Buffer.byteLength(group)) + Buffer.byteLength(runs.join(''))
}

function notFound({ transactionalId, producerId }: AbortRequest): TidemarkError {
  const name = producerId !== undefined ? `the producer id ${producerId}` : `the transactional id ${JSON.stringify(transactionalId)}`
  return invalidRequest(`no transactional producer has ${name}`, 'TRANSACTIONAL_ID_NOT_FOUND')
}
