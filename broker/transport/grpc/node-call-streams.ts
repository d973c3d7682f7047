/**
 * Forwards the calls on the path of every record or job over direct streams, because a unary gRPC call costs more than a durable write.
 * gRPC carries them until a stream is ready, and to a node that cannot serve one.
 */
import type { PeerAddress } from '../../../controller/peers/peer-channels.ts'
import { formatAddress } from '../../../protocol/naming/addresses.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { CALL_STREAM_CODEC, CallStream, STREAMED_WAIT_MS_MAX } from '../../../protocol/grpc/call-stream.ts'
import { DirectStream } from '../../../protocol/grpc/direct-client.ts'
import { CHANNEL_OPTIONS, watchRulesOf } from '../../../protocol/grpc/grpc-dial.ts'
import type { Runtime } from '../../../runtime/runtime.ts'
import type { NodeCredentials } from '../../partitions/replication/direct-stream.ts'
import type { MethodName } from '../../records/method.ts'
import type { Hop } from '../../records/remote-node.ts'
import { CODECS } from './codecs.ts'

export const STREAMED_NODE_METHODS: readonly MethodName[] = ['Log/Produce', 'Queues/Work', 'QueueCoordinator/Decide', 'Jobs/DescribeJobs']

/** The minimum time between two attempts to open the same stream. */
const REOPEN_MS = 5000

export class NodeCallStreams {
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>
  readonly #credentials: () => NodeCredentials
  /** By address and method. Each method has its own stream, so that waits for jobs cannot block the rounds that finish them. */
  readonly #streams = new Map<string, { readonly stream: CallStream; readonly openedMs: number }>()
  #isClosed = false

  constructor(runtime: Pick<Runtime, 'clock' | 'timers'>, credentials: () => NodeCredentials) {
    this.#runtime = runtime
    this.#credentials = credentials
  }

  /** Returns undefined if the call must use gRPC. That includes a long poll other than `Work`, which alone can be cancelled. */
  call({ host, port }: PeerAddress, name: MethodName, request: unknown, hop: Hop): Promise<unknown> | undefined {
    if (this.#isClosed || hop.signal.aborted || !STREAMED_NODE_METHODS.includes(name)) return undefined
    if (name !== 'Queues/Work' && ((request as { maxWaitMs?: number }).maxWaitMs ?? 0) > STREAMED_WAIT_MS_MAX) return undefined
    const method = CODECS[name]
    const address = formatAddress(host, port)
    const key = address + name
    const known = this.#streams.get(key)
    if (known?.stream.isReady === true && known.stream.accepts(method)) return known.stream.call(method, request, hop.timeoutMs, hop)
    const nowMs = this.#runtime.clock.monotonic()
    if (known === undefined || (known.stream.isClosed && nowMs - known.openedMs >= REOPEN_MS))
      this.#streams.set(key, { stream: this.#open(address), openedMs: nowMs })
    return undefined
  }

  close(reason: TidemarkError): void {
    this.#isClosed = true
    for (const { stream } of this.#streams.values()) stream.close(reason)
  }

  #open(address: string): CallStream {
    const { proof, tls } = this.#credentials()
    return new CallStream(
      address,
      undefined,
      this.#runtime.timers,
      (events) =>
        new DirectStream({
          method: 'NodeCallStream',
          address,
          clientId: '',
          authorization: undefined,
          nodeProof: proof,
          tls,
          codec: CALL_STREAM_CODEC,
          watch: watchRulesOf(CHANNEL_OPTIONS),
          maxBytes: CHANNEL_OPTIONS['grpc.max_receive_message_length'] as number,
          events,
          onUnsupported: () => events.closed(new TidemarkError('UNSUPPORTED')),
          unreachable: (details) => new TidemarkError('UNAVAILABLE', details),
        }),
    )
  }
}
