/**
 * The produce operation: checks permissions and limits, appends each batch to its partition, and responds when all batches are
 * acknowledged.
 *
 * All batches are appended synchronously, in request order, before `produce` returns. The requests of one stream therefore reach a
 * partition in the order in which they were sent. The exception is a batch that waits for the schema registry, and `AppendOrder` keeps the
 * later batches of its producer behind it.
 */
import { isReservedTopic } from '../../../controller/metadata/lookup.ts'
import { checkTimestampUnit } from '../../../log/append-checks.ts'
import { releaseMessage } from '../../../protocol/bytes/message-pool.ts'
import { hasNodeProducerId, isTransactionalBatch } from '../../../protocol/records/batch-header.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { AUDIT_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { isCompacted } from '../../../protocol/settings/topic-config.ts'
import { CLUSTER_NAME } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { overtakenError } from '../../membership/metadata-catch-up.ts'
import type { Partition } from '../../partitions/partition.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import type { AppendOrder } from '../append-order.ts'
import { type BacklogCheckDeps, backlogRefusal } from '../backlog-check.ts'
import type { FirstBatches } from '../first-batches.ts'
import { writesOutcomes } from '../node-context.ts'
import { checkQueueDeletion, type QueueDeletionDeps } from '../queue-deletion-check.ts'
import { BatchCheck, type InvalidRecord, lookupPendingError, requiresSchema, type SchemaCheckDeps } from '../schema-check.ts'
import { checkTransactionalBatch } from '../transactional-batches.ts'

export type ProduceDeps = BacklogCheckDeps &
  QueueDeletionDeps &
  SchemaCheckDeps & { readonly appendOrder: AppendOrder } & Pick<
    PartitionServices,
    'checkServing' | 'counters' | 'isOvertaken' | 'partitions' | 'produceBudget' | 'producerIds' | 'quotas' | 'runtime' | 'view'
  >

export type Acks = 'all' | 'leader' | 'none'

/** The acknowledgement timeout for requests that specify none. */
export const PRODUCE_TIMEOUT_DEFAULT_MS = 30_000
export const PRODUCE_TIMEOUT_MAX_MS = 600_000

export interface ProducePartition {
  readonly topic: string
  /** The expected id of the topic. If undefined, the topic is identified by name only. */
  readonly topicId: string | undefined
  readonly partition: number
  /** The leader epoch that the client knows, which must match the partition's. Undefined skips the check. */
  readonly leaderEpoch: number | undefined
  readonly batch: Buffer
  /** For a conditional append, the required log end offset. */
  readonly expectedOffset?: number | undefined
  /** The number of the transaction to which the coordinator has confirmed that this partition belongs. */
  readonly transactionNumber?: number | undefined
}

export interface ProduceRequest {
  readonly acks: Acks
  /** How long to wait for the acknowledgement. 0 selects `PRODUCE_TIMEOUT_DEFAULT_MS`. */
  readonly timeoutMs: number
  readonly partitions: readonly ProducePartition[]
  /**
   * True if the request has already waited its turn for the memory budgets. A request that has not may be refused while others are waiting.
   */
  readonly hasWaited?: boolean
  /** True if this node built the batches, which may then use a producer id reserved for nodes. Transports never set it. */
  readonly isFromNode?: boolean
  /** Accept timestamps that look like seconds or microseconds and store them unchanged, as Kafka does. */
  readonly allowsAnyTimeUnit?: boolean
  /** Per-connection state for producers that pipeline batches before their first acknowledgement. */
  readonly firstBatches?: FirstBatches
  /** True for Kafka producers. Their batches may open a transaction only with a `transactionNumber`. */
  readonly needsRegistration?: boolean
  /** Refuse a batch with `BUSY` instead of letting it wait for the schema registry, because the caller's checks would be outdated. */
  readonly isImmediate?: boolean
  /** True if the batches are slices of one received message, which the caller no longer uses once all of them have succeeded. */
  readonly releasesMessage?: boolean
}

export interface ProduceResult {
  readonly topic: string
  readonly partition: number
  readonly error: TidemarkError | undefined
  readonly baseOffset: number
  readonly logStartOffset: number
  readonly logAppendTimeMs: number
  /** The topic's partition count as known to this node. 0 if nothing was appended. */
  readonly partitionCount: number
  /** True if this request definitely wrote no part of the batch. */
  readonly notWritten?: boolean
  /** The records that `schema.required` has refused. */
  readonly invalidRecords?: readonly InvalidRecord[] | undefined
}

/** Issues a unique producer id, which leaders use to deduplicate retried batches. */
export async function initProducer(context: RequestContext, broker: ProduceDeps): Promise<{ producerId: number; producerEpoch: number }> {
  broker.checkServing()
  if (!context.access.allowsSome('write', 'topic')) context.access.check('idempotent-write', 'cluster', CLUSTER_NAME)
  return { producerId: await broker.producerIds.take(), producerEpoch: 0 }
}

/**
 * Appends the batches of a produce request. Calls `done` once, possibly synchronously, with one result per partition in request order.
 * Throws if the node is not serving.
 */
