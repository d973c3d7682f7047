/**
 * What can be asked of the active controller, and what it answers. `request-codec.ts` has the same in the form of the wire.
 *
 * A call that fails as a whole rejects. Where a request has several entries, each succeeds or fails on its own: one that fails
 * has an `error` in the answer. Answers list the entries in the order of the request.
 */
import type { TidemarkError } from '../protocol/errors.ts'
import type { AccessRecord, PartitionRecord, StoredSubscription } from '../protocol/gen/tidemark/v1/metadata.ts'

export interface ControllerCalls {
  /** A node came up. The answer has the epoch of this run of it. */
  registerNode(request: RegisterNodeRequest): Promise<RegisterNodeResponse>
  /** A sign of life. A node that is silent for the session timeout is fenced. */
  heartbeat(request: HeartbeatRequest): Promise<HeartbeatResponse>
  /** Leaders change the in-sync replicas of their partitions. */
  alterPartitions(request: AlterPartitionsRequest): Promise<AlterPartitionsResponse>
  /** Copies that are damaged or lack records leave ISR and ELR until they have caught up with the leader again. */
  distrustReplicas(request: DistrustReplicasRequest): Promise<DistrustReplicasResponse>
  /** Producer ids that nobody had before. */
  allocateProducerIds(request: NodeRun): Promise<ProducerIdBlock>
  /** Everything that was decided before the call is in this version of the metadata. */
  readMetadataVersion(request: Empty): Promise<{ readonly metadataVersion: number }>

  /** Changes who may come in and what they may do. */
  alterAccess(request: AlterAccessRequest, signal?: AbortSignal): Promise<Empty>
  /** Makes, changes or removes a push subscription. */
  alterPush(request: AlterPushRequest, signal?: AbortSignal): Promise<Empty>
  /** Raises the feature level of the cluster, if every registered node supports the level. */
  raiseFeatureLevel(request: { readonly level: number }, signal?: AbortSignal): Promise<Empty>
  createTopics(request: CreateTopicsRequest, signal?: AbortSignal): Promise<CreateTopicsResponse>
  deleteTopics(request: DeleteTopicsRequest, signal?: AbortSignal): Promise<TopicResults>
  growTopics(request: GrowTopicsRequest, signal?: AbortSignal): Promise<TopicResults>
  alterConfigs(request: AlterConfigsRequest, signal?: AbortSignal): Promise<AlterConfigsResponse>
  electLeaders(request: ElectLeadersRequest, signal?: AbortSignal): Promise<ElectLeadersResponse>
  /** Moves replicas to other nodes, or gives up doing so. Answered when the moves have begun. */
  reassign(request: ReassignRequest, signal?: AbortSignal): Promise<ReassignResponse>
  /** The moves under way. */
  listReassignments(request: Empty, signal?: AbortSignal): Promise<ListReassignmentsResponse>
  /** Drains, undrains and removes nodes. Answered when it is decided; a drain goes on for as long as its moves take. */
  alterNodes(request: AlterNodesRequest, signal?: AbortSignal): Promise<AlterNodesResponse>
  /** The quorum of controllers as its leader knows it. */
  describeQuorum(request: Empty): Promise<DescribeQuorumResponse>
  /** Answered when the change is committed. */
  alterQuorum(request: AlterQuorumRequest): Promise<AlterQuorumResponse>
}

export type ControllerCall = keyof ControllerCalls
export type RequestOf<Call extends ControllerCall> = Parameters<ControllerCalls[Call]>[0]
export type ResponseOf<Call extends ControllerCall> = Awaited<ReturnType<ControllerCalls[Call]>>

export type Empty = Readonly<Record<string, never>>

/** Some requests name the metadata version their sender knows, because a request that was given up may arrive after others. */
interface AsOf {
  /** What was changed after this version is refused with `INVALID_UPDATE_VERSION`. Undefined or 0: it does not matter. */
  readonly asOfVersion?: number | undefined
}

interface MayValidate {
  /** Checks everything and changes nothing. */
  readonly validateOnly: boolean
}

