/** Replica fetch streams over gRPC. */
import type * as grpc from '@grpc/grpc-js'
import type { PeerAddress, PeerChannels } from '../../../controller/peer-channels.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { ReplicaFetchRequest } from '../../../protocol/gen/tidemark/v1/replica.ts'
import { type ReplicaFetchResponseMessage, replicaService } from '../../../protocol/replica-codec.ts'
import type { ReplicaChannel, ReplicaStream, ReplicaStreamEvents } from './replica-fetcher.ts'

export class GrpcReplicaChannel implements ReplicaChannel {
  readonly #addressOf: (nodeId: number) => PeerAddress | undefined
  readonly #channels: () => Promise<PeerChannels>

  constructor(addressOf: (nodeId: number) => PeerAddress | undefined, channels: () => Promise<PeerChannels>) {
    this.#addressOf = addressOf
    this.#channels = channels
  }

  open(nodeId: number, events: ReplicaStreamEvents): ReplicaStream {
    const stream = new GrpcReplicaStream(events)
    const address = this.#addressOf(nodeId)
    if (address === undefined)
      queueMicrotask(() => stream.break(new TidemarkError('UNAVAILABLE', `the address of node ${nodeId} is not known`)))
    else
      this.#channels()
        .then((channels) => stream.connect(channels, address))
        .catch((error: unknown) => stream.break(TidemarkError.from(error)))
    return stream
  }
}

class GrpcReplicaStream implements ReplicaStream {
  readonly #events: ReplicaStreamEvents
  /** Requests that were sent before the call was open. */
  #queued: ReplicaFetchRequest[] = []
  #call: grpc.ClientDuplexStream<ReplicaFetchRequest, ReplicaFetchResponseMessage> | undefined
  #isClosed = false

  constructor(events: ReplicaStreamEvents) {
    this.#events = events
  }

  connect(channels: PeerChannels, address: PeerAddress): void {
    if (this.#isClosed) return
    const { path, requestSerialize, responseDeserialize } = replicaService.fetch
    const call: grpc.ClientDuplexStream<ReplicaFetchRequest, ReplicaFetchResponseMessage> = channels
      .client(address)
      .makeBidiStreamRequest(path, requestSerialize, responseDeserialize)
    this.#call = call
    call.on('data', (response: ReplicaFetchResponseMessage) => {
      if (!this.#isClosed) this.#events.received(response)
    })
    call.on('error', (error: grpc.ServiceError) => this.break(channels.errorOf(error)))
    call.on('end', () => this.break(new TidemarkError('UNAVAILABLE', 'the leader ended the stream')))
    for (const request of this.#queued.splice(0)) call.write(request)
  }

  send(request: ReplicaFetchRequest): void {
    if (this.#isClosed) return
    if (this.#call === undefined) this.#queued.push(request)
    else this.#call.write(request)
  }

  close(): void {
    this.#isClosed = true
    this.#queued = []
    this.#call?.cancel()
  }

  break(error: Error): void {
    if (this.#isClosed) return
    this.close()
    this.#events.broken(error)
  }
}
