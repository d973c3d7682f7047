/**
 * Writing: checks what the node allows, appends each batch to its partition, and answers when all of them are acknowledged.
 *
 * Every batch is appended before `produce` returns, in the order of the request. So the requests of one stream reach a partition in the
 * order in which they were sent.
 */
import { checkTimestampUnit } from '../../../log/append-checks.ts'
import { hasNodeProducerId } from '../../../protocol/batch-header.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { AUDIT_TOPIC, isInternalTopic } from '../../../protocol/internal-topics.ts'
import { CLUSTER_NAME } from '../../access/access.ts'
import type { Broker } from '../../broker.ts'
import type { Partition } from '../../partitions/partition.ts'
import type { FirstBatches } from '../first-batches.ts'
import type { RequestContext } from '../../access/request-context.ts'

export type Acks = 'all' | 'leader' | 'none'

/** How long an acknowledgement may take if the request does not say. */
export const PRODUCE_TIMEOUT_DEFAULT_MS = 30_000
export const PRODUCE_TIMEOUT_MAX_MS = 600_000

export interface ProducePartition {
  readonly topic: string
  /** Undefined: the topic of that name, whichever it is. */
  readonly topicId: string | undefined
  readonly partition: number
  /** Undefined: not checked. */
  readonly leaderEpoch: number | undefined
  readonly batch: Buffer
  /** Where the partition has to end for the batch to be written. Undefined: anywhere. */
  readonly expectedOffset?: number | undefined
}

export interface ProduceRequest {
  readonly acks: Acks
  /** 0: `PRODUCE_TIMEOUT_DEFAULT_MS`. */
  readonly timeoutMs: number
  readonly partitions: readonly ProducePartition[]
  /** The request has waited for room. One that has not gets none that others wait for. */
  readonly hasWaited?: boolean
  /** This node has built the batches, so they may have a producer id that is reserved for nodes. No transport sets it. */
  readonly isFromNode?: boolean
  /** Timestamps that look like seconds or microseconds are stored as they are, as in Kafka. */
  readonly allowsAnyTimeUnit?: boolean
  /** Per-connection state for producers that pipeline batches before their first acknowledgement. */
  readonly firstBatches?: FirstBatches
}

export interface ProduceResult {
  readonly topic: string
  readonly partition: number
  readonly error: TidemarkError | undefined
  readonly baseOffset: number
  readonly logStartOffset: number
  readonly logAppendTimeMs: number
  /** How many partitions the topic has, as far as this node knows. 0: nothing was appended. */
  readonly partitionCount: number
  /** True when this request has written nothing of the batch. */
  readonly notWritten?: boolean
}

/** Returns an id that no other producer has had. By this id the node recognises batches that are sent twice. */
export async function initProducer(context: RequestContext, broker: Broker): Promise<{ producerId: number; producerEpoch: number }> {
  broker.checkServing()
  if (!context.access.allowsSome('write', 'topic')) context.access.check('idempotent-write', 'cluster', CLUSTER_NAME)
  return { producerId: await broker.producerIds.take(), producerEpoch: 0 }
}

/**
 * Calls `done` once, perhaps before it returns, with a result per partition in the order of the request. Throws while the node does not
 * serve.
 */
export function produce(context: RequestContext, broker: Broker, request: ProduceRequest, done: (results: ProduceResult[]) => void): void {
  broker.checkServing()
  const startedMs = broker.runtime.clock.monotonic()
  const deadlineMs = startedMs + Math.min(request.timeoutMs || PRODUCE_TIMEOUT_DEFAULT_MS, PRODUCE_TIMEOUT_MAX_MS)
  const { partitions } = request
  const results = new Array<ProduceResult>(partitions.length)
  const seen = partitions.length > 1 ? new Set<string>() : undefined
  // A Kafka client is told how long to wait, and its connection is not read meanwhile.
  const overQuota = request.hasWaited ? undefined : broker.quotas.refusal(context)
  let openCount = partitions.length
  const settle = (index: number, result: ProduceResult): void => {
    results[index] = result
    if (result.error !== undefined) broker.counters.produceFailedCount++
    if (--openCount > 0) return
    broker.counters.produceLatency.observe(broker.runtime.clock.monotonic() - startedMs)
    done(results)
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
          new TidemarkError('INVALID_REQUEST', `${entry.topic}-${entry.partition} is named twice in one request`, { outcome: 'failed' }),
        ),
      )
    } else if (overQuota !== undefined) {
      settle(index, failedResult(entry, overQuota))
    } else {
      appendOne(context, broker, entry, request, deadlineMs, (result) => settle(index, result))
    }
  }
}