/** What became of one entry of a request. */
interface Outcome {
  readonly error: TidemarkError | undefined
}

// What nodes ask.

/** A node, and which run of it. */
export interface NodeRun {
  /** Empty: the node has not been in a cluster yet. */
  readonly clusterId: string
  readonly nodeId: number
  readonly nodeEpoch: number
}

export interface RegisterNodeRequest {
  /** Empty: the node has not been in a cluster yet. */
  readonly clusterId: string
  readonly nodeId: number
  /** One per start of the process. */
  readonly incarnationId: string
  /** One per data directory. */
  readonly directoryId: string
  readonly host: string
  readonly port: number
  /** Where the node is reached from elsewhere, as `host:port`. */
  readonly alternatives: readonly string[]
  readonly rack: string
  readonly version: string
  readonly roles: readonly string[]
  /** The node epoch under which the data directory was closed cleanly; 0 after an unclean stop. */
  readonly cleanShutdownEpoch: number
  /** How often the data directory was started, this time included; 0: not counted. */
  readonly starts: number
  /** The directory that this one was an older image of, before it became a directory of its own; empty: none. */
  readonly imageOf: string
}

export interface RegisterNodeResponse {
  readonly clusterId: string
  readonly nodeEpoch: number
}

export interface HeartbeatRequest extends NodeRun {
  /** How far the node has applied the metadata. It is unfenced once its own registration is among it. */
  readonly metadataVersion: number
  /** The node cannot lead: its partitions are not open yet, or its disk failed. */
  readonly wantFence: boolean
  /** The node wants to stop. */
  readonly wantShutdown: boolean
  /** What the node's full disk lacks to take records again; undefined: there is room. */
  readonly diskMissingBytes?: number | undefined
  /** The node's wall clock when it sent this, in milliseconds since 1970; undefined: a node of an older version. */
  readonly clockMs?: number | undefined
}

export interface HeartbeatResponse {
  readonly fenced: boolean
  /** The node leads nothing any more, and all others know it. */
  readonly mayShutDown: boolean
  /** Of the controller when it answered. */
  readonly metadataVersion: number
  readonly time: ClusterTime | undefined
}

/** The time by the clocks of more than half of the nodes, in milliseconds since 1970: no single clock that is wrong moves it. */
export interface ClusterTime {
  readonly atLeastMs: number
  /** Later than `atLeastMs` only where an even number of clocks disagree. */
  readonly atMostMs: number
  /** Nodes that have told their time. */
  readonly clockCount: number
}

export interface AlterPartitionsRequest extends NodeRun {
  readonly partitions: readonly AlterPartition[]
}

export interface AlterPartition {
  readonly topicId: string
  readonly partition: number
  readonly leaderEpoch: number
  readonly partitionEpoch: number
  /** The in-sync replicas that the leader wants, itself among them. */
  readonly isr: readonly ReplicaState[]
}

export interface ReplicaState {
  readonly nodeId: number
  /** The run in which the replica fetched; 0: not checked, the replica was in sync before and stays. */
  readonly nodeEpoch: number
}

export interface AlterPartitionsResponse {
  readonly partitions: readonly AlterPartitionResult[]
}

export interface AlterPartitionResult extends Outcome {
  readonly topicId: string
  readonly partition: number
  /** As it is now committed; undefined with an error. */
  readonly state: PartitionRecord | undefined
}

export interface DistrustReplicasRequest extends NodeRun {
  readonly replicas: readonly DistrustedReplica[]
}

export interface DistrustedReplica {
  readonly topicId: string
  readonly partition: number
  /** The node that has the copy: the sender, or another whose leader the sender is. */
  readonly replicaId: number
  /** The epoch in which the sender leads. Of the sender's own copies: the latest it knows. */
  readonly leaderEpoch: number
}

export interface DistrustReplicasResponse {
  readonly replicas: readonly DistrustReplicaResult[]
}

export interface DistrustReplicaResult extends Outcome {
  readonly topicId: string
  readonly partition: number
}

