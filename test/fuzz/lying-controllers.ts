/**
 * A fake controller for the node under test. All its responses are valid, except for one fuzzed response (the "lie"), which may be repeated
 * for a second.
 */
import { EventEmitter } from 'node:events'
import * as grpc from '@grpc/grpc-js'
import { encodeErrorDetail, ERROR_TRAILER } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { VERSION_TRAILER } from '../../protocol/grpc/forwarding.ts'
import {
  AllocateProducerIdsResponse,
  AlterPartitionsResponse,
  ControllerService,
  DistrustReplicasResponse,
  type FetchMetadataRequest,
  FetchMetadataResponse,
  type NodeHeartbeatRequest,
  NodeHeartbeatResponse,
  ReadMetadataVersionResponse,
  RegisterNodeResponse,
} from '../../protocol/gen/tidemark/v1/controller.ts'
import { MetadataBatch } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { Dial, GrpcClient } from '../../protocol/grpc/grpc-dial.ts'
import { idOf, nodeOf } from '../controller/fixtures.ts'
import { TOPIC_ID, type TestWorld } from '../log/support.ts'
import { fromPartial } from '../support/partial-messages.ts'

export const CALLS = [
  'registerNode',
  'heartbeat',
  'fetchMetadata',
  'alterPartitions',
  'distrustReplicas',
  'allocateProducerIds',
  'readMetadataVersion',
] as const
export type Call = (typeof CALLS)[number]

export interface Lie {
  readonly call: Call
  /** Whether the first or the second request of this method gets the fuzzed response. */
  readonly at: 0 | 1
  /** If true, retries get the same fuzzed response for one second (`LASTS_MS`). Otherwise it is sent only once. */
  readonly isLasting: boolean
  /** How `bytes` is delivered: as the response message (`answer`), or as the error detail of a failed call (`error`). */
  readonly as: 'answer' | 'error'
  readonly bytes: Buffer
  /** The metadata version in the response's trailer. */
  readonly version: string | undefined
}

export const CLUSTER_ID = idOf(1)
/** The address of the only controller, node 2. The node under test is node 1. */
export const CONTROLLER = { host: 'c2', port: 9092 }
export const NODE_EPOCH = 3
export const PARTITION = { topicId: TOPIC_ID, partition: 0 }

const LASTS_MS = 1000

/** The cluster metadata that the fake controller serves: two nodes, and one topic with one partition. */
export const BATCHES: readonly MetadataBatch[] = [
  { cluster: { clusterId: CLUSTER_ID, featureLevel: 8 } },
  { registerNode: nodeOf(2, { ...CONTROLLER, nodeEpoch: 2 }) },
  { registerNode: nodeOf(1, { nodeEpoch: NODE_EPOCH }) },
  { topic: { name: 'orders', topicId: TOPIC_ID, internal: false } },
  { partition: { ...PARTITION, replicas: [1, 2], isr: [1, 2], leader: 1 } },
].map((record) => {
  const [[$case, value]] = Object.entries(record) as [[string, object]]
  return fromPartial(MetadataBatch, { records: [{ record: { $case, value } as never }] })
})

const FENCED = new TidemarkError('FENCED_NODE_EPOCH')

/** The valid response to each method. */
const VALID_RESPONSES: Readonly<Record<Call, (request: never) => object | TidemarkError>> = {
  registerNode: () => fromPartial(RegisterNodeResponse, { clusterId: CLUSTER_ID, nodeEpoch: NODE_EPOCH }),
  heartbeat: ({ nodeEpoch }: NodeHeartbeatRequest) =>
    nodeEpoch === NODE_EPOCH ? fromPartial(NodeHeartbeatResponse, { metadataVersion: BATCHES.length }) : FENCED,
  fetchMetadata({ fromOffset }: FetchMetadataRequest) {
    const voters = [{ nodeId: 2, directoryId: idOf(2002), ...CONTROLLER }]
    return fromPartial(FetchMetadataResponse, { clusterId: CLUSTER_ID, controllerId: 2, batches: BATCHES.slice(fromOffset), voters })
  },
  alterPartitions: () =>
    fromPartial(AlterPartitionsResponse, {
      partitions: [{ ...PARTITION, state: { ...PARTITION, replicas: [1, 2], isr: [1], leader: 1, partitionEpoch: 1 } }],
    }),
  distrustReplicas: () => fromPartial(DistrustReplicasResponse, { replicas: [PARTITION] }),
  allocateProducerIds: () => fromPartial(AllocateProducerIdsResponse, { firstProducerId: 1000, nextProducerId: 2000 }),
  readMetadataVersion: () => fromPartial(ReadMetadataVersionResponse, { metadataVersion: BATCHES.length }),
}

