/**
 * The active controller's request and response types. `request-codec.ts` converts them to and from protobuf.
 *
 * A call rejects if it fails as a whole. The entries of a request succeed or fail individually, and a failed entry has an `error` in the
 * response. Responses list entries in request order.
 */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { ChosenTopics, FinalUploads, ReplicaChoice, SettingsOwner } from '../../protocol/gen/tidemark/v1/cluster.ts'
import type {
  AlterMirrorRequest,
  AlterTopologyRequest,
  AlterTopologyResponse,
  ArchiveCommit,
  LogReport,
  RestoreMetadataRequest,
  SpaceReport,
} from '../../protocol/gen/tidemark/v1/controller.ts'
import type { AccessRecord, PartitionRecord, StoredRoute, StoredSubscription } from '../../protocol/gen/tidemark/v1/metadata.ts'

export type { LogReport, SpaceReport }

export interface ControllerCalls {
  /** Registers a starting node and returns its new node epoch. */
  registerNode(request: RegisterNodeRequest, signal?: AbortSignal): Promise<RegisterNodeResponse>
  /** Renews a node's session. A node is fenced if it sends no heartbeat within the session timeout. */
  heartbeat(request: HeartbeatRequest): Promise<HeartbeatResponse>
  /** Changes the ISRs of partitions, at their leader's request. */
  alterPartitions(request: AlterPartitionsRequest, signal?: AbortSignal): Promise<AlterPartitionsResponse>
  /**
   * Removes corrupt or incomplete replicas from the ISR and the eligible leader replicas (ELR) until they have caught up with the leader.
   */
  distrustReplicas(request: DistrustReplicasRequest, signal?: AbortSignal): Promise<DistrustReplicasResponse>
  /** Changes the archive states of partitions, at their leader's request. */
  commitArchives(request: CommitArchivesRequest, signal?: AbortSignal): Promise<CommitArchivesResponse>
  /** Allocates a block of unused producer ids. */
  allocateProducerIds(request: NodeIncarnation, signal?: AbortSignal): Promise<ProducerIdBlock>
  /** Returns a metadata version that includes every change committed before the call. */
  readMetadataVersion(request: Empty): Promise<{ readonly metadataVersion: number }>

  /** Changes credentials, tokens, ACLs and quotas. */
  alterAccess(request: AlterAccessRequest, signal?: AbortSignal): Promise<Empty>
  /** Creates, updates or deletes a webhook. */
  alterPush(request: AlterPushRequest, signal?: AbortSignal): Promise<Empty>
  /** Creates, updates or deletes a route. */
  alterRoute(request: AlterRouteRequest, signal?: AbortSignal): Promise<Empty>
  /** Changes a mirror or its topics. */
  alterMirror(request: AlterMirrorRequest, signal?: AbortSignal): Promise<Empty>
  /** Changes exchanges, and their queues, bindings and consumers. */
  alterTopology(request: AlterTopologyRequest, signal?: AbortSignal): Promise<AlterTopologyResponse>
  /** Atomically creates restored topics, and adds restored metadata that the cluster does not have yet. */
  restoreMetadata(request: RestoreMetadataRequest, signal?: AbortSignal): Promise<Empty>
  /** Raises the feature level of the cluster, if every registered node supports the level. */
  raiseFeatureLevel(request: { readonly level: number }, signal?: AbortSignal): Promise<Empty>
  allocateSchemaId(request: { readonly atLeast: number }, signal?: AbortSignal): Promise<{ readonly id: number }>
  createTopics(request: CreateTopicsRequest, signal?: AbortSignal): Promise<CreateTopicsResponse>
  deleteTopics(request: DeleteTopicsRequest, signal?: AbortSignal): Promise<TopicResults>
  growTopics(request: GrowTopicsRequest, signal?: AbortSignal): Promise<TopicResults>
  alterConfigs(request: AlterConfigsRequest, signal?: AbortSignal): Promise<AlterConfigsResponse>
  electLeaders(request: ElectLeadersRequest, signal?: AbortSignal): Promise<ElectLeadersResponse>
  /** Starts or cancels partition reassignments. Responds once they have started. */
  reassign(request: ReassignRequest, signal?: AbortSignal): Promise<ReassignResponse>
  /** Lists the reassignments in progress. */
  listReassignments(request: Empty, signal?: AbortSignal): Promise<ListReassignmentsResponse>
  /** Drains, undrains or removes nodes. Responds once the change is committed; a drain continues until its reassignments finish. */
  alterNodes(request: AlterNodesRequest, signal?: AbortSignal): Promise<AlterNodesResponse>
  /** Returns the leader's view of the controller quorum. */
  describeQuorum(request: Empty): Promise<DescribeQuorumResponse>
  /** Adds or removes a controller. Responds once the change is committed. */
  alterQuorum(request: AlterQuorumRequest): Promise<AlterQuorumResponse>
}

