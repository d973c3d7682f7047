/**
 * The requests that the active controller handles. `controller.proto` and `cluster.proto` document them.
 *
 * A call rejects if it fails as a whole. The entries of a request succeed or fail individually, and a failed entry has an `error` in the
 * response. Responses list entries in request order.
 */
import type * as cluster from '../../protocol/gen/tidemark/v1/cluster.ts'
import type * as controller from '../../protocol/gen/tidemark/v1/controller.ts'
import type { Internal } from '../../protocol/grpc/entry-errors.ts'

export type { QuorumMember, QuorumObserver } from '../../protocol/gen/tidemark/v1/cluster.ts'
export type { ClusterTime, DistrustedReplica, LogReport, ReplicaState, SpaceReport } from '../../protocol/gen/tidemark/v1/controller.ts'

type Methods = typeof controller.ControllerService & typeof cluster.ClusterService

/** The methods of both services, except those that a node answers itself. */
export type ControllerCall = Exclude<
  keyof Methods,
  'probeNode' | 'fetchMetadata' | 'describeCluster' | 'describeTopics' | 'describeConfigs' | 'initProducer'
>

export type ControllerCalls = {
  readonly [Call in ControllerCall]: (request: RequestOf<Call>, signal?: AbortSignal) => Promise<ResponseOf<Call>>
}

export type WireRequestOf<Call extends ControllerCall> = ReturnType<Methods[Call]['requestDeserialize']>
export type WireResponseOf<Call extends ControllerCall> = ReturnType<Methods[Call]['responseDeserialize']>

export type RequestOf<Call extends ControllerCall> = Call extends keyof OwnRequests ? OwnRequests[Call] : Internal<WireRequestOf<Call>>
export type ResponseOf<Call extends ControllerCall> = Call extends keyof OwnResponses
  ? OwnResponses[Call]
  : Internal<Omit<WireResponseOf<Call>, 'error'>>

/** A message with some fields replaced. */
type With<Message, Fields> = Internal<Omit<Message, keyof Fields>> & Readonly<Fields>

/** Prevents a delayed request from overwriting changes made after this metadata version. Undefined or 0 skips the check. */
interface AsOf {
  asOfVersion?: number | undefined
}

/**
 * The requests that differ from their messages: callers omit defaults, and give enum values by name. A name is undefined if this version
 * does not know the value. `request-codec.ts` converts them.
 */
export interface OwnRequests {
  heartbeat: With<controller.NodeHeartbeatRequest, { logs?: readonly controller.LogReport[]; unreachable?: AlterPartition['isr'] }>
  createTopics: With<cluster.CreateTopicsRequest, { topics: readonly CreateTopic[] }>
  deleteTopics: With<cluster.DeleteTopicsRequest, AsOf>
  growTopics: With<cluster.GrowTopicsRequest, AsOf & { topics: readonly GrowTopic[] }>
  alterConfigs: With<cluster.AlterConfigsRequest, AsOf & { resources: readonly AlterConfig[] }>
  electLeaders: With<cluster.ElectLeadersRequest, { type: 'preferred' | 'unclean' | undefined }>
  alterNodes: With<cluster.AlterNodesRequest, { nodes: readonly AlterNode[] }>
  alterQuorum: With<cluster.AlterQuorumRequest, { action: 'add' | 'remove' | undefined }>
}

interface OwnResponses {
  createTopics: { readonly topics: readonly CreateTopicResult[] }
  alterConfigs: { readonly resources: readonly AlterConfigResult[] }
  /** The error is `INVALID_UPDATE_VERSION`, after which the caller must read the membership again. Other errors reject the call. */
  alterQuorum: Internal<cluster.AlterQuorumResponse>
}

/** The replica assignment of each new partition, preferred leader first. If undefined, the controller assigns the replicas. */
interface Placed {
  places?: readonly (readonly number[])[] | undefined
}

/** The counts default to the cluster's settings. */
export type CreateTopic = With<cluster.CreateTopic, Placed & { partitions?: number | undefined; replicas?: number | undefined }>
/** On error, only `name` is set. */
export type CreateTopicResult = TopicResult & Partial<With<cluster.CreateTopicResult, { topicId: string }>>
export type GrowTopic = With<cluster.GrowTopic, Placed>
export type TopicResult = Internal<cluster.TopicResult>
export type TopicResults = ResponseOf<'deleteTopics'>

export type ConfigResource = With<cluster.ConfigResource, { scope: 'topic' | 'node' | 'group' | 'cluster' | undefined }>
export type AlterConfig = With<cluster.AlterConfig, { resource: ConfigResource | undefined }>
export type AlterConfigResult = With<cluster.AlterConfigResult, { resource: ConfigResource | undefined }>

export type AlterNode = With<cluster.AlterNode, { action: 'drain' | 'undrain' | 'remove' | undefined }>
export type AlterNodeResult = Internal<cluster.AlterNodeResult>
export type ElectLeaderResult = Internal<cluster.ElectLeaderResult>
export type DistrustReplicaResult = Internal<controller.DistrustReplicaResult>
export type AlterPartition = Internal<controller.AlterPartition>
export type AlterPartitionResult = Internal<controller.AlterPartitionResult>
export type ReassignPartition = Internal<cluster.ReassignPartition>
export type ReassignResult = Internal<cluster.ReassignResult>
export type Reassignment = Internal<cluster.Reassignment>

/** Identifies one incarnation (process run) of a node. `clusterId` is empty if it has not joined a cluster yet. */
export type NodeIncarnation = Pick<HeartbeatRequest, 'clusterId' | 'nodeId' | 'nodeEpoch'>
/** A quorum member's address and directory id. */
export type QuorumVoter = Readonly<controller.VoterDescription>
/** How recently a node was in contact with the quorum leader, and caught up. */
export type FollowerAges = Pick<cluster.QuorumObserver, 'contactAgeMs' | 'caughtUpAgeMs'>

export type RegisterNodeRequest = RequestOf<'registerNode'>
export type HeartbeatRequest = RequestOf<'heartbeat'>
export type HeartbeatResponse = ResponseOf<'heartbeat'>
export type CommitArchivesResponse = ResponseOf<'commitArchives'>
export type DeleteTopicsRequest = RequestOf<'deleteTopics'>
export type DescribeQuorumResponse = ResponseOf<'describeQuorum'>
export type AlterQuorumRequest = RequestOf<'alterQuorum'>
