/**
 * Sends Raft messages over gRPC, with one lazily opened stream per controller. A message that cannot be sent immediately is dropped,
 * because Raft retransmits. Snapshots are sent in chunks.
 */
import type * as grpc from '@grpc/grpc-js'
import type { ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import { type QuorumMessage, type QuorumSendResponse, QuorumService } from '../../protocol/gen/tidemark/v1/quorum.ts'
import type { Clock } from '../../runtime/runtime.ts'
import type { PeerChannels } from '../peers/peer-channels.ts'
import { messageToWire } from './quorum-codec.ts'
import type { QuorumReceiver, QuorumSender, QuorumTransport } from './quorum-transport.ts'
import type { Message } from '../raft/messages.ts'
import type { QuorumVoter } from '../requests/requests.ts'

/** Maximum number of messages buffered per controller. */
const WAITING_MAX = 256

/** Size of a snapshot chunk. */
export const SNAPSHOT_PIECE_BYTES = 1024 * 1024

/** Backoff before a broken stream is reopened. */
const RETRY_AFTER_MS = 100

const REJECTION_CODES: ReadonlySet<ErrorCode> = new Set(['DATA_DIR_INVALID', 'INCONSISTENT_CLUSTER_ID', 'QUORUM_REPLACED'])

interface Peer {
  readonly host: string
  readonly port: number
  stream: grpc.ClientWritableStream<QuorumMessage> | undefined
  /** The monotonic time at which the reconnect backoff ends. */
  retryAtMs: number
}

export class GrpcQuorumTransport implements QuorumTransport {
  readonly #receiver: QuorumReceiver
  readonly #clock: Clock
  readonly #channels: PeerChannels
  readonly #peers = new Map<number, Peer>()
  #isClosed = false

  constructor(receiver: QuorumReceiver, clock: Clock, channels: PeerChannels) {
    this.#receiver = receiver
    this.#clock = clock
    this.#channels = channels
  }

  send(to: QuorumVoter, message: Message, sender: QuorumSender): void {
    const stream = this.#streamTo(to)
    if (stream === undefined || stream.writableLength > WAITING_MAX) {
      // Report asynchronously to avoid re-entering the driver while it is sending.
      queueMicrotask(() => this.#reportDropped(to.nodeId, message))
      return
    }
    const wire = { ...messageToWire(message), ...sender, snapshot: Buffer.alloc(0), snapshotBytes: 0 }
    if (message.snapshot === undefined) {
      stream.write(wire)
      return
    }
    const data = Buffer.from(message.snapshot.data)
    for (let at = 0; at < data.length; at += SNAPSHOT_PIECE_BYTES)
      stream.write({ ...wire, snapshot: data.subarray(at, at + SNAPSHOT_PIECE_BYTES), snapshotBytes: data.length })
    queueMicrotask(() => this.#receiver.snapshotSent(to.nodeId, true))
  }

  async close(): Promise<void> {
    this.#isClosed = true
    for (const { stream } of this.#peers.values()) stream?.cancel()
    this.#peers.clear()
  }

  #streamTo({ nodeId, host, port }: QuorumVoter): Peer['stream'] {
    if (this.#isClosed || host === '') return undefined
    let peer = this.#peers.get(nodeId)
    if (peer === undefined || peer.host !== host || peer.port !== port) {
      peer?.stream?.cancel()
      peer = { host, port, stream: undefined, retryAtMs: 0 }
      this.#peers.set(nodeId, peer)
    }
    if (peer.stream === undefined && this.#clock.monotonic() >= peer.retryAtMs) this.#open(nodeId, peer)
    return peer.stream
  }

  #open(nodeId: number, peer: Peer): void {
    const { path, requestSerialize, responseDeserialize } = QuorumService.send
    const client = this.#channels.client(peer)
    const stream: grpc.ClientWritableStream<QuorumMessage> = client.makeClientStreamRequest<QuorumMessage, QuorumSendResponse>(
      path,
      requestSerialize,
      responseDeserialize,
      (error) => {
        if (peer.stream !== stream) return
        peer.stream = undefined
        peer.retryAtMs = this.#clock.monotonic() + RETRY_AFTER_MS
        if (this.#isClosed) return
        // If the peer's address has changed since this stream was opened, do not report a disconnect: the peer may be running at the new
        // address.
        if (this.#peers.get(nodeId) !== peer) this.#receiver.unreachable(nodeId)
        else this.#receiver.disconnected(nodeId, rejectionOf(error, this.#channels))
      },
    )
    // The callback above handles the error. Without a listener, the event would crash the process.
    stream.on('error', () => {})
    peer.stream = stream
  }

  #reportDropped(nodeId: number, { type }: Message): void {
    if (this.#isClosed) return
    this.#receiver.unreachable(nodeId)
    if (type === 'snapshot') this.#receiver.snapshotSent(nodeId, false)
  }
}

/** Returns the error with which the peer rejected this controller, or undefined for a connection failure. */
function rejectionOf(error: grpc.ServiceError | null, channels: PeerChannels): TidemarkError | undefined {
  if (error === null) return undefined
  const known = channels.errorOf(error)
  return REJECTION_CODES.has(known.code) ? known : undefined
}