/** The ids `[firstProducerId, nextProducerId)`. */
export interface ProducerIdBlock {
  readonly firstProducerId: number
  readonly nextProducerId: number
}

/** All of it happens or nothing. */
export interface AlterAccessRequest {
  readonly records: readonly AccessRecord[]
  /** Users of whom nothing stays: credentials, tokens, rules, quotas. */
  readonly removedUsers: readonly string[]
}

export interface AlterPushRequest {
  readonly name: string
  /** What the change was worked out from; undefined: there was none. */
  readonly before: StoredSubscription | undefined
  /** Undefined: it is removed. */
  readonly after: StoredSubscription | undefined
}

// Topics and their settings.

export interface CreateTopicsRequest extends MayValidate, AsOf {
  readonly topics: readonly CreateTopic[]
}

export interface CreateTopic {
  readonly name: string
  /** Undefined: the cluster's default. */
  readonly partitions?: number | undefined
  /** Undefined: the cluster's default. */
  readonly replicas?: number | undefined
  readonly configs: Readonly<Record<string, string>>
  /** Nodes for the replicas of each partition, the preferred leader first. Undefined: the controller chooses. */
  readonly places?: readonly (readonly number[])[] | undefined
}

export interface CreateTopicsResponse {
  readonly topics: readonly CreateTopicResult[]
}

/** The topic as it was created. With an error there is only the name. */
export interface CreateTopicResult extends Outcome {
  readonly name: string
  readonly topicId?: string | undefined
  readonly partitions?: number | undefined
  readonly replicas?: number | undefined
}

export interface DeleteTopicsRequest extends AsOf {
  readonly names: readonly string[]
}

export interface GrowTopicsRequest extends MayValidate, AsOf {
  readonly topics: readonly GrowTopic[]
}

export interface GrowTopic {
  readonly name: string
  /** How many there shall be in all. */
  readonly partitions: number
  /** Nodes for the replicas of each new partition, the preferred leader first. Undefined: the controller chooses. */
  readonly places?: readonly (readonly number[])[] | undefined
}

export interface TopicResults {
  readonly topics: readonly TopicResult[]
}

export interface TopicResult extends Outcome {
  readonly name: string
}

/** A topic or a group by its name, or a node by its id in decimal. */
export interface ConfigResource {
  /** Undefined: a scope that this version does not know. */
  readonly scope: 'topic' | 'node' | 'group' | 'cluster' | undefined
  readonly name: string
}

export interface AlterConfigsRequest extends MayValidate, AsOf {
  readonly resources: readonly AlterConfig[]
}

/** The changes of one resource: all of them are made or none. */
export interface AlterConfig {
  readonly resource: ConfigResource | undefined
  readonly set: Readonly<Record<string, string>>
  /** Settings that go back to their default. */
  readonly reset: readonly string[]
}

export interface AlterConfigsResponse {
  readonly resources: readonly AlterConfigResult[]
}

export interface AlterConfigResult extends Outcome {
  readonly resource: ConfigResource | undefined
}

// Leaders, replicas and nodes.

export interface ElectLeadersRequest extends AsOf {
  /**
   * - `preferred`: the first replica, if it is in sync and does not lead already.
   * - `unclean`: only where no replica in sync or eligible is left, one that may lack records.
   * - undefined: a type that this version does not know.
   */
  readonly type: 'preferred' | 'unclean' | undefined
  /** Empty: every partition that needs it. */
  readonly topics: readonly TopicPartitions[]
}

export interface TopicPartitions {
  readonly topic: string
  /** Empty: all of them. */
  readonly partitions: readonly number[]
}

export interface ElectLeadersResponse {
  /** Partitions whose leader changed, and those that were named and whose leader could not change. */
  readonly partitions: readonly ElectLeaderResult[]
}

export interface ElectLeaderResult extends Outcome {
  readonly topic: string
  readonly partition: number
  /** -1: none. */
  readonly leader: number
}

export interface ReassignRequest extends AsOf {
  readonly partitions: readonly ReassignPartition[]
}