type Answered = (error: grpc.ServiceError | null, response?: unknown) => void

export class LyingControllers {
  /** Request counts by method. */
  readonly asked = new Map<string, number>()
  /** The number of fuzzed responses sent. */
  toldCount = 0
  #toldAtMs = 0
  #toldOffset = 0
  readonly #world: TestWorld
  readonly #lie: Lie

  constructor(world: TestWorld, lie: Lie) {
    this.#world = world
    this.#lie = lie
  }

  /** Whether the node sent another request after the fuzzed responses. */
  get isAskedAgain(): boolean {
    return (this.asked.get(this.#lie.call) ?? 0) > this.#lie.at + this.toldCount
  }

  readonly dial: Dial = (address) => {
    const isThere = address === `${CONTROLLER.host}:${CONTROLLER.port}`
    return {
      makeUnaryRequest: (
        path: string,
        serialize: (request: unknown) => Buffer,
        _deserialize: unknown,
        request: unknown,
        ...rest: unknown[]
      ) => {
        const answered = rest.at(-1) as Answered
        serialize(request)
        const call = new UnaryCall(answered)
        if (isThere) this.#answer(path.slice(path.lastIndexOf('/') + 1), request, call)
        else call.fail(grpc.status.UNAVAILABLE, 'No connection established. Name resolution failed')
        return call
      },
      close() {},
    } as unknown as GrpcClient
  }

  #answer(method: string, request: unknown, call: UnaryCall): void {
    const name = CALLS.find((one) => one.toLowerCase() === method.toLowerCase())
    if (name === undefined) return call.fail(grpc.status.UNIMPLEMENTED, 'no such call')
    const before = this.asked.get(name) ?? 0
    this.asked.set(name, before + 1)
    const { clock, timers } = this.#world.runtime
    const { fromOffset = 0, maxWaitMs = 0 } = request as Partial<FetchMetadataRequest>
    if (name === this.#lie.call && this.#isLieDue(before, fromOffset, clock.now())) return this.#tell(call)
    const sound = VALID_RESPONSES[name](request as never)
    if (TidemarkError.is(sound)) return call.fail(grpc.status.FAILED_PRECONDITION, sound.code, encodeErrorDetail(sound))
    if (fromOffset < BATCHES.length) return call.succeed(sound)
    // No new metadata: park the request.
    const timer = timers.after(maxWaitMs, () => call.succeed(sound))
    call.once('over', () => timer.cancel())
  }

  /** A poll from a later offset is not a retry: the node has applied the fuzzed metadata, and requests more without a backoff. */
  #isLieDue(before: number, fromOffset: number, nowMs: number): boolean {
    if (before === this.#lie.at) {
      this.#toldAtMs = nowMs
      this.#toldOffset = fromOffset
      return true
    }
    return this.#lie.isLasting && before > this.#lie.at && fromOffset === this.#toldOffset && nowMs < this.#toldAtMs + LASTS_MS
  }

  #tell(call: UnaryCall): void {
    this.toldCount++
    const { as, bytes, version, call: name } = this.#lie
    if (as === 'error') return call.fail(grpc.status.FAILED_PRECONDITION, 'refused', bytes)
    try {
      call.succeed(ControllerService[name].responseDeserialize(bytes) as object, version)
    } catch (error) {
      // Fail the call with INTERNAL, as grpc-js does for an undecodable response.
      call.fail(grpc.status.INTERNAL, `Response message parsing error: ${String(error)}`)
    }
  }
}

/** The subset of a grpc-js call that tidemark uses. It completes once, asynchronously. */
class UnaryCall extends EventEmitter {
  #answered: Answered | undefined

  constructor(answered: Answered) {
    super()
    this.#answered = answered
  }

  succeed(response: object, version?: string): void {
    const metadata = new grpc.Metadata()
    if (version !== undefined) metadata.set(VERSION_TRAILER, version)
    this.#end(null, response, { code: grpc.status.OK, details: '', metadata })
  }

  fail(code: grpc.status, details: string, detail?: Buffer): void {
    const metadata = new grpc.Metadata()
    if (detail !== undefined) metadata.set(ERROR_TRAILER, detail)
    const status = { code, details, metadata }
    this.#end(Object.assign(new Error(details), status), undefined, status)
  }

  cancel(): void {
    this.fail(grpc.status.CANCELLED, 'Cancelled on client')
  }

  #end(error: grpc.ServiceError | null, response: unknown, status: grpc.StatusObject): void {
    const answered = this.#answered
    this.#answered = undefined
    if (answered === undefined) return
    this.emit('over')
    setImmediate(() => {
      answered(error, response)
      this.emit('status', status)
    })
  }
}