export type ControllerCall = keyof ControllerCalls
export type RequestOf<Call extends ControllerCall> = Parameters<ControllerCalls[Call]>[0]
export type ResponseOf<Call extends ControllerCall> = Awaited<ReturnType<ControllerCalls[Call]>>

export type Empty = Readonly<Record<string, never>>

/** Optimistic concurrency control: prevents a delayed request from overwriting later changes. */
interface AsOf {
  /**
   * The sender's metadata version. The request fails with `INVALID_UPDATE_VERSION` if its target has changed since. Undefined or 0 skips
   * the check.
   */
  readonly asOfVersion?: number | undefined
}

interface MayValidate {
  /** Validates the request without applying it. */
  readonly validateOnly: boolean
}

/** The result of one entry of a request. */
interface Outcome {
  readonly error: TidemarkError | undefined
}

// Requests from nodes.

/** Identifies one incarnation (process run) of a node. */
export interface NodeIncarnation {
  /** The node's cluster id. Empty if it has not joined a cluster yet. */
  readonly clusterId: string
  readonly nodeId: number
  readonly nodeEpoch: number
}

export interface RegisterNodeRequest {
  /** The node's cluster id. Empty if it has not joined a cluster yet. */
  readonly clusterId: string
  readonly nodeId: number
  /** Identifies the process. Each start of the node has a new id. */
  readonly incarnationId: string
  /** Identifies the node's data directory. */
  readonly directoryId: string
  readonly host: string
  readonly port: number
  /** Additional advertised addresses, as `host:port`. */
  readonly alternatives: readonly string[]
  readonly rack: string
  /** For an additional node of `serve --cores`, the first node of its machine. */
  readonly firstNodeId?: number | undefined
  /** Set by the first node of a machine: the number of nodes that the machine runs. Defaults to 1. */
  readonly machineNodeCount?: number | undefined
  readonly version: string
  readonly roles: readonly string[]
  /** The node epoch at the last clean shutdown, or 0 after an unclean shutdown. */
  readonly cleanShutdownEpoch: number
  /** The data directory's start count, including this start. 0 if not tracked. */
  readonly starts: number
  /** The previous directory id, if this directory was found to be an outdated copy and got a new id. Otherwise empty. */
  readonly imageOf: string
}

export interface RegisterNodeResponse {
  readonly clusterId: string
  readonly nodeEpoch: number
}