export interface ReassignPartition {
  readonly topic: string
  readonly partition: number
  /** The preferred leader first. Empty: gives up the move under way and goes back to where the replicas were. */
  readonly replicas: readonly number[]
  /** Limits the copying of the new replicas. 0 removes the limit. Undefined: a move in progress keeps its limit. */
  readonly throttleBytesPerSecond?: number | undefined
}

export interface ReassignResponse {
  readonly partitions: readonly ReassignResult[]
}

export interface ReassignResult extends Outcome {
  readonly topic: string
  readonly partition: number
}

export interface ListReassignmentsResponse {
  readonly partitions: readonly Reassignment[]
}

export interface Reassignment {
  readonly topic: string
  readonly partition: number
  readonly replicas: readonly number[]
  readonly adding: readonly number[]
  readonly removing: readonly number[]
  readonly isr: readonly number[]
  /** The lowest throttle on a replica that is still being copied. Undefined: none. */
  readonly throttleBytesPerSecond?: number | undefined
}

export interface AlterNodesRequest extends AsOf {
  readonly nodes: readonly AlterNode[]
}

export interface AlterNode {
  readonly nodeId: number
  /**
   * - `drain`: moves all its replicas to other nodes; it gets no new ones.
   * - `undrain`: lets it get replicas again.
   * - `remove`: forgets it; it must be stopped and hold no replica.
   * - undefined: the request does not say, or in a way that this version does not know.
   */
  readonly action: 'drain' | 'undrain' | 'remove' | undefined
  /** Limits the moves that drain the node or fill it again. 0 removes the limit. Undefined: a repeated action keeps its limit. */
  readonly throttleBytesPerSecond?: number | undefined
}

export interface AlterNodesResponse {
  readonly nodes: readonly AlterNodeResult[]
}

export interface AlterNodeResult extends Outcome {
  readonly nodeId: number
}

// The quorum of controllers.

export interface DescribeQuorumResponse {
  /** -1: none at the moment. */
  readonly leaderId: number
  readonly term: number
  /** The Raft index up to which entries are committed. */
  readonly committedIndex: number
  readonly members: readonly QuorumMember[]
  /** Empty unless the active controller answers. */
  readonly observers: readonly QuorumObserver[]
}

/** Undefined: it has not happened in the leader's term, or the answering node is not the leader. */
export interface FollowerAges {
  /** Time since the leader last heard from the node. */
  readonly contactAgeMs?: number | undefined
  /** Time since the node last had the leader's whole log. */
  readonly caughtUpAgeMs?: number | undefined
}

/** A node that follows the metadata log without being a member of the quorum. */
export interface QuorumObserver extends FollowerAges {
  readonly nodeId: number
  readonly directoryId: string
  /** Committed metadata batches that the node had not applied at its last heartbeat. */
  readonly lag: number
}

/** A controller of the quorum: where it is reached, and the disk with which it votes. */
export interface QuorumVoter {
  readonly nodeId: number
  /** Empty: not known yet. */
  readonly directoryId: string
  readonly host: string
  readonly port: number
}

export interface QuorumMember extends QuorumVoter, FollowerAges {
  /** False: it learns, and does not vote. */
  readonly voter: boolean
  /** Entries it has durably, as the leader knows; 0 when another node answers. */
  readonly matchIndex: number
  /** False: the leader has not heard of it for an election timeout. */
  readonly alive: boolean
}

/** To remove a controller its id is enough. */
export interface AlterQuorumRequest extends QuorumVoter {
  /** Undefined: the request does not say, or in a way that this version does not know. */
  readonly action: 'add' | 'remove' | undefined
  /**
   * The `committedIndex` that the sender knows: refused with `INVALID_UPDATE_VERSION` when the members were changed after it. Undefined: it
   * does not matter.
   */
  readonly asOfIndex?: number | undefined
}

export interface AlterQuorumResponse {
  /** `INVALID_UPDATE_VERSION`: who asks has to look again. Every other error rejects the call, and the same request may be sent again. */
  readonly error: TidemarkError | undefined
}
