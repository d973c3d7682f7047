/**
 * Runs a call on the leader of a partition, whether that is this node or another. A coordinator is the leader of a partition of an internal
 * topic. The result does not depend on which node the client connected to:
 *
 * - A forwarded call carries the caller's principal and client id. The leader authorizes it and charges the caller's quota, and does so
 *   again when a parked call wakes up.
 * - This node authorizes every attempt too, and a read once more before it returns data. Whichever node learns of a revocation first
 *   enforces it.
 * - Retriable errors are retried with backoff, at whichever node leads by then. `BACKLOG_FULL` is not, because the caller must slow down.
 * - The error of a call that changes something always has an `outcome`. It is `failed` only if no attempt can have taken effect.
 * - A call is forwarded at most once.
 * - A forwarded attempt ends when its node is fenced or loses the leadership, because a hung node keeps its connections open.
 * - An error has no leader hint. The hint is about the partition of the routed call, which may not be the one that the client requested.
 */
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import { TidemarkError, withOutcome, withoutHint } from '../../protocol/errors.ts'
import type { TopicPartition } from '../../protocol/naming/ids.ts'
import { isInternalTopic } from '../../protocol/naming/internal-topics.ts'
import { type RetryRuntime, withRetries } from '../../protocol/retry.ts'
import { type LinkedAbort, linkAbort } from '../../runtime/abort.ts'
import type { Timer } from '../../runtime/runtime.ts'
import { type Access, authorize, NODE_ACCESS, type Permission } from '../access/access.ts'
import { encodeCaller } from '../access/forwarded-caller.ts'
import type { MetadataCatchUp } from '../membership/metadata-catch-up.ts'
import { currentTopic } from './current-topic.ts'
import type { CallKind, MethodName, RequestOf, ResponseOf, Sent } from './method.ts'
import type { Hop, RemoteNode } from './remote-node.ts'

/** Time for an election and for the new leader to load its state, once the old leader's session has expired. */
const ELECTION_MS = 4000

const RETRY_AFTER_MS = 50

/** The default timeout of a forwarded attempt. A coordinator responds once its change is committed or has failed. */
const CALL_TIMEOUT_MS = 15_000

/** How long a former leader has to complete a forwarded call. The outcome of the call is then known. */
const HANDOVER_MS = 200

/** How long another node may take to respond to a long poll, beyond the wait that was requested. */
export const LONG_POLL_GRACE_MS = 5000

/** The identity on whose behalf a call is made. Every `RequestContext` is a `Caller`. */
export interface Caller {
  readonly access: Access
  readonly clientId?: string | undefined
  /** Stops retries and cancels a read. An in-flight write runs to completion, so that its outcome is known. */
  readonly signal?: AbortSignal | undefined
  readonly isForwarded?: boolean
}

/** The caller for the node's own work, such as copying dead letters. It is exempt from ACLs and quotas. */
export const THIS_NODE: Caller = { access: NODE_ACCESS }

export interface Target extends TopicPartition {
  /** The expected id of the topic. If undefined, the topic is identified by name only. */
  readonly topicId?: string | undefined
}

export interface RoutedCall<Result> {
  readonly kind: CallKind
  readonly permissions?: readonly Permission[]
  /** Timeout of one forwarded attempt. */
  readonly timeoutMs: number
  /** The partitions that the node must lead. `toLeader` sets this itself. */
  readonly partitions?: readonly TopicPartition[]
  local(): Result | Promise<Result>
  remote(node: RemoteNode): Promise<Result>
}

export interface RetriedCall<Result> extends RoutedCall<Result> {
  /** How long to keep retrying. The default is a single attempt, for callers that do their own retries. */
  readonly retryMs?: number
  /** Called when an attempt has failed but may have taken effect. */
  onIndeterminate?(): void
}

export interface CallOptions<Name extends MethodName> extends Partial<Omit<RetriedCall<unknown>, 'local' | 'remote'>> {
  /** Replaces the method's operation on this node. An operation that routes its own method needs this, or it would call itself. */
  local?(): Sent<ResponseOf<Name>> | Promise<Sent<ResponseOf<Name>>>
}

interface ForwardedCall {
  readonly nodeId: number
  readonly partitions: readonly TopicPartition[]
  readonly abort: LinkedAbort
  /** Set once one of the partitions has another leader. */
  handover?: Timer
}

export interface RouterParts {
  readonly nodeId: number
  readonly sessionTimeoutMs: number
  readonly runtime: RetryRuntime
  readonly view: MetadataView
  readonly catchUp: Pick<MetadataCatchUp, 'ensurePartitions'>
  readonly connect: (hop: Hop) => RemoteNode
  readonly methods: Readonly<Record<MethodName, { readonly kind?: CallKind }>>
  /** Runs a method on this node as if another node had forwarded it. */
  readonly runLocally: (name: MethodName, caller: Caller, request: unknown) => Promise<unknown>
}

