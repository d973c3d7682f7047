/** Appends a batch to a partition, whichever node leads it. */
import { withOutcome } from '../../protocol/errors.ts'
import type { TopicPartition } from '../../protocol/ids.ts'
import type { Broker } from '../broker.ts'
import { nodeContext } from '../operations/node-context.ts'
import { produce, type ProduceRequest, type ProduceResult } from '../operations/produce.ts'
import type { RequestContext } from '../operations/request-context.ts'

/** How long the replicas may take to acknowledge a client's batch, and one of the node's own. */
const CLIENT_TIMEOUT_MS = 30_000
const NODE_TIMEOUT_MS = 10_000

/** Lets the leader report its own timeout before this node gives up on it. */
const RESPONSE_MS = 2000

export interface PartitionBatch extends TopicPartition {
  readonly batch: Buffer
  /** Undefined: the topic of that name, whichever it is. */
  readonly topicId?: string | undefined
  /** The offset at which the partition has to end. Undefined: any. */
  readonly expectedOffset?: number | undefined
}

/** Resolves with the offset of the first record when the batch is committed. The `outcome` of an error says whether it may be written. */
export function append(context: RequestContext, broker: Broker, batch: PartitionBatch, retryMs: number): Promise<number> {
  return route(context, broker, batch, { timeoutMs: CLIENT_TIMEOUT_MS, hasWaited: false }, retryMs)
}

/** Appends a batch of the node's own making, such as delayed records, in one attempt. `writer` names it in budgets. */
export async function writeAsNode(broker: Broker, writer: string, batch: PartitionBatch): Promise<void> {
  await route(nodeContext(broker, writer), broker, batch, { timeoutMs: NODE_TIMEOUT_MS, hasWaited: true }, 0)
}

function route(
  context: RequestContext,
  broker: Broker,
  batch: PartitionBatch,
  options: { readonly timeoutMs: number; readonly hasWaited: boolean },
  retryMs: number,
): Promise<number> {
  const request: ProduceRequest = { acks: 'all', ...options, partitions: [{ ...batch, topicId: batch.topicId, leaderEpoch: undefined }] }
  return broker.router.toLeader(context, batch, {
    kind: 'write',
    permissions: [['write', 'topic', batch.topic]],
    timeoutMs: options.timeoutMs + RESPONSE_MS,
    retryMs,
    local: async () => {
      const [result] = await new Promise<ProduceResult[]>((resolve) => produce(context, broker, request, resolve))
      const { error, notWritten, baseOffset } = result as ProduceResult
      if (error === undefined) return baseOffset
      throw withOutcome(error, notWritten ? 'failed' : 'indeterminate')
    },
    remote: (node) => node.produce(request),
  })
}
