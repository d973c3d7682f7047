/** Opens replica fetch streams to other nodes: direct streams where possible, and gRPC streams otherwise. */
import type * as grpc from '@grpc/grpc-js'
import type { PeerAddress, PeerChannels } from '../../../controller/peers/peer-channels.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { ReplicaFetchRequest } from '../../../protocol/gen/tidemark/v1/replica.ts'
import { type ReplicaFetchResponseMessage, replicaService } from '../../../protocol/grpc/replica-codec.ts'
import type { NodeCredentials } from './direct-stream.ts'
import type { ReplicaChannel, ReplicaStream, ReplicaStreamEvents } from './replica-fetcher.ts'

export interface ReplicaChannelParts {
  addressOf(nodeId: number): PeerAddress | undefined
  channels(): Promise<PeerChannels>
  /** Returns the current credentials for a direct stream. Undefined if the node's network does not support direct streams. */
  readonly credentials: (() => NodeCredentials) | undefined
}

export class NetworkReplicaChannel implements ReplicaChannel {
  readonly #parts: ReplicaChannelParts

  constructor(parts: ReplicaChannelParts) {
    this.#parts = parts
  }

  open(nodeId: number, events: ReplicaStreamEvents): ReplicaStream {
    return new PendingStream(events, (guarded) => this.#connect(nodeId, guarded))
  }

  /** Loads the code for the connection, and returns a function that opens it. */
  async #connect(nodeId: number, events: ReplicaStreamEvents): Promise<() => ReplicaStream> {
    const { credentials } = this.#parts
    const address = this.#parts.addressOf(nodeId)
    if (address === undefined) throw new TidemarkError('UNAVAILABLE', `the address of node ${nodeId} is not known`)
    const channels = await this.#parts.channels()
    if (credentials === undefined) return () => openGrpcStream(channels, address, events)
    const { openDirectStream } = await import('./direct-stream.ts')
    const viaGrpc = (): ReplicaStream => new PendingStream(events, async (guarded) => () => openGrpcStream(channels, address, guarded))
    return () => openDirectStream(address, credentials(), events, viaGrpc)
  }
}

/** A stream that queues requests until it is open, and that reports any failure once and only while it is not closed. */
class PendingStream implements ReplicaStream {
  #queued: ReplicaFetchRequest[] = []
  #stream: ReplicaStream | undefined
  #isClosed = false

  constructor(events: ReplicaStreamEvents, connect: (events: ReplicaStreamEvents) => Promise<() => ReplicaStream>) {
    const received = (response: ReplicaFetchResponseMessage): void => {
      if (!this.#isClosed) events.received(response)
    }
    const broken = (error: Error): void => {
      if (this.#isClosed) return
      this.close()
      events.broken(error)
    }
    connect({ received, broken })
      .then((open) => {
        if (this.#isClosed) return
        this.#stream = open()
        for (const request of this.#queued.splice(0)) this.#stream.send(request)
      })
      .catch((error: unknown) => broken(TidemarkError.from(error)))
  }

  send(request: ReplicaFetchRequest): void {
    if (this.#isClosed) return
    if (this.#stream === undefined) this.#queued.push(request)
    else this.#stream.send(request)
  }

  close(): void {
    this.#isClosed = true
    this.#queued = []
    this.#stream?.close()
  }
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