export class Router {
  /** The expected time to replace a crashed leader. A call that is retried for this long survives a failover. */
  readonly failoverMs: number
  readonly #parts: RouterParts
  readonly #inFlight = new Set<ForwardedCall>()
  #isStopping = false

  constructor(parts: RouterParts) {
    this.#parts = parts
    this.failoverMs = failoverMsOf(parts)
    parts.view.subscribe(() => {
      for (const call of this.#inFlight) this.#abortIfReplaced(call)
    })
  }

  /** Calls a method on the leader of a partition. */
  callLeader<Name extends MethodName>(
    caller: Caller,
    target: Target,
    name: Name,
    request: Sent<RequestOf<Name>>,
    options: CallOptions<Name> = {},
  ): Promise<Sent<ResponseOf<Name>>> {
    return this.toLeader(caller, target, this.#callOf(caller, name, request, options))
  }

  /** Calls a method once on the given node. */
  callNode<Name extends MethodName>(
    caller: Caller,
    nodeId: number,
    name: Name,
    request: Sent<RequestOf<Name>>,
    options: CallOptions<Name> = {},
  ): Promise<Sent<ResponseOf<Name>>> {
    return this.toNode(caller, nodeId, this.#callOf(caller, name, request, options))
  }

  /** Like `callLeader`, for the calls on the path of every record or job, which are converted to messages only if they are forwarded. */
  async toLeader<Result>(caller: Caller, target: Target, call: RetriedCall<Result>): Promise<Result> {
    let mayHaveApplied = false
    const attempt = async (): Promise<Result> => {
      if (this.#leaderOf(target) === undefined) await this.#parts.catchUp.ensurePartitions(target.topic, [target])
      const leader = this.#requireLeader(target)
      try {
        return await this.toNode(caller, leader, { ...call, partitions: [target] })
      } catch (caught) {
        const error = this.explain(target, TidemarkError.from(caught))
        if (error.outcome === 'indeterminate') {
          mayHaveApplied = true
          call.onIndeterminate?.()
        }
        throw error
      }
    }
    try {
      return await this.retry(caller, call.retryMs ?? 0, attempt, () => call.kind !== 'write' || !mayHaveApplied)
    } catch (caught) {
      throw call.kind === 'read' ? caught : withOutcome(TidemarkError.from(caught), mayHaveApplied ? 'indeterminate' : 'failed')
    }
  }

  /** Groups partitions by the id of their leader, for `toNode`. Partitions without a leader are under -1. */
  byLeader<Entry extends TopicPartition>(entries: Iterable<Entry>): Map<number, Entry[]> {
    return Map.groupBy(entries, (entry) => this.#leaderOf(entry) ?? -1)
  }

  /** The nodes that lead the partitions of a topic; -1 if a partition has no leader. */
  leadersOf(topic: string): number[] {
    return [...new Set(this.#parts.view.image.topics.get(topic)?.partitions.map(({ leader }) => leader))]
  }

  /**
   * Runs `call` once on the given node, without retries. Calls for several partitions use this directly, because their partitions must be
   * regrouped by leader before a retry.
   */
  async toNode<Result>(caller: Caller, nodeId: number, call: RoutedCall<Result>): Promise<Result> {
    const { kind, permissions = [] } = call
    const isLocal = nodeId === this.#parts.nodeId
    try {
      authorize(caller.access, permissions)
      if (nodeId < 0) throw new TidemarkError('LEADER_NOT_AVAILABLE', 'a partition has no leader', { retryAfterMs: RETRY_AFTER_MS })
      if (!isLocal && caller.isForwarded === true)
        throw new TidemarkError('NOT_LEADER', `the request was forwarded to node ${this.#parts.nodeId}, but node ${nodeId} is the leader`)
    } catch (refusal) {
      throw withOutcome(TidemarkError.from(refusal), 'failed')
    }
    try {
      const result = await (isLocal ? call.local() : this.#forward(caller, nodeId, call))
      if (kind === 'read') authorize(caller.access, permissions)
      return result
    } catch (caught) {
      const error = withoutHint(TidemarkError.from(caught))
      throw kind === 'read' || error.outcome !== undefined ? error : withOutcome(error, isRefusal(error) ? 'failed' : 'indeterminate')
    }
  }

  /**
   * Repeats `attempt` after retriable errors for up to `retryMs`. A forwarded call gets only one attempt here, because the node that
   * forwarded it does the retries.
   */
  retry<Result>(caller: Caller, retryMs: number, attempt: () => Promise<Result>, mayRepeat = (): boolean => true): Promise<Result> {
    const { runtime } = this.#parts
    if (retryMs <= 0 || caller.isForwarded === true) return attempt()
    const deadlineMs = runtime.clock.monotonic() + retryMs
    return withRetries(runtime, deadlineMs, caller.signal, attempt, {
      shouldRetry: ({ code }) => code !== 'BACKLOG_FULL' && !this.#isStopping && mayRepeat(),
    })
  }

  /**
   * Converts an unknown-topic or unknown-partition error to a retriable one if the partition exists in the local metadata, because the
   * leader may not have applied its creation yet.
   */
  explain(target: TopicPartition, error: TidemarkError): TidemarkError {
    const isUnknown = error.code === 'UNKNOWN_TOPIC' || error.code === 'UNKNOWN_PARTITION'
    return isUnknown && !isInternalTopic(target.topic) && this.#leaderOf(target) !== undefined ? noLeader(target) : error
  }

  /** Called at shutdown to prevent further retries. */
  stopRetrying(): void {
    this.#isStopping = true
  }

  #callOf<Name extends MethodName>(
    caller: Caller,
    name: Name,
    request: Sent<RequestOf<Name>>,
    options: CallOptions<Name>,
  ): RetriedCall<Sent<ResponseOf<Name>>> {
    const { methods, runLocally } = this.#parts
    const kind = options.kind ?? methods[name].kind ?? 'write'
    const local = (): Promise<unknown> =>
      runLocally(name, { access: caller.access, clientId: caller.clientId, signal: kind === 'read' ? caller.signal : undefined }, request)
    const remote = (node: RemoteNode): Promise<unknown> => node.call(name, request)
    return { timeoutMs: CALL_TIMEOUT_MS, local, remote, ...options, kind } as RetriedCall<Sent<ResponseOf<Name>>>
  }

  /** The node id of the partition's leader, -1 if it has none, or undefined if the partition does not exist. */
  #leaderOf({ topic, partition }: TopicPartition): number | undefined {
    return this.#parts.view.image.topics.get(topic)?.partitions[partition]?.leader
  }

  #requireLeader(target: Target): number {
    const { topic, topicId, partition } = target
    if (topicId !== undefined) currentTopic(this.#parts.view.image, { name: topic, topicId })
    const leader = this.#leaderOf(target)
    if (leader !== undefined && leader >= 0) return leader
    if (leader !== undefined || isInternalTopic(topic)) throw noLeader(target)
    throw this.#parts.view.image.topics.has(topic)
      ? new TidemarkError('UNKNOWN_PARTITION', `topic ${topic} has no partition ${partition}`)
      : new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`)
  }

  #abortIfReplaced(call: ForwardedCall): void {
    const { view, runtime } = this.#parts
    const { nodeId, partitions, abort } = call
    const end = (): void => abort.abort(new TidemarkError('UNAVAILABLE', `node ${nodeId} has stopped responding`))
    if (view.image.nodes.get(nodeId)?.fenced !== false) end()
    else if (partitions.some((partition) => (this.#leaderOf(partition) ?? nodeId) !== nodeId))
      call.handover ??= runtime.timers.after(HANDOVER_MS, end)
  }

  async #forward<Result>({ access, clientId, signal }: Caller, nodeId: number, call: RoutedCall<Result>): Promise<Result> {
    const { connect, view } = this.#parts
    const abort = linkAbort(call.kind === 'read' ? signal : undefined)
    const forwarded: ForwardedCall = { nodeId, partitions: call.partitions ?? [], abort }
    this.#inFlight.add(forwarded)
    try {
      const caller = encodeCaller(access, clientId, view.image.version)
      return await call.remote(connect({ nodeId, caller, timeoutMs: call.timeoutMs, signal: abort.signal }))
    } catch (error) {
      throw TidemarkError.is(abort.signal.reason) ? abort.signal.reason : error
    } finally {
      this.#inFlight.delete(forwarded)
      forwarded.handover?.cancel()
      abort.release()
    }
  }
}

function noLeader({ topic, partition }: TopicPartition): TidemarkError {
  const code = isInternalTopic(topic) ? 'COORDINATOR_NOT_AVAILABLE' : 'LEADER_NOT_AVAILABLE'
  return new TidemarkError(code, `${topic}-${partition} has no leader at the moment`, { retryAfterMs: RETRY_AFTER_MS, outcome: 'failed' })
}

/** Whether the node rejected the request without applying it, as opposed to failing or disconnecting while processing it. */
function isRefusal({ code, retriable }: TidemarkError): boolean {
  return retriable ? code === 'BUSY' : code !== 'INTERNAL' && code !== 'CANCELLED'
}

/** The time that the cluster needs to detect a failed leader and elect another. */
export function failoverMsOf({ sessionTimeoutMs }: { readonly sessionTimeoutMs: number }): number {
  return sessionTimeoutMs + ELECTION_MS
}
