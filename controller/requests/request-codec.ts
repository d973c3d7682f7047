/** Converts the requests and responses of `requests.ts` to and from their messages, for forwarding nodes and for the services. */
import type { MethodDefinition } from '@grpc/grpc-js'
import { ClusterService, ConfigScope, ElectionType, NodeAction, QuorumAction } from '../../protocol/gen/tidemark/v1/cluster.ts'
import type { ConfigResource as ResourceMessage, ReplicaPlaces } from '../../protocol/gen/tidemark/v1/cluster.ts'
import { ControllerService } from '../../protocol/gen/tidemark/v1/controller.ts'
import type { ErrorDetail } from '../../protocol/gen/tidemark/v1/errors.ts'
import { decodeErrors, encodeErrors, type Internal } from '../../protocol/grpc/entry-errors.ts'
import { fromErrorDetail } from '../../protocol/grpc/error-wire.ts'
import type { ConfigResource, ControllerCall, OwnRequests, RequestOf, ResponseOf, WireRequestOf, WireResponseOf } from './requests.ts'

const METHODS = { ...ControllerService, ...ClusterService }

export function methodOf<Call extends ControllerCall>(call: Call): MethodDefinition<WireRequestOf<Call>, WireResponseOf<Call>> {
  return METHODS[call] as unknown as MethodDefinition<WireRequestOf<Call>, WireResponseOf<Call>>
}

export function encodeRequest<Call extends ControllerCall>(call: Call, request: RequestOf<Call>): WireRequestOf<Call> {
  return (codecOf(call)?.encodeRequest(request) ?? request) as WireRequestOf<Call>
}

export function decodeRequest<Call extends ControllerCall>(call: Call, message: WireRequestOf<Call>): RequestOf<Call> {
  return (codecOf(call)?.decodeRequest?.(message) ?? message) as RequestOf<Call>
}

export function encodeResponse<Call extends ControllerCall>(call: Call, response: ResponseOf<Call>): WireResponseOf<Call> {
  return encodeErrors<object>(codecOf(call)?.encodeResponse?.(response) ?? response) as WireResponseOf<Call>
}

/** Throws the message's error if the whole call failed. */
export function decodeResponse<Call extends ControllerCall>(call: Call, message: WireResponseOf<Call>): ResponseOf<Call> {
  const { error } = message as { readonly error?: ErrorDetail }
  if (error !== undefined && call !== 'alterQuorum') throw fromErrorDetail(error)
  const response = decodeErrors(message)
  return (codecOf(call)?.decodeResponse?.(response) ?? response) as ResponseOf<Call>
}

/** Converts everything but the errors. An omitted function means that the message needs no change. */
interface Codec<Call extends ControllerCall> {
  encodeRequest(request: RequestOf<Call>): Internal<WireRequestOf<Call>>
  decodeRequest?(message: WireRequestOf<Call>): RequestOf<Call>
  encodeResponse?(response: ResponseOf<Call>): Internal<WireResponseOf<Call>>
  decodeResponse?(message: Internal<WireResponseOf<Call>>): ResponseOf<Call>
}

function codecOf<Call extends ControllerCall>(call: Call): Codec<Call> | undefined {
  return (CODECS as Record<string, unknown>)[call] as Codec<Call> | undefined
}