export interface HeartbeatRequest extends NodeIncarnation {
  /** The metadata version that the node has applied. The node is unfenced once this includes its own registration. */
  readonly metadataVersion: number
  /** The node requests to be fenced, because its partitions are not open yet or its disk has failed. */
  readonly wantFence: boolean
  /** The node requests a controlled shutdown. */
  readonly wantShutdown: boolean
  /** Bytes that must be freed before the node accepts appends again. Undefined if its disk is not full. */
  readonly diskMissingBytes?: number | undefined
  /** The node's wall-clock time when sending, in milliseconds since the Unix epoch. Older versions do not send it. */
  readonly clockMs?: number | undefined
  /** The node's replicas of partitions without a leader, and its damaged eligible leader replicas. */
  readonly logs?: readonly LogReport[]
  /** The mean fsync time since the previous heartbeat, or the age of a write that hangs. Undefined if the disk was idle. */
  readonly syncMs?: number | undefined
  /** The brokers that have not responded to this broker for some seconds. */
  readonly unreachable?: readonly ReplicaState[]
  /** Set while topics are due to be raised to the standard replication factor. */
  readonly space?: SpaceReport | undefined
}

export interface HeartbeatResponse {
  readonly fenced: boolean
  /** True if a node in controlled shutdown may stop: all other unfenced nodes have applied its shutdown and the leader changes. */
  readonly mayShutDown: boolean
  /** The controller's metadata version when it responded. */
  readonly metadataVersion: number
  readonly time: ClusterTime | undefined
}

/** The median of a majority of the nodes' clocks, in milliseconds since the Unix epoch. One wrong clock does not affect it. */
export interface ClusterTime {
  readonly atLeastMs: number
  /** The upper of the two middle clocks if their number is even. Otherwise equal to `atLeastMs`. */
  readonly atMostMs: number
  /** The number of nodes that have reported their clocks. */
  readonly clockCount: number
}

export interface AlterPartitionsRequest extends NodeIncarnation {
  readonly partitions: readonly AlterPartition[]
}

export interface AlterPartition {
  readonly topicId: string
  readonly partition: number
  readonly leaderEpoch: number
  readonly partitionEpoch: number
  /** The proposed ISR, including the leader. */
  readonly isr: readonly ReplicaState[]
}

export interface ReplicaState {
  readonly nodeId: number
  /**
   * The node epoch in the replica's fetch request, which must still be current. 0 for a replica that is already in the ISR, which is not
   * checked.
   */
  readonly nodeEpoch: number
}

export interface AlterPartitionsResponse {
  readonly partitions: readonly AlterPartitionResult[]
}

export interface AlterPartitionResult extends Outcome {
  readonly topicId: string
  readonly partition: number
  /** The committed partition state. Undefined on error. */
  readonly state: PartitionRecord | undefined
}

export interface DistrustReplicasRequest extends NodeIncarnation {
  readonly replicas: readonly DistrustedReplica[]
}

export interface DistrustedReplica {
  readonly topicId: string
  readonly partition: number
  /** The node that hosts the replica: the sender itself, or a follower of the sender. */
  readonly replicaId: number
  /** The sender's leader epoch or, for the sender's own replica, the latest leader epoch that it has seen. */
  readonly leaderEpoch: number
}

export interface DistrustReplicasResponse {
  readonly replicas: readonly DistrustReplicaResult[]
}

export interface DistrustReplicaResult extends Outcome {
  readonly topicId: string
  readonly partition: number
}

export interface CommitArchivesRequest {
  readonly nodeId: number
  readonly commits: readonly ArchiveCommit[]
}

export interface CommitArchivesResponse {
  readonly results: readonly Outcome[]
}

/** The ids `[firstProducerId, nextProducerId)`. */
export interface ProducerIdBlock {
  readonly firstProducerId: number
  readonly nextProducerId: number
}

/** Changes to credentials, tokens, ACLs and quotas, applied atomically. */
export interface AlterAccessRequest {
  /** Fails the request if a user whose password it sets already has another one. */
  readonly keepsPasswords?: boolean | undefined
  readonly records: readonly AccessRecord[]
  /** Users to delete, with all their credentials, tokens, ACLs and quotas. */
  readonly removedUsers: readonly string[]
}

