/** Administration of the cluster itself: its quorum, its nodes, and the places of replicas and leaders. */
import { TidemarkError } from '../../protocol/errors.ts'
import { type ElectLeaderResult, ElectionType, NodeAction, QuorumAction } from '../../protocol/gen/tidemark/v1/cluster.ts'
import type { ErrorDetail } from '../../protocol/gen/tidemark/v1/errors.ts'
import { parseSize, type Size } from '../../protocol/units.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { Attempts, changePresent, presentVersion } from './changes.ts'

export interface ClusterCall {
  readonly signal?: AbortSignal
}

export interface MoveOptions extends ClusterCall {
  /**
   * Bytes per second, such as `'10MiB'`, that each node may send, and may fetch, to copy the new replicas. Moves with the same rate share it.
   * The throttle ends with the moves. Repeat the call to change it: `'off'` removes it, and a call without this option keeps it.
   */
  readonly throttle?: Size | undefined
}

/** A controller of the quorum. */
export interface QuorumMember {
  readonly nodeId: number
  /** Identifies the disk of the controller. A controller whose disk was replaced has another one. */
  readonly directoryId: string
  readonly host: string
  readonly port: number
  /** False: the member is a learner, and does not vote yet. */
  readonly voter: boolean
  /** The Raft index up to which the member has the log on disk. 0 when the node that answered is not the leader of the quorum. */
  readonly matchIndex: number
  /** False: the leader has not heard of the member for an election timeout. */
  readonly alive: boolean
}

/** The quorum as the node that answered knows it. */
export interface QuorumDescription {
  /**
   * -1: the quorum has no leader at the moment.
   */
  readonly leaderId: number
  readonly term: number
  /** The Raft index up to which entries are committed. */
  readonly committedIndex: number
  readonly members: readonly QuorumMember[]
}

/** A partition whose replicas are moving to other nodes. */
export interface ReassignmentInfo {
  readonly topic: string
  readonly partition: number
  readonly replicas: readonly number[]
  /** Replicas that the move brings. They are among `replicas`. */
  readonly adding: readonly number[]
  /** Replicas that go away when the move is done. They are among `replicas`. */
  readonly removing: readonly number[]
  readonly isr: readonly number[]
  /** The lowest throttle on a replica that is still being copied, including one set by Kafka's tools. Undefined: none. */
  readonly throttleBytesPerSecond?: number | undefined
}

/** How the election of one partition ended. `error` has the code and the message of a failure. */
export interface ElectionResult {
  readonly topic: string
  readonly partition: number
  readonly leader: number
  readonly error: string | undefined
}