const CODECS: { readonly [Call in keyof OwnRequests]: Codec<Call> } = {
  heartbeat: { encodeRequest: ({ logs = [], unreachable = [], ...request }) => ({ ...request, logs, unreachable }) },
  createTopics: {
    encodeRequest: ({ topics, ...request }) => ({
      ...request,
      topics: topics.map(({ partitions = 0, replicas = 0, ...topic }) => ({ ...encodePlaces(topic), partitions, replicas })),
    }),
    decodeRequest: ({ topics, ...request }) => ({
      ...request,
      topics: topics.map((one) => ({ ...decodePlaces(one), partitions: one.partitions || undefined, replicas: one.replicas || undefined })),
    }),
    encodeResponse: ({ topics }) => ({
      topics: topics.map((one) => ({ partitions: 0, replicas: 0, ...one, topicId: Buffer.from(one.topicId ?? '', 'base64url') })),
    }),
    decodeResponse: ({ topics }) => ({
      topics: topics.map((one) =>
        one.error ? { name: one.name, error: one.error } : { ...one, topicId: one.topicId.toString('base64url') },
      ),
    }),
  },
  deleteTopics: { encodeRequest: ({ asOfVersion = 0, ...request }) => ({ ...request, asOfVersion }) },
  growTopics: {
    encodeRequest: ({ topics, asOfVersion = 0, ...request }) => ({ ...request, asOfVersion, topics: topics.map(encodePlaces) }),
    decodeRequest: ({ topics, ...request }) => ({ ...request, topics: topics.map(decodePlaces) }),
  },
  alterConfigs: {
    encodeRequest: ({ resources, asOfVersion = 0, ...request }) => ({ ...request, asOfVersion, resources: resources.map(encodeScope) }),
    decodeRequest: ({ resources, ...request }) => ({ ...request, resources: resources.map(decodeScope) }),
    encodeResponse: ({ resources }) => ({ resources: resources.map(encodeScope) }),
    decodeResponse: ({ resources }) => ({ resources: resources.map(decodeScope) }),
  },
  electLeaders: {
    encodeRequest: (request) => ({ ...request, type: encodeName(ElectionType, request.type) }),
    decodeRequest: (request) => ({ ...request, type: decodeName(ElectionType, request.type) }),
  },
  alterNodes: {
    encodeRequest: (request) => ({
      ...request,
      nodes: request.nodes.map((one) => ({ ...one, action: encodeName(NodeAction, one.action) })),
    }),
    decodeRequest: (request) => ({
      ...request,
      nodes: request.nodes.map((one) => ({ ...one, action: decodeName(NodeAction, one.action) })),
    }),
  },
  alterQuorum: {
    encodeRequest: (request) => ({ ...request, action: encodeName(QuorumAction, request.action) }),
    decodeRequest: (request) => ({ ...request, action: decodeName(QuorumAction, request.action) }),
  },
}

function encodePlaces<Topic extends { readonly places?: readonly (readonly number[])[] | undefined }>({ places = [], ...topic }: Topic) {
  return { ...topic, places: places.map((nodeIds) => ({ nodeIds })) }
}

function decodePlaces<Topic extends { readonly places: readonly ReplicaPlaces[] }>({ places, ...topic }: Topic) {
  return { ...topic, places: places.length === 0 ? undefined : places.map(({ nodeIds }) => nodeIds) }
}

function encodeScope<Entry extends { readonly resource: ConfigResource | undefined }>({ resource, ...entry }: Entry) {
  return { ...entry, resource: resource && { name: resource.name, scope: encodeName(ConfigScope, resource.scope) } }
}

function decodeScope<Entry extends { readonly resource: ResourceMessage | undefined }>({ resource, ...entry }: Entry) {
  return { ...entry, resource: resource && decodeResource(resource) }
}

export function decodeResource({ scope, name }: ResourceMessage): ConfigResource {
  return { scope: decodeName(ConfigScope, scope), name }
}

type Enum = Readonly<Record<string, number>>
type NameOf<Values> = Lowercase<Exclude<keyof Values & string, 'UNSPECIFIED'>>

/** An unknown value becomes -1 in an enum whose 0 is a real member. */
function encodeName<Values extends Enum>(values: Values, name: NameOf<Values> | undefined): Values[keyof Values] {
  return (values[name?.toUpperCase() ?? 'UNSPECIFIED'] ?? -1) as Values[keyof Values]
}

/** Returns the lower-case name of an enum value, or undefined if it is unspecified or unknown to this version. */
function decodeName<Values extends Enum>(values: Values, value: number): NameOf<Values> | undefined {
  const name = Object.keys(values).find((key) => key !== 'UNSPECIFIED' && values[key] === value)
  return name?.toLowerCase() as NameOf<Values> | undefined
}