export interface AlterPushRequest {
  readonly name: string
  /** The expected current state, or undefined if the webhook must not exist yet. */
  readonly before: StoredSubscription | undefined
  /** The new state, or undefined to delete the webhook. */
  readonly after: StoredSubscription | undefined
}

export interface AlterRouteRequest {
  readonly name: string
  /** The expected current state, or undefined if the route must not exist yet. */
  readonly before: StoredRoute | undefined
  /** The new state, or undefined to delete the route. */
  readonly after: StoredRoute | undefined
}

// Topics and their settings.

interface SetsTargets {
  /** The owner of each `jobs.dead.letter.topic` that the request sets. */
  readonly owner?: SettingsOwner | undefined
}

export interface CreateTopicsRequest extends MayValidate, AsOf, SetsTargets {
  readonly topics: readonly CreateTopic[]
}

export interface CreateTopic {
  readonly name: string
  /** The number of partitions. Defaults to the cluster's setting. */
  readonly partitions?: number | undefined
  /** The replication factor. Defaults to the cluster's setting. */
  readonly replicas?: number | undefined
  readonly configs: Readonly<Record<string, string>>
  /** The replica assignment of each partition, preferred leader first. If undefined, the controller assigns the replicas. */
  readonly places?: readonly (readonly number[])[] | undefined
}

export interface CreateTopicsResponse {
  readonly topics: readonly CreateTopicResult[]
}

/** The created topic. On error, only `name` is set. */
export interface CreateTopicResult extends Outcome {
  readonly name: string
  readonly topicId?: string | undefined
  readonly partitions?: number | undefined
  readonly replicas?: number | undefined
}

export interface DeleteTopicsRequest extends AsOf {
  readonly names: readonly string[]
  readonly finalUploads?: FinalUploads | undefined
}

export interface GrowTopicsRequest extends MayValidate, AsOf {
  readonly topics: readonly GrowTopic[]
}

export interface GrowTopic {
  readonly name: string
  /** The new total partition count. */
  readonly partitions: number
  /** The replica assignment of each new partition, preferred leader first. If undefined, the controller assigns the replicas. */
  readonly places?: readonly (readonly number[])[] | undefined
  /** Also grows a compacted topic that has records. The node that receives the request checks this, not the controller. */
  readonly force?: boolean | undefined
}

export interface TopicResults {
  readonly topics: readonly TopicResult[]
}

export interface TopicResult extends Outcome {
  readonly name: string
  readonly warning?: string | undefined
}

/** The resource that settings belong to. `name` is a topic name, a group name, or a node id in decimal. */
export interface ConfigResource {
  /** Undefined for a scope unknown to this version. */
  readonly scope: 'topic' | 'node' | 'group' | 'cluster' | undefined
  readonly name: string
}

export interface AlterConfigsRequest extends MayValidate, AsOf, SetsTargets {
  readonly resources: readonly AlterConfig[]
}

/** The changes to one resource, applied atomically. */
export interface AlterConfig {
  readonly resource: ConfigResource | undefined
  readonly set: Readonly<Record<string, string>>
  /** Settings to reset to their defaults. */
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
   * - `preferred`: elects the first replica, if it is in sync and not already the leader.
   * - `unclean`: elects a replica that may lack records, only if no in-sync or eligible replica is available.
   * - undefined: a type unknown to this version.
   */
  readonly type: 'preferred' | 'unclean' | undefined
  /** The partitions to elect leaders for. If empty, all partitions that need an election. */
  readonly topics: readonly TopicPartitions[]
}

export interface TopicPartitions {
  readonly topic: string
  /** The partition numbers. If empty, all partitions of the topic. */
  readonly partitions: readonly number[]
}

export interface ElectLeadersResponse {
  /** The partitions whose leader changed, plus explicitly requested ones whose election failed. */
  readonly partitions: readonly ElectLeaderResult[]
}

export interface ElectLeaderResult extends Outcome {
  readonly topic: string
  readonly partition: number
  /** The leader's node id, or -1 if there is no leader. */
  readonly leader: number
}

