/** Appends a batch to a partition, on this node or by forwarding it to the leader. */
import type { BatchBuilder, ProducerStamp } from '../../protocol/records/batch-builder.ts'
import { NODE_PRODUCER_ID_MIN } from '../../protocol/records/batch-header.ts'
import { TidemarkError, withOutcome } from '../../protocol/errors.ts'
import type { RequestContext } from '../access/request-context.ts'
import type { PartitionServices } from '../partitions/services.ts'
import { forOutcomes, nodeContext } from './node-context.ts'
import type { ProduceDeps } from './operations/produce.ts'
import { type ProduceRequest, type ProduceResult, produce } from './operations/produce.ts'
import type { ProducerPool } from './producer-pool.ts'
import type { RetriedCall, Router, Target } from './router.ts'

export type AppendDeps = Pick<PartitionServices, 'connectionBudget'> &
  ProduceDeps & { readonly producers: ProducerPool; readonly router: Router }

/** Replication timeouts for a client's batch and for the node's own batches. */
const CLIENT_TIMEOUT_MS = 30_000
const NODE_TIMEOUT_MS = 10_000

/** Added to the forwarding timeout, so that the leader can report its own timeout first. */
const RESPONSE_GRACE_MS = 2000

const NODE_WRITE: RouteOptions = { kind: 'write', timeoutMs: NODE_TIMEOUT_MS, retryMs: 0, hasWaited: true }

export interface PartitionBatch extends Target {
  readonly batch: Buffer
  /** For a conditional append, the required log end offset. */
  readonly expectedOffset?: number | undefined
}

/**
 * Appends a batch for a client, and resolves to its base offset once it is committed. The batch is written at most once, even if it is
 * retried across a failover. On failure, the error's `outcome` indicates whether the batch may have been written.
 */
export function append(
  context: RequestContext,
  broker: AppendDeps,
  target: Omit<PartitionBatch, 'batch'>,
  builder: BatchBuilder,
  retryMs: number,
): Promise<number> {
  const write = (stamp: ProducerStamp | undefined): Promise<number> => {
    const options = { kind: stamp === undefined ? 'write' : 'idempotent', timeoutMs: CLIENT_TIMEOUT_MS, retryMs, hasWaited: false } as const
    return route(context, broker, { ...target, batch: builder.buildSync('none', stamp) }, options)
  }
  // A conditional append gets no producer id. It needs no deduplication, because a retry of a successful append would fail the offset
  // check.
  if (target.expectedOffset !== undefined) return write(undefined)
  return broker.producers.use(`${target.topicId} ${target.partition}`, builder.recordCount, write)
}

/** Like `append`, for a batch that already has a producer id and a sequence number. */
export function appendIdempotent(context: RequestContext, broker: AppendDeps, batch: PartitionBatch, retryMs: number): Promise<number> {
  return route(context, broker, batch, { kind: 'idempotent', timeoutMs: CLIENT_TIMEOUT_MS, retryMs, hasWaited: false })
}

/**
 * Appends a batch that the node generated, such as delayed records that are due, without retries, and resolves to its base offset.
 * `writer` names the memory budget that the batch is charged to.
 */
export function writeAsNode(broker: AppendDeps, writer: string, batch: PartitionBatch): Promise<number> {
  return route(nodeContext(broker, writer), broker, batch, NODE_WRITE)
}

/** Like `writeAsNode`, for dead letters and results. */
export function writeOutcomes(broker: AppendDeps, writer: string, batch: PartitionBatch): Promise<number> {
  return route(forOutcomes(nodeContext(broker, writer)), broker, batch, NODE_WRITE)
}

/**
 * Calls `write` with a producer id, epoch and sequence number for a batch of `recordCount` records. The id is from the range reserved for
 * batches that a node builds (see `NODE_PRODUCER_ID_MIN`). The same id and sequence number are used again only if `write` rejects with the
 * outcome `failed`.
 */
export function withNodeStamp<Result>(
  broker: AppendDeps,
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

function route(context: RequestContext, broker: AppendDeps, entry: PartitionBatch, options: RouteOptions): Promise<number> {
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
    timeoutMs: timeoutMs + RESPONSE_GRACE_MS,
    retryMs,
    // The log modifies and retains the buffer that it appends, so copy a batch that may be resent.
    local: () => produceLocally(context, broker, requestWith(kind === 'idempotent' ? Buffer.from(entry.batch) : entry.batch)),
    remote: (node) => node.produce(requestWith(entry.batch)),
  })
}

/** Produces a single-partition request on this node, which must be the leader. Resolves to the base offset. */
export async function produceLocally(context: RequestContext, broker: AppendDeps, request: ProduceRequest): Promise<number> {
  const [result] = await new Promise<ProduceResult[]>((resolve) => produce(context, broker, request, resolve))
  const { error, notWritten, baseOffset } = result as ProduceResult
  if (error === undefined) return baseOffset
  throw withOutcome(error, notWritten ? 'failed' : 'indeterminate')
}