/** Administration of the quorum, the nodes, and the places of replicas and leaders: `tidemark.admin.cluster`. */
export class ClusterAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /** Describes the quorum of controllers. */
  describeQuorum(options: ClusterCall = {}): Promise<QuorumDescription> {
    return this.#client.call('describeQuorum', {}, options)
  }

  /** Removes a controller from the quorum. */
  async removeController(nodeId: number, options: ClusterCall = {}): Promise<void> {
    const request = { action: QuorumAction.REMOVE, nodeId, directoryId: '', host: '', port: 0 }
    const attempts = new Attempts(options)
    const look = (): Promise<QuorumDescription> => this.describeQuorum(options)
    const error = await changePresent(this.#client, attempts, look, async ({ committedIndex: asOfIndex }) => {
      return (await this.#client.call('alterQuorum', { ...request, asOfIndex }, attempts)).error
    })
    attempts.throwIf(error)
  }

  /**
   * Elects the preferred leader of each of these partitions. With `unclean`, elects a leader for partitions that have none left with all
   * records: such a leader may lack some. An empty list means every partition that needs an election.
   */
  async electLeaders(
    topics: readonly { readonly topic: string; readonly partitions?: readonly number[] }[],
    options: ClusterCall & { readonly unclean?: boolean } = {},
  ): Promise<ElectionResult[]> {
    const type = options.unclean === true ? ElectionType.UNCLEAN : ElectionType.PREFERRED
    let wanted = topics.map(({ topic, partitions }) => ({ topic, partitions: [...(partitions ?? [])] }))
    const results = new Map<string, ElectLeaderResult>()
    const attempts = new Attempts(options)
    await this.#change(attempts, async (asOfVersion) => {
      const { partitions } = await this.#client.call('electLeaders', { type, topics: wanted, asOfVersion }, attempts)
      for (const result of partitions) results.set(`${result.partition} ${result.topic}`, result)
      const changed = partitions.filter(({ error }) => error?.code === 'INVALID_UPDATE_VERSION')
      // The other partitions have had their election.
      if (changed.length > 0) wanted = changed.map(({ topic, partition }) => ({ topic, partitions: [partition] }))
      return changed[0]?.error
    })
    return [...results.values()].map(({ topic, partition, leader, error }) => ({
      topic,
      partition,
      leader,
      error: error === undefined ? undefined : `${error.code}: ${error.message}`,
    }))
  }

  /**
   * Moves the replicas of a partition to these nodes, the preferred leader first. Without `replicas`, gives up the move under way. Resolves
   * when the move has begun.
   */
  async reassign(topic: string, partition: number, replicas: readonly number[] | undefined, options: MoveOptions = {}): Promise<void> {
    const wanted = { topic, partition, replicas: [...(replicas ?? [])], throttleBytesPerSecond: rateOf(options) }
    const attempts = new Attempts(options)
    const error = await this.#change(attempts, async (asOfVersion) => {
      return (await this.#client.call('reassign', { partitions: [wanted], asOfVersion }, attempts)).partitions[0]?.error
    })
    if (!attempts.mayExplain(error, 'NO_REASSIGNMENT_IN_PROGRESS')) attempts.throwIf(error)
  }

  /** Lists the moves under way. */
  async reassignments(options: ClusterCall = {}): Promise<readonly ReassignmentInfo[]> {
    return (await this.#client.call('listReassignments', {}, options)).partitions
  }

  /** Moves all replicas off a node, which gets no new ones. Resolves when that has begun. */
  drainNode(nodeId: number, options: MoveOptions = {}): Promise<void> {
    return this.#alterNode(nodeId, NodeAction.DRAIN, options)
  }

  /** Lets a drained node get replicas again. */
  undrainNode(nodeId: number, options: MoveOptions = {}): Promise<void> {
    return this.#alterNode(nodeId, NodeAction.UNDRAIN, options)
  }

  /** Removes a node from the cluster. The node must be stopped and must not hold any replica. */
  removeNode(nodeId: number, options: ClusterCall = {}): Promise<void> {
    return this.#alterNode(nodeId, NodeAction.REMOVE, options)
  }

  async #alterNode(nodeId: number, action: NodeAction, options: MoveOptions): Promise<void> {
    const wanted = { nodeId, action, throttleBytesPerSecond: rateOf(options) }
    const attempts = new Attempts(options)
    const error = await this.#change(attempts, async (asOfVersion) => {
      return (await this.#client.call('alterNodes', { nodes: [wanted], asOfVersion }, attempts)).nodes[0]?.error
    })
    const isRemoved = action === NodeAction.REMOVE && attempts.mayExplain(error, 'UNKNOWN_NODE')
    if (!isRemoved) attempts.throwIf(error)
  }

  /** Makes a change to the cluster as it is now. */
  #change(attempts: Attempts, change: (asOfVersion: number) => Promise<ErrorDetail | undefined>): Promise<ErrorDetail | undefined> {
    return changePresent(this.#client, attempts, () => presentVersion(this.#client, attempts.signal), change)
  }
}

/** On the wire, 0 removes the throttle. */
function rateOf({ throttle }: MoveOptions): number | undefined {
  if (throttle === undefined) return undefined
  if (throttle === 'off') return 0
  const rate = parseSize(throttle, 'throttle')
  if (rate < 1) throw new TidemarkError('INVALID_CONFIG', "throttle must be at least 1 byte per second; 'off' removes it")
  return rate
}
