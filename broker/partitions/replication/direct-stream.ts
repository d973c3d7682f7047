/**
 * Replica fetch streams without HTTP/2, which otherwise costs more CPU time than replicating a few small batches.
 *
 * A stream that cannot be opened falls back to gRPC. That covers an older leader, a proxy, and a leader with other TLS or authentication
 * settings, for which the gRPC connection has the fallbacks and the diagnostics.
 */
import { allocateMessage, releaseMessage } from '../../../protocol/bytes/message-pool.ts'
import { formatAddress } from '../../../protocol/naming/addresses.ts'
import { DirectStream } from '../../../protocol/grpc/direct-client.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { ReplicaFetchRequest } from '../../../protocol/gen/tidemark/v1/replica.ts'
import { CHANNEL_OPTIONS, watchRulesOf } from '../../../protocol/grpc/grpc-dial.ts'
import { replicaService } from '../../../protocol/grpc/replica-codec.ts'
import type { TlsClient } from '../../../runtime/tls-client.ts'
import type { ReplicaStream, ReplicaStreamEvents } from './replica-fetcher.ts'

/** How this node authenticates to other nodes. */
export interface NodeCredentials {
  /** The proof of the cluster secret, if there is one. */
  readonly proof: string | undefined
  readonly tls: TlsClient | undefined
}

const CODEC = {
  requestSerialize: replicaService.fetch.requestSerialize,
  responseDeserialize: (message: Buffer) => ({ message, response: replicaService.fetch.responseDeserialize(message) }),
}

export function openDirectStream(
  { host, port }: { readonly host: string; readonly port: number },
  { proof, tls }: NodeCredentials,
  events: ReplicaStreamEvents,
  viaGrpc: () => ReplicaStream,
): ReplicaStream {
  const address = formatAddress(host, port)
  /** The requests to repeat over gRPC. Undefined once the leader has responded. */
  let unanswered: ReplicaFetchRequest[] | undefined = []
  let isUnreachable = false
  const fallBack = (): void => {
    stream = viaGrpc()
    for (const request of unanswered ?? []) stream.send(request)
    unanswered = undefined
  }
  let stream: ReplicaStream = new DirectStream({
    method: 'ReplicaStream',
    address,
    clientId: '',
    authorization: undefined,
    nodeProof: proof,
    tls,
    codec: CODEC,
    allocate: allocateMessage,
    watch: watchRulesOf(CHANNEL_OPTIONS),
    maxBytes: CHANNEL_OPTIONS['grpc.max_receive_message_length'] as number,
    events: {
      message: ({ message, response }) => {
        unanswered = undefined
        events.received(response)
        releaseMessage(message)
      },
      // A leader that is starting or stopping sends a retriable error. The fetcher's next stream is then direct again.
      closed: (error) => (unanswered !== undefined && (isUnreachable || !error.retriable) ? fallBack() : events.broken(error)),
    },
    onUnsupported: fallBack,
    unreachable: (details) => {
      isUnreachable = true
      return new TidemarkError('UNAVAILABLE', `${address}: ${details}`)
    },
  })
  return {
    send(request) {
      unanswered?.push(request)
      stream.send(request)
    },
    close: () => stream.close(),
  }
}
