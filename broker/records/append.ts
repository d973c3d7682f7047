/** Appends a batch to a partition, whichever node leads it. */
import type { BatchBuilder, ProducerStamp } from '../../protocol/batch-builder.ts'
import { NODE_PRODUCER_ID_MIN } from '../../protocol/batch-header.ts'
import { TidemarkError, withOutcome } from '../../protocol/errors.ts'
import type { Broker } from '../broker.ts'
import { nodeContext } from './node-context.ts'
import { produce, type ProduceRequest, type ProduceResult } from './operations/produce.ts'
import type { RequestContext } from '../access/request-context.ts'
import type { RetriedCall, Target } from './router.ts'

/** How long the replicas may take to acknowledge a client's batch, and one of the node's own. */
const CLIENT_TIMEOUT_MS = 30_000
const NODE_TIMEOUT_MS = 10_000

/** Lets the leader report its own timeout before this node gives up on it. */
const RESPONSE_MS = 2000

export interface PartitionBatch extends Target {
  readonly batch: Buffer
  /** The offset at which the partition has to end. Undefined: any. */
  readonly expectedOffset?: number | undefined
}

/**
 * Resolves with the offset of the first record when the batch is committed. It is written at most once, also if it is retried through a
 * failover. The `outcome` of an error says whether it may be written.
 */
export function append(
  context: RequestContext,
  broker: Broker,
  target: Omit<PartitionBatch, 'batch'>,
  builder: BatchBuilder,
  retryMs: number,
): Promise<number> {
  const write = (stamp: ProducerStamp | undefined): Promise<number> => {
    const options = { kind: stamp === undefined ? 'write' : 'idempotent', timeoutMs: CLIENT_TIMEOUT_MS, retryMs, hasWaited: false } as const
    return route(context, broker, { ...target, batch: builder.buildSync('none', stamp) }, options)
  }
  // A retry of a conditional write that was applied would find another end of the partition.
  if (target.expectedOffset !== undefined) return write(undefined)
  return broker.producers.use(`${target.topicId} ${target.partition}`, builder.recordCount, write)
}

/** Appends a batch of the node's own making, such as delayed records, in one attempt. `writer` names it in budgets. */
export async function writeAsNode(broker: Broker, writer: string, batch: PartitionBatch): Promise<void> {
  await route(nodeContext(broker, writer), broker, batch, { kind: 'write', timeoutMs: NODE_TIMEOUT_MS, retryMs: 0, hasWaited: true })
}

/**
 * Calls `write` with a producer stamp that marks a batch of `recordCount` records as built by a node (see `NODE_PRODUCER_ID_MIN`). The stamp
 * is used again only if `write` rejects with the outcome `failed`.
 */
export function withNodeStamp<Result>(
  broker: Broker,
  { topicId, partition }: { readonly topicId: string; readonly partition: number },
  recordCount: number,
  write: (stamp: ProducerStamp) => Promise<Result>,
): Promise<Result> {
  return broker.producers.use(`node ${topicId} ${partition}`, recordCount, (stamp) => {
    if (stamp === undefined) throw new TidemarkError('UNAVAILABLE', 'the controller has not allocated a producer id', { outcome: 'failed' })
    return write({ ...stamp, id: NODE_PRODUCER_ID_MIN + stamp.id })
  })
}

interface RouteOptions extends Pick<RetriedCall<number>, 'kind' | 'timeoutMs'> {
  readonly retryMs: number
  readonly hasWaited: boolean
}

function route(context: RequestContext, broker: Broker, entry: PartitionBatch, options: RouteOptions): Promise<number> {
  const { kind, timeoutMs, retryMs, hasWaited } = options
  const requestWith = (batch: Buffer): ProduceRequest => ({
    acks: 'all',
    timeoutMs,
    hasWaited,
    isFromNode: true,
    partitions: [{ ...entry, batch, topicId: entry.topicId, leaderEpoch: undefined }],
  })
  return broker.router.toLeader(context, entry, {
    kind,
    permissions: [['write', 'topic', entry.topic]],
    timeoutMs: timeoutMs + RESPONSE_MS,
    retryMs,
    // The log changes and keeps the buffer that it appends, so a batch that may be sent again is copied.
    local: () => produceLocally(context, broker, requestWith(kind === 'idempotent' ? Buffer.from(entry.batch) : entry.batch)),
    remote: (node) => node.produce(requestWith(entry.batch)),
  })
}

/** For a request with one partition that this node leads. Appends before it returns, and resolves with the offset of the first record. */
export async function produceLocally(context: RequestContext, broker: Broker, request: ProduceRequest): Promise<number> {
  const [result] = await new Promise<ProduceResult[]>((resolve) => produce(context, broker, request, resolve))
  const { error, notWritten, baseOffset } = result as ProduceResult
  if (error === undefined) return baseOffset
  throw withOutcome(error, notWritten ? 'failed' : 'indeterminate')
}
