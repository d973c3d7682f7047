/** Opens replica fetch streams to other nodes: direct streams where possible, and gRPC streams otherwise. */
import type * as grpc from '@grpc/grpc-js'
import type { PeerAddress, PeerChannels } from '../../../controller/peers/peer-channels.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { ReplicaFetchRequest } from '../../../protocol/gen/tidemark/v1/replica.ts'
import { type ReplicaFetchResponseMessage, replicaService } from '../../../protocol/grpc/replica-codec.ts'
import { type NodeCredentials, openDirectStream } from './direct-stream.ts'
import type { ReplicaChannel, ReplicaStream, ReplicaStreamEvents } from './replica-fetcher.ts'

export interface ReplicaChannelParts {
  addressOf(nodeId: number): PeerAddress | undefined
  readonly channels: PeerChannels
  /** Returns the current credentials for a direct stream. Undefined if the node's network does not support direct streams. */
  readonly credentials: (() => NodeCredentials) | undefined
}

export class NetworkReplicaChannel implements ReplicaChannel {
  readonly #parts: ReplicaChannelParts

  constructor(parts: ReplicaChannelParts) {
    this.#parts = parts
  }

  open(nodeId: number, events: ReplicaStreamEvents): ReplicaStream {
    return guarded(events, (guardedEvents) => {
      const { channels, credentials } = this.#parts
      const address = this.#parts.addressOf(nodeId)
      if (address === undefined) throw new TidemarkError('UNAVAILABLE', `the address of node ${nodeId} is not known`)
      const viaGrpc = (): ReplicaStream => guarded(guardedEvents, (inner) => openGrpcStream(channels, address, inner))
      return credentials === undefined ? viaGrpc() : openDirectStream(address, credentials(), guardedEvents, viaGrpc)
    })
  }
}

/** Opens a stream that reports any failure once, after this call has returned, and only while it is not closed. */
function guarded(events: ReplicaStreamEvents, open: (events: ReplicaStreamEvents) => ReplicaStream): ReplicaStream {
  let stream: ReplicaStream | undefined
  let isClosed = false
  const close = (): void => {
    isClosed = true
    stream?.close()
  }
  const received = (response: ReplicaFetchResponseMessage): void => {
    if (!isClosed) events.received(response)
  }
  const broken = (error: Error): void => {
    if (isClosed) return
    close()
    events.broken(error)
  }
  try {
    stream = open({ received, broken })
  } catch (error) {
    queueMicrotask(() => broken(TidemarkError.from(error)))
  }
  return { send: (request) => (isClosed ? undefined : stream?.send(request)), close }
}

function openGrpcStream(channels: PeerChannels, address: PeerAddress, events: ReplicaStreamEvents): ReplicaStream {
  const { path, requestSerialize, responseDeserialize } = replicaService.fetch
  const call: grpc.ClientDuplexStream<ReplicaFetchRequest, ReplicaFetchResponseMessage> = channels
    .client(address)
    .makeBidiStreamRequest(path, requestSerialize, responseDeserialize)
  call.on('data', (response: ReplicaFetchResponseMessage) => events.received(response))
  call.on('error', (error: grpc.ServiceError) => events.broken(channels.errorOf(error)))
  call.on('end', () => events.broken(new TidemarkError('UNAVAILABLE', 'the leader ended the stream')))
  return { send: (request) => void call.write(request), close: () => call.cancel() }
}