export interface ReassignRequest extends AsOf {
  readonly partitions: readonly ReassignPartition[]
  readonly choice?: ReplicaChoice | undefined
}

export interface ReassignPartition {
  readonly topic: string
  readonly partition: number
  /** The target replicas, preferred leader first. An empty list cancels the reassignment in progress and restores the original replicas. */
  readonly replicas: readonly number[]
  /** Throttles replication to the new replicas. 0 removes the throttle. If undefined, a reassignment in progress keeps its throttle. */
  readonly throttleBytesPerSecond?: number | undefined
}

export interface ReassignResponse {
  readonly partitions: readonly ReassignResult[]
  readonly chosen?: ChosenTopics | undefined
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
  /** The lowest throttle among the replicas still being copied, if any. */
  readonly throttleBytesPerSecond?: number | undefined
}

export interface AlterNodesRequest extends AsOf {
  readonly nodes: readonly AlterNode[]
}

export interface AlterNode {
  readonly nodeId: number
  /**
   * - `drain`: reassigns all of the node's replicas to other nodes and assigns it no new ones.
   * - `undrain`: allows the node to host replicas again.
   * - `remove`: unregisters the node, which must be stopped and host no replicas.
   * - undefined: the action is missing or unknown to this version.
   */
  readonly action: 'drain' | 'undrain' | 'remove' | undefined
  /**
   * Throttles the reassignments that move replicas off the node (`drain`) or back to it (`undrain`). 0 removes the throttle. If undefined,
   * repeating the node's current action keeps its throttle.
   */
  readonly throttleBytesPerSecond?: number | undefined
}

export interface AlterNodesResponse {
  readonly nodes: readonly AlterNodeResult[]
}

export interface AlterNodeResult extends Outcome {
  readonly nodeId: number
}

// The controller quorum.

export interface DescribeQuorumResponse {
  /** The quorum leader's node id, or -1 if there is currently no leader. */
  readonly leaderId: number
  readonly term: number
  /** The Raft commit index. */
  readonly committedIndex: number
  readonly members: readonly QuorumMember[]
  /** The nodes that follow the metadata log without being quorum members. Empty unless the response is from the active controller. */
  readonly observers: readonly QuorumObserver[]
}

/**
 * How recently a node was in contact with the quorum leader, and caught up. An age is undefined if the event has not occurred in the
 * leader's term, or if the responding node is not the leader.
 */
export interface FollowerAges {
  /** Time since the leader last received a message from the node. */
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

/** A quorum member's address and directory id. */
export interface QuorumVoter {
  readonly nodeId: number
  /** The id of the member's data directory. Empty if not yet known. */
  readonly directoryId: string
  readonly host: string
  readonly port: number
}

export interface QuorumMember extends QuorumVoter, FollowerAges {
  /** True for a voter, false for a learner (a non-voting member that is catching up). */
  readonly voter: boolean
  /** The highest index known to be durable on the member. 0 if the responding node is not the leader. */
  readonly matchIndex: number
  /** False if the leader has received no message from the member for an election timeout. */
  readonly alive: boolean
}

/** Adds a controller to the quorum or removes one. A removal uses only `nodeId` of the member's fields. */
export interface AlterQuorumRequest extends QuorumVoter {
  /** Undefined if the action is missing or unknown to this version. */
  readonly action: 'add' | 'remove' | undefined
  /**
   * The `committedIndex` that the sender last saw. The request fails with `INVALID_UPDATE_VERSION` if the membership has changed since.
   * Undefined skips the check.
   */
  readonly asOfIndex?: number | undefined
}

export interface AlterQuorumResponse {
  /**
   * Set only to `INVALID_UPDATE_VERSION`, after which the caller must read the current membership before retrying. Other errors reject the
   * call, and the same request may be retried.
   */
  readonly error: TidemarkError | undefined
}
