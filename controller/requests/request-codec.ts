/**
 * Converts the requests and responses of `requests.ts` to and from their protobuf types. It is used both by nodes that forward requests and
 * by the services that handle them.
 *
 * Values that have the same shape in both forms are passed through without copying.
 */
import type { MethodDefinition } from '@grpc/grpc-js'
import { fromErrorDetail, toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import type { TidemarkError } from '../../protocol/errors.ts'
import {
  ClusterService,
  ConfigScope,
  ElectionType,
  NodeAction,
  QuorumAction,
  type ReplicaPlaces,
} from '../../protocol/gen/tidemark/v1/cluster.ts'
import { ControllerService } from '../../protocol/gen/tidemark/v1/controller.ts'
import type { ErrorDetail } from '../../protocol/gen/tidemark/v1/errors.ts'
import type {
  AlterConfigResult,
  ConfigResource,
  ControllerCall,
  ControllerCalls,
  CreateTopic,
  RequestOf,
  ResponseOf,
  TopicResults,
} from './requests.ts'

const METHODS = { ...ControllerService, ...ClusterService }

export type WireRequestOf<Call extends ControllerCall> = ReturnType<(typeof METHODS)[Call]['requestDeserialize']>
export type WireResponseOf<Call extends ControllerCall> = ReturnType<(typeof METHODS)[Call]['responseDeserialize']>

interface Codec<Call extends ControllerCall> {
  readonly encodeRequest: (request: RequestOf<Call>) => WireRequestOf<Call>
  readonly decodeRequest: (request: WireRequestOf<Call>) => RequestOf<Call>
  readonly encodeResponse: (response: ResponseOf<Call>) => WireResponseOf<Call>
  /** Converts a protobuf response to the internal type. Throws the response's error if the whole call failed. */
  readonly decodeResponse: (response: WireResponseOf<Call>) => ResponseOf<Call>
}

export function methodOf<Call extends ControllerCall>(call: Call): MethodDefinition<WireRequestOf<Call>, WireResponseOf<Call>> {
  return METHODS[call] as unknown as MethodDefinition<WireRequestOf<Call>, WireResponseOf<Call>>
}

/** Returns a gRPC handler that passes `call` to the method of the same name of a controller. */
export function toWireHandler<Call extends ControllerCall>(
  call: Call,
  controller: () => ControllerCalls,
): (request: WireRequestOf<Call>, signal: AbortSignal) => Promise<WireResponseOf<Call>> {
  const { decodeRequest, encodeResponse }: Codec<Call> = CODECS[call]
  return async (request, signal) => {
    const local = controller()
    const method = local[call] as (request: RequestOf<Call>, signal: AbortSignal) => Promise<ResponseOf<Call>>
    return encodeResponse(await method.call(local, decodeRequest(request), signal))
  }
}

/** The default codec. The compiler rejects it where the two forms of a message differ, so a codec overrides only those conversions. */
const PASS_THROUGH = { encodeRequest: same, decodeRequest: same, encodeResponse: same, decodeResponse: same }

/** The default codec for a response that has an `error` field for the whole call. */
const WITH_ERROR_FIELD = { ...PASS_THROUGH, encodeResponse: withoutError, decodeResponse: throwIfError }

export const CODECS: { readonly [Call in ControllerCall]: Codec<Call> } = {
  alterMirror: PASS_THROUGH,
  alterRoute: PASS_THROUGH,
  alterTopology: PASS_THROUGH,
  describeQuorum: PASS_THROUGH,
  listReassignments: PASS_THROUGH,
  raiseFeatureLevel: PASS_THROUGH,
  allocateSchemaId: PASS_THROUGH,
  readMetadataVersion: PASS_THROUGH,
  restoreMetadata: PASS_THROUGH,
  allocateProducerIds: WITH_ERROR_FIELD,
  alterAccess: WITH_ERROR_FIELD,
  alterPush: WITH_ERROR_FIELD,
  registerNode: WITH_ERROR_FIELD,
  heartbeat: {
    ...WITH_ERROR_FIELD,
    encodeRequest: ({ logs = [], unreachable = [], ...request }) => ({ ...request, logs: same(logs), unreachable: same(unreachable) }),
  },
  alterPartitions: {
    ...PASS_THROUGH,
    encodeResponse: ({ partitions }) => ({ error: undefined, partitions: partitions.map(encodeEntry) }),
    decodeResponse: (response) => ({ partitions: throwIfError(response).partitions.map(decodeEntry) }),
  },
  distrustReplicas: {
    ...PASS_THROUGH,
    encodeResponse: ({ replicas }) => ({ error: undefined, replicas: replicas.map(encodeEntry) }),
    decodeResponse: (response) => ({ replicas: throwIfError(response).replicas.map(decodeEntry) }),
  },
  commitArchives: {
    ...PASS_THROUGH,
    encodeResponse: ({ results }) => ({ results: results.map(encodeEntry) }),
    decodeResponse: ({ results }) => ({ results: results.map(decodeEntry) }),
  },

  createTopics: {
    encodeRequest: ({ topics, ...request }) => ({
      ...request,
      topics: topics.map(({ partitions = 0, replicas = 0, places, ...topic }) => ({
        ...topic,
        partitions,
        replicas,
        places: encodePlaces(places),
      })),
    }),
    decodeRequest: ({ topics, ...request }) => ({
      ...request,
      topics: topics.map(({ partitions, replicas, places, ...topic }) => ({
        ...topic,
        partitions: partitions || undefined,
        replicas: replicas || undefined,
        places: decodePlaces(places),
      })),
    }),
    encodeResponse: ({ topics }) => ({
      topics: topics.map(({ name, error, topicId = '', partitions = 0, replicas = 0 }) => ({
        name,
        error: toErrorDetail(error),
        topicId: Buffer.from(topicId, 'base64url'),
        partitions,
        replicas,
      })),
    }),
    decodeResponse: ({ topics }) => ({
      topics: topics.map(({ name, error, topicId, partitions, replicas }) =>
        error === undefined
          ? { name, error, topicId: topicId.toString('base64url'), partitions, replicas }
          : { name, error: fromErrorDetail(error) },
      ),
    }),
  },
  deleteTopics: {
    encodeRequest: ({ names, asOfVersion = 0, finalUploads }) => ({ names: same(names), asOfVersion, finalUploads }),
    decodeRequest: same,
    encodeResponse: encodeTopicResults,
    decodeResponse: decodeTopicResults,
  },
  growTopics: {
    encodeRequest: ({ topics, validateOnly, asOfVersion = 0 }) => ({
      topics: topics.map(({ places, ...topic }) => ({ ...topic, places: encodePlaces(places) })),
      validateOnly,
      asOfVersion,
    }),
    decodeRequest: ({ topics, ...request }) => ({
      ...request,
      topics: topics.map(({ places, ...topic }) => ({ ...topic, places: decodePlaces(places) })),
    }),
    encodeResponse: encodeTopicResults,
    decodeResponse: decodeTopicResults,
  },
  alterConfigs: {
    encodeRequest: ({ resources, validateOnly, asOfVersion = 0, owner }) => ({
      owner,
      resources: resources.map(({ resource, set, reset }) => ({
        resource: resource && encodeResource(resource),
        set: same(set),
        reset: same(reset),
      })),
      validateOnly,
      asOfVersion,
    }),
    decodeRequest: ({ resources, ...request }) => ({
      ...request,
      resources: resources.map(({ resource, ...changes }) => ({ ...changes, resource: resource && decodeResource(resource) })),
    }),
    encodeResponse: ({ resources }) => ({
      resources: resources.map(({ resource, error }) => ({ resource: resource && encodeResource(resource), error: toErrorDetail(error) })),
    }),
    decodeResponse: ({ resources }) => ({
      resources: resources.map(
        ({ resource, error }): AlterConfigResult => ({ resource: resource && decodeResource(resource), error: fromErrorDetail(error) }),
      ),
    }),
  },

  electLeaders: {
    encodeRequest: ({ type, topics, ...request }) => ({
      ...request,
      type: type === undefined ? (UNKNOWN as ElectionType) : ELECTION_TYPES[type],
      topics: same(topics),
    }),
    decodeRequest: ({ type, ...request }) => ({ ...request, type: decodeName(ELECTION_TYPES, type) }),
    encodeResponse: ({ partitions }) => ({ partitions: partitions.map(encodeEntry) }),
    decodeResponse: ({ partitions }) => ({ partitions: partitions.map(decodeEntry) }),
  },
  reassign: {
    ...PASS_THROUGH,
    encodeResponse: ({ partitions, ...rest }) => ({ ...rest, partitions: partitions.map(encodeEntry) }),
    decodeResponse: ({ partitions, ...rest }) => ({ ...rest, partitions: partitions.map(decodeEntry) }),
  },
  alterNodes: {
    encodeRequest: ({ nodes, ...request }) => ({
      ...request,
      nodes: nodes.map(({ action, ...node }) => ({
        ...node,
        action: action === undefined ? NodeAction.UNSPECIFIED : NODE_ACTIONS[action],
      })),
    }),
    decodeRequest: ({ nodes, ...request }) => ({
      ...request,
      nodes: nodes.map(({ action, ...node }) => ({ ...node, action: decodeName(NODE_ACTIONS, action) })),
    }),
    encodeResponse: ({ nodes }) => ({ nodes: nodes.map(encodeEntry) }),
    decodeResponse: ({ nodes }) => ({ nodes: nodes.map(decodeEntry) }),
  },

  alterQuorum: {
    encodeRequest: ({ action, ...request }) => ({
      ...request,
      action: action === undefined ? QuorumAction.UNSPECIFIED : QUORUM_ACTIONS[action],
    }),
    decodeRequest: ({ action, ...request }) => ({ ...request, action: decodeName(QUORUM_ACTIONS, action) }),
    encodeResponse: encodeEntry,
    decodeResponse: decodeEntry,
  },
}

/** Removes `readonly` recursively. The generated protobuf types require mutable arrays, although encoding never modifies them. */
type Mutable<Value> = Value extends Uint8Array ? Value : { -readonly [Key in keyof Value]: Mutable<Value[Key]> }

function same<Value>(value: Value): Mutable<Value> {
  return value as Mutable<Value>
}

function withoutError<Response extends object>(response: Response): Omit<Response, 'error'> & { error: undefined } {
  return { ...response, error: undefined }
}

function throwIfError<Response extends { readonly error: ErrorDetail | undefined }>({
  error,
  ...response
}: Response): Omit<Response, 'error'> {
  if (error !== undefined) throw fromErrorDetail(error)
  return response
}

function encodeEntry<Entry extends { readonly error: TidemarkError | undefined }>(
  entry: Entry,
): Omit<Entry, 'error'> & { error: ErrorDetail | undefined } {
  return { ...entry, error: toErrorDetail(entry.error) }
}

function decodeEntry<Entry extends { readonly error: ErrorDetail | undefined }>(
  entry: Entry,
): Omit<Entry, 'error'> & { error: TidemarkError | undefined } {
  return { ...entry, error: fromErrorDetail(entry.error) }
}

function encodePlaces(places: CreateTopic['places'] = []): ReplicaPlaces[] {
  return places.map((nodeIds) => ({ nodeIds: [...nodeIds] }))
}

function decodePlaces(places: readonly ReplicaPlaces[]): CreateTopic['places'] {
  return places.length === 0 ? undefined : places.map(({ nodeIds }) => nodeIds)
}

function encodeTopicResults({ topics }: TopicResults): WireResponseOf<'deleteTopics'> {
  return { topics: topics.map(encodeEntry) }
}

function decodeTopicResults({ topics }: WireResponseOf<'deleteTopics'>): TopicResults {
  return { topics: topics.map(decodeEntry) }
}

/** The wire value for an unknown enum member, in enums where 0 is a real member. */
const UNKNOWN = -1 as number

const SCOPES = { topic: ConfigScope.TOPIC, node: ConfigScope.NODE, group: ConfigScope.GROUP, cluster: ConfigScope.CLUSTER }
const ELECTION_TYPES = { preferred: ElectionType.PREFERRED, unclean: ElectionType.UNCLEAN }
const NODE_ACTIONS = { drain: NodeAction.DRAIN, undrain: NodeAction.UNDRAIN, remove: NodeAction.REMOVE }
const QUORUM_ACTIONS = { add: QuorumAction.ADD, remove: QuorumAction.REMOVE }

/** Returns the name of a protobuf enum value, or undefined if this version does not know the value. */
function decodeName<Name extends string>(values: Readonly<Record<Name, number>>, value: number): Name | undefined {
  return (Object.keys(values) as Name[]).find((name) => values[name] === value)
}

function encodeResource({ scope, name }: ConfigResource): { scope: ConfigScope; name: string } {
  return { scope: scope === undefined ? (UNKNOWN as ConfigScope) : SCOPES[scope], name }
}

export function decodeResource({ scope, name }: { scope: ConfigScope; name: string }): ConfigResource {
  return { scope: decodeName(SCOPES, scope), name }
}