export function produce(
  context: RequestContext,
  broker: ProduceDeps,
  request: ProduceRequest,
  done: (results: ProduceResult[]) => void,
): void {
  broker.checkServing()
  const startedMs = broker.runtime.clock.monotonic()
  const deadlineMs = startedMs + Math.min(request.timeoutMs || PRODUCE_TIMEOUT_DEFAULT_MS, PRODUCE_TIMEOUT_MAX_MS)
  const { partitions } = request
  const results = new Array<ProduceResult>(partitions.length)
  const seen = partitions.length > 1 ? new Set<string>() : undefined
  // Reject a caller that is over its quota, unless the request has waited for memory, as Kafka requests do. Kafka clients are throttled
  // instead: they receive a throttle time, and the node pauses their connection.
  const overQuota = request.hasWaited ? undefined : broker.quotas.refusal(context)
  let openCount = partitions.length
  const settle = (index: number, result: ProduceResult): void => {
    results[index] = result
    if (result.error !== undefined) broker.counters.produceFailedCount++
    if (--openCount > 0) return
    broker.counters.produceLatency.observe(broker.runtime.clock.monotonic() - startedMs)
    done(results)
    // A failed batch may still be read, to explain its error.
    if (request.releasesMessage === true && results.every(({ error }) => error === undefined))
      releaseMessage((partitions[index] as ProducePartition).batch)
  }
  if (partitions.length === 0) {
    done(results)
    return
  }
  for (let index = 0; index < partitions.length; index++) {
    const entry = partitions[index] as ProducePartition
    if (seen !== undefined && isRepeated(seen, entry)) {
      settle(
        index,
        failedResult(
          entry,
          new TidemarkError('INVALID_REQUEST', `${entry.topic}-${entry.partition} appears twice in one request`, { outcome: 'failed' }),
        ),
      )
    } else if (overQuota !== undefined) {
      settle(index, failedResult(entry, overQuota))
    } else if (requiresSchema(broker.view.image.topics.get(entry.topic)) || !broker.appendOrder.isEmpty) {
      void appendValidated(context, broker, entry, request, deadlineMs, (result) => settle(index, result))
    } else {
      appendOne(context, broker, entry, request, deadlineMs, (result) => settle(index, result))
    }
  }
}

/** Appends synchronously unless the batch must wait. It then counts against the memory budgets, and all its checks are repeated. */
async function appendValidated(
  context: RequestContext,
  broker: ProduceDeps,
  entry: ProducePartition,
  request: ProduceRequest,
  deadlineMs: number,
  settle: (result: ProduceResult) => void,
): Promise<void> {
  const turn = broker.appendOrder.enter(context.peer, entry)
  // The other half of the timeout is left for replication.
  const check = new BatchCheck(broker, entry.topic, (deadlineMs - broker.runtime.clock.monotonic()) / 2)
  try {
    if (turn.earlier === undefined) appendOne(context, broker, entry, request, deadlineMs, settle, check)
    for (let pending = turn.earlier ?? check.takeLookup(); pending !== undefined; pending = check.takeLookup()) {
      if (request.isImmediate) throw lookupPendingError(entry.topic)
      const partition = broker.partitions.find(entry.topic, entry.partition, entry.topicId)
      const release = admit(context, broker, partition, entry.batch.length, true)
      await pending
      release()
      broker.checkServing()
      appendOne(context, broker, entry, { ...request, hasWaited: true }, deadlineMs, settle, check)
    }
  } catch (error) {
    request.firstBatches?.refused(entry)
    settle(failedResult(entry, TidemarkError.from(error)))
  } finally {
    turn.leave()
  }
}

