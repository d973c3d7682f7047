/** The admin API for the quorum, nodes, reassignments and leader elections. */
import { TidemarkError } from '../../protocol/errors.ts'
import { type ElectLeaderResult, ElectionType, NodeAction, QuorumAction } from '../../protocol/gen/tidemark/v1/cluster.ts'
import type { ErrorDetail } from '../../protocol/gen/tidemark/v1/errors.ts'
import { parseSize, type Size } from '../../protocol/text/units.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { Attempts, change as sendChange, changeWithVersionCheck, readCurrentVersion } from './changes.ts'
import { wireSelection } from './topic-selection.ts'
import { checkNames, checkSelection, checkWholeNumbers } from '../arguments.ts'
import { checkCall, checkKnown } from '../known-options.ts'

export interface ClusterCall {
  readonly signal?: AbortSignal
}

export interface MoveOptions extends ClusterCall {
  /**
   * The replication throttle: the bytes per second, such as `'10MiB'`, that each node may send and fetch to copy the new replicas.
   * Reassignments with the same rate share that bandwidth. The throttle is removed when they finish.
   *
   * To change the throttle, repeat the call with a new value. `'off'` removes the throttle, and omitting this option leaves it unchanged.
   */
  readonly throttle?: Size | undefined
}

/** A controller of the quorum. */
export interface QuorumMember {
  readonly nodeId: number
  /** Identifies the controller's data directory. Changes when its disk is replaced. */
  readonly directoryId: string
  readonly host: string
  readonly port: number
  /** False for a learner, which does not vote yet. */
  readonly voter: boolean
  /** The last Raft index that the member has on disk. 0 if the responding node is not the quorum leader. */
  readonly matchIndex: number
  /** False if the leader has had no response from the member for an election timeout. */
  readonly alive: boolean
}

/** The state of the quorum according to the responding node. */
export interface QuorumDescription {
  /** The node id of the quorum leader, or -1 if there is none. */
  readonly leaderId: number
  readonly term: number
  /** The Raft index up to which entries are committed. */
  readonly committedIndex: number
  readonly members: readonly QuorumMember[]
}

/** A partition reassignment in progress. */
export interface ReassignmentInfo {
  readonly topic: string
  readonly partition: number
  readonly replicas: readonly number[]
  /** The replicas that are being added. A subset of `replicas`. */
  readonly adding: readonly number[]
  /** The replicas that will be removed when the reassignment completes. A subset of `replicas`. */
  readonly removing: readonly number[]
  readonly isr: readonly number[]
  /**
   * The lowest replication throttle among the replicas that are still being copied, including throttles set by Kafka's tools. Undefined if
   * none is throttled.
   */
  readonly throttleBytesPerSecond?: number | undefined
}

/** The result of a leader election for one partition. On failure, `error` contains the code and message. */
export interface ElectionResult {
  readonly topic: string
  readonly partition: number
  readonly leader: number
  readonly error: string | undefined
}