function appendOne(
  context: RequestContext,
  broker: Broker,
  entry: ProducePartition,
  { acks, hasWaited = false, isFromNode = false, allowsAnyTimeUnit = false, firstBatches }: ProduceRequest,
  deadlineMs: number,
  settle: (result: ProduceResult) => void,
): void {
  const bytes = entry.batch.length
  let partition: Partition
  let release: (() => void) | undefined
  try {
    context.access.check('write', 'topic', entry.topic)
    // Nodes write the audit to wherever its leader is.
    if (isInternalTopic(entry.topic) && !(context.isForwarded && entry.topic === AUDIT_TOPIC)) throw writtenByUs(entry.topic)
    // Nodes forward only batches that they have built, never those of a client.
    if (hasNodeProducerId(entry.batch) && !isFromNode && !context.isForwarded) throw reservedProducerId()
    partition = broker.partitions.find(entry.topic, entry.partition, entry.topicId)
    partition.checkLeadership(entry.leaderEpoch)
    if (acks === 'all') partition.checkEnoughReplicas()
    checkEnd(partition, entry)
    if (!allowsAnyTimeUnit && partition.config.timestampType === 'create') checkTimestampUnit(entry.batch)
    firstBatches?.check(entry, partition, broker.view.image)
    release = admit(context, broker, partition, bytes, hasWaited)
    const appended = partition.append(entry.batch)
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
        logStartOffset: partition.log.logStartOffset,
        logAppendTimeMs: appended.appendTimeMs,
        partitionCount: partitionCountOf(broker, entry.topic),
      })
    }
    if (acks === 'none') settle(ignoredResult(entry, partitionCountOf(broker, entry.topic)))
    partition.when(acks === 'all' ? 'committed' : 'durable', appended.lastOffset + 1, deadlineMs, acknowledge)
  } catch (error) {
    release?.()
    firstBatches?.refused(entry)
    settle(failedResult(entry, TidemarkError.from(error)))
  }
}

/**
 * Takes the bytes from the budgets of the node, the connection and the partition. Returns a function that gives them back. Throws `BUSY`,
 * and then takes none.
 */
function admit(
  { budget: connection }: RequestContext,
  broker: Broker,
  partition: Partition,
  bytes: number,
  hasWaited: boolean,
): () => void {
  const budgets = [broker.produceBudget, connection, partition.budget]
  for (const budget of budgets) {
    if (!budget.fits(bytes) || !(hasWaited || budget.isOpen)) throw budget.refuse(bytes)
  }
  // A batch that timed out is not in the budgets any more, but may still wait to be written. The queue of a disk that hangs must not grow.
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

/** Nothing comes between this check and the append. */
function checkEnd({ log, name }: Partition, { expectedOffset }: ProducePartition): void {
  if (expectedOffset !== undefined && expectedOffset !== log.logEndOffset)
    throw new TidemarkError('UNEXPECTED_OFFSET', `${name} ends at offset ${log.logEndOffset}, and not at ${expectedOffset}`, {
      outcome: 'failed',
    })
}

export function writtenByUs(topic: string): TidemarkError {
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

/** The result for a sender that wants no acknowledgement. It tells nothing about the records. */
function ignoredResult({ topic, partition }: ProducePartition, partitionCount: number): ProduceResult {
  return { topic, partition, error: undefined, baseOffset: 0, logStartOffset: 0, logAppendTimeMs: 0, partitionCount }
}

function partitionCountOf(broker: Broker, topic: string): number {
  return broker.view.image.topics.get(topic)?.partitions.length ?? 0
}