/** Does not call `settle` if `check` needs a lookup. */
function appendOne(
  context: RequestContext,
  broker: ProduceDeps,
  entry: ProducePartition,
  request: ProduceRequest,
  deadlineMs: number,
  settle: (result: ProduceResult) => void,
  check?: BatchCheck,
): void {
  const { acks, hasWaited = false, isFromNode = false, allowsAnyTimeUnit = false, firstBatches } = request
  const bytes = entry.batch.length
  let partition: Partition
  let release: (() => void) | undefined
  try {
    context.access.check('write', 'topic', entry.topic)
    // Internal topics reject produce requests, except for the audit records that nodes forward to the leader of the audit topic.
    if (isReservedTopic(broker.view.image, entry.topic) && !(context.isForwarded && entry.topic === AUDIT_TOPIC))
      throw internalTopicError(entry.topic)
    // Clients may not use the producer ids reserved for nodes. A forwarded batch may, because it is always built by a node, never by a
    // client.
    if (hasNodeProducerId(entry.batch) && !isFromNode && !context.isForwarded) throw reservedProducerId()
    if (broker.isOvertaken()) throw overtakenError()
    partition = broker.partitions.find(entry.topic, entry.partition, entry.topicId)
    partition.checkLeadership(entry.leaderEpoch)
    if (acks === 'all') partition.checkEnoughReplicas()
    checkExpectedOffset(partition, entry)
    if (!allowsAnyTimeUnit && partition.config.timestampType === 'create') checkTimestampUnit(entry.batch)
    if (isTransactionalBatch(entry.batch)) checkTransactionalBatch(partition, entry, request, broker.view.image)
    checkBacklog(context, broker, partition, entry.batch)
    checkQueueDeletion(broker, partition)
    firstBatches?.check(entry, partition, broker.view.image)
    release = admit(context, broker, partition, bytes, hasWaited)
    const appended = partition.append(entry.batch, check, writesOutcomes(context))
    if (isCompacted(partition.config))
      broker.partitions.keyPlacement.sample(
        broker.view.image.topics.get(entry.topic),
        partition,
        entry.batch,
        request.needsRegistration === true,
      )
    broker.counters.producedBytes += bytes
    broker.quotas.count('producer_byte_rate', context, bytes)
    broker.counters.producedBatchCount++
    broker.counters.producedRecordCount += appended.lastOffset + 1 - appended.baseOffset
    const releaseBudgets = release
    const acknowledge = (error: TidemarkError | undefined): void => {
      releaseBudgets()
      if (acks === 'none') return
      settle({
        topic: entry.topic,
        partition: entry.partition,
        error,
        baseOffset: appended.baseOffset,
        logStartOffset: partition.records.logStartOffset,
        logAppendTimeMs: appended.appendTimeMs,
        partitionCount: partitionCountOf(broker, entry.topic),
      })
    }
    if (acks === 'none') settle(ignoredResult(entry, partitionCountOf(broker, entry.topic)))
    partition.when(acks === 'all' ? 'committed' : 'durable', appended.lastOffset + 1, deadlineMs, acknowledge)
  } catch (error) {
    release?.()
    if (check?.needsLookup) return
    firstBatches?.refused(entry)
    settle({ ...failedResult(entry, TidemarkError.from(error)), invalidRecords: check?.invalid })
  }
}

function checkBacklog(context: RequestContext, broker: ProduceDeps, partition: Partition, batch: Buffer): void {
  const refusal = backlogRefusal(broker, partition, batch, context.access, writesOutcomes(context))
  if (refusal === undefined) return
  broker.counters.backlogRefusedCount++
  throw refusal
}

/**
 * Reserves the bytes in the node, connection and partition budgets, and returns a function that releases them. Throws `BUSY` without
 * reserving anything if one of them is full.
 */
function admit(
  { budget: connection }: RequestContext,
  broker: ProduceDeps,
  partition: Partition,
  bytes: number,
  hasWaited: boolean,
): () => void {
  const budgets = [broker.produceBudget, connection, partition.budget]
  for (const budget of budgets) {
    if (!budget.fits(bytes) || !(hasWaited || budget.isOpen)) throw budget.refuse(bytes)
  }
  // A timed-out batch has released its budget but may still be queued for writing. This check keeps that queue bounded when a disk hangs.
  if (partition.log.unwrittenBytes > partition.budget.maxBytes) throw partition.budget.refuse(bytes)
  for (const budget of budgets) {
    if (hasWaited) budget.take(bytes)
    else budget.takeAhead(bytes)
  }
  let held = true
  return () => {
    if (!held) return
    held = false
    for (const budget of budgets) budget.release(bytes)
  }
}

/**
 * Throws `UNEXPECTED_OFFSET` if a conditional append's expected offset is not the log end offset. The append must follow synchronously, so
 * that the log end offset cannot change in between.
 */
function checkExpectedOffset({ log, name }: Partition, { expectedOffset }: ProducePartition): void {
  if (expectedOffset !== undefined && expectedOffset !== log.logEndOffset)
    throw new TidemarkError('UNEXPECTED_OFFSET', `${name} ends at offset ${log.logEndOffset}, expected ${expectedOffset}`, {
      outcome: 'failed',
    })
}

export function internalTopicError(topic: string): TidemarkError {
  return new TidemarkError('INVALID_REQUEST', `topic ${topic} is internal: only tidemark writes to it`, { outcome: 'failed' })
}

function reservedProducerId(): TidemarkError {
  const message = 'producer ids of 2^52 and above are reserved for nodes; request an id with InitProducer'
  return new TidemarkError('INVALID_RECORD', message, { outcome: 'failed' })
}

function isRepeated(seen: Set<string>, entry: ProducePartition): boolean {
  const key = `${entry.partition} ${entry.topic}`
  if (seen.has(key)) return true
  seen.add(key)
  return false
}

function failedResult(entry: ProducePartition, error: TidemarkError): ProduceResult {
  const { topic, partition } = entry
  return { topic, partition, error, baseOffset: 0, logStartOffset: 0, logAppendTimeMs: 0, partitionCount: 0, notWritten: true }
}

/** The placeholder result for `acks=none`. It carries no information about the records. */
function ignoredResult({ topic, partition }: ProducePartition, partitionCount: number): ProduceResult {
  return { topic, partition, error: undefined, baseOffset: 0, logStartOffset: 0, logAppendTimeMs: 0, partitionCount }
}

function partitionCountOf(broker: ProduceDeps, topic: string): number {
  return broker.view.image.topics.get(topic)?.partitions.length ?? 0
}