/** Manages the quorum, nodes, reassignments and leader elections: `tidemark.admin.cluster`. */
export class ClusterAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /** Describes the quorum of controllers. */
  async describeQuorum(options: ClusterCall = {}): Promise<QuorumDescription> {
    checkCall(options, 'cluster.describeQuorum')
    return this.#client.call('describeQuorum', {}, options)
  }

  /** Removes a controller from the quorum. */
  async removeController(nodeId: number, options: ClusterCall = {}): Promise<void> {
    checkCall(options, 'cluster.removeController')
    checkWholeNumbers({ nodeId })
    const request = { action: QuorumAction.REMOVE, nodeId, directoryId: '', host: '', port: 0 }
    const attempts = new Attempts(options)
    const readQuorum = (): Promise<QuorumDescription> => this.describeQuorum(options)
    const error = await changeWithVersionCheck(this.#client, attempts, readQuorum, async ({ committedIndex: asOfIndex }) => {
      return (await this.#client.call('alterQuorum', { ...request, asOfIndex }, attempts)).error
    })
    attempts.throwIf(error)
  }

  /**
   * Elects the preferred leader of each partition. With `unclean`, elects an out-of-sync replica for partitions that have no eligible
   * leader, which can lose records. `'all'` selects all partitions that need an election.
   */
  async electLeaders(
    topics: readonly { readonly topic: string; readonly partitions?: readonly number[] }[] | 'all',
    options: ClusterCall & { readonly unclean?: boolean } = {},
  ): Promise<ElectionResult[]> {
    checkKnown(options, { unclean: true, signal: true }, 'cluster.electLeaders')
    const type = options.unclean === true ? ElectionType.UNCLEAN : ElectionType.PREFERRED
    let remaining = topics === 'all' ? [] : wireSelection(topics, "pass 'all' to select every topic")
    const results = new Map<string, ElectLeaderResult>()
    const attempts = new Attempts(options)
    await this.#change(attempts, async (asOfVersion) => {
      const { partitions } = await this.#client.call('electLeaders', { type, topics: remaining, asOfVersion }, attempts)
      for (const result of partitions) results.set(`${result.partition} ${result.topic}`, result)
      const conflicts = partitions.filter(({ error }) => error?.code === 'INVALID_UPDATE_VERSION')
      // Retry only the partitions with a version conflict.
      if (conflicts.length > 0) remaining = conflicts.map(({ topic, partition }) => ({ topic, partitions: [partition] }))
      return conflicts[0]?.error
    })
    return [...results.values()].map(({ topic, partition, leader, error }) => ({
      topic,
      partition,
      leader,
      error: error === undefined ? undefined : `${error.code}: ${error.message}`,
    }))
  }

  /**
   * Reassigns a partition to these nodes, with the preferred leader first. If `replicas` is undefined, cancels the reassignment in
   * progress. Resolves when the reassignment has started.
   */
  async reassign(topic: string, partition: number, replicas: readonly number[] | undefined, options: MoveOptions = {}): Promise<void> {
    checkNames({ topic })
    checkKnown(options, { throttle: true, signal: true }, 'cluster.reassign')
    checkWholeNumbers({ partition })
    checkSelection(replicas, 'replicas', 'pass undefined to cancel a reassignment')
    const entry = { topic, partition, replicas: [...(replicas ?? [])], throttleBytesPerSecond: rateOf(options) }
    const attempts = new Attempts(options)
    const error = await this.#change(attempts, async (asOfVersion) => {
      return (await this.#client.call('reassign', { partitions: [entry], asOfVersion }, attempts)).partitions[0]?.error
    })
    if (!attempts.mayHaveCaused(error, 'NO_REASSIGNMENT_IN_PROGRESS')) attempts.throwIf(error)
  }

  /**
   * Raises topics to three replicas, and then to `min.insync.replicas=2`, as soon as the cluster has the machines and the disk space.
   * Without `topics`, selects every topic with one replica, unless that is known to have been requested. With `keep`, the named topics keep
   * their replication factor instead. Resolves with the names of the topics, before they are copied.
   */
  async raiseReplicas(options: ClusterCall & { readonly topics?: readonly string[]; readonly keep?: boolean } = {}): Promise<string[]> {
    checkKnown(options, { topics: true, keep: true, signal: true }, 'cluster.raiseReplicas')
    const { topics, keep = false } = options
    checkSelection(topics, 'topics')
    const { chosen } = await sendChange(
      this.#client,
      'reassign',
      { partitions: [], choice: { topics: [...(topics ?? [])], keep } },
      options,
    )
    if (chosen === undefined) throw new TidemarkError('UPGRADE_REQUIRED', 'cannot raise replicas until every node is upgraded')
    return chosen.names
  }

  /** Lists the reassignments in progress. */
  async reassignments(options: ClusterCall = {}): Promise<readonly ReassignmentInfo[]> {
    checkCall(options, 'cluster.reassignments')
    return (await this.#client.call('listReassignments', {}, options)).partitions
  }

  /** Moves all replicas of a node to other nodes, and stops placing new replicas on it. Resolves when draining has started. */
  async drainNode(nodeId: number, options: MoveOptions = {}): Promise<void> {
    checkKnown(options, { throttle: true, signal: true }, 'cluster.drainNode')
    return this.#alterNode(nodeId, NodeAction.DRAIN, options)
  }

  /** Allows replicas to be placed on a drained node again. */
  async undrainNode(nodeId: number, options: MoveOptions = {}): Promise<void> {
    checkKnown(options, { throttle: true, signal: true }, 'cluster.undrainNode')
    return this.#alterNode(nodeId, NodeAction.UNDRAIN, options)
  }

  /** Removes a node from the cluster. The node must be stopped and must not hold any replica. */
  async removeNode(nodeId: number, options: ClusterCall = {}): Promise<void> {
    checkCall(options, 'cluster.removeNode')
    return this.#alterNode(nodeId, NodeAction.REMOVE, options)
  }

  async #alterNode(nodeId: number, action: NodeAction, options: MoveOptions): Promise<void> {
    checkWholeNumbers({ nodeId })
    const entry = { nodeId, action, throttleBytesPerSecond: rateOf(options) }
    const attempts = new Attempts(options)
    const error = await this.#change(attempts, async (asOfVersion) => {
      return (await this.#client.call('alterNodes', { nodes: [entry], asOfVersion }, attempts)).nodes[0]?.error
    })
    const isRemoved = action === NodeAction.REMOVE && attempts.mayHaveCaused(error, 'UNKNOWN_NODE')
    if (!isRemoved) attempts.throwIf(error)
  }

  /** Applies a change based on the current metadata version. */
  #change(attempts: Attempts, change: (asOfVersion: number) => Promise<ErrorDetail | undefined>): Promise<ErrorDetail | undefined> {
    return changeWithVersionCheck(this.#client, attempts, () => readCurrentVersion(this.#client, attempts.signal), change)
  }
}

/** Converts the `throttle` option to bytes per second for the request. 0 removes the throttle, and undefined leaves it unchanged. */
export function rateOf({ throttle }: MoveOptions): number | undefined {
  if (throttle === undefined) return undefined
  if (throttle === 'off') return 0
  const rate = parseSize(throttle, 'throttle')
  if (rate < 1) throw new TidemarkError('INVALID_CONFIG', "throttle must be at least 1 byte per second; 'off' removes it")
  return rate
}
