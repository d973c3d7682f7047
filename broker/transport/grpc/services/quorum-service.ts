/** The `Quorum` service, which receives Raft messages from the other controllers. */
import * as grpc from '@grpc/grpc-js'
import { messageFromWire } from '../../../../controller/quorum/quorum-codec.ts'
import type { QuorumReceiver } from '../../../../controller/quorum/quorum-transport.ts'
import { TidemarkError } from '../../../../protocol/errors.ts'
import type { QuorumMessage, QuorumServer } from '../../../../protocol/gen/tidemark/v1/quorum.ts'
import { statusOf } from '../status.ts'

/** The size limit of a Raft snapshot. A snapshot whose declared size is larger is rejected. */
const SNAPSHOT_BYTES_MAX = 1024 * 1024 * 1024

/** `receiver` returns undefined if this node is not a controller, or its controller has not started yet. */
export function createQuorumService(receiver: () => QuorumReceiver | undefined): QuorumServer {
  return {
    send(call, callback) {
      // Send the response headers immediately. Until they arrive, the sender's grpc-js retains every message for a retry, and each message
      // keeps a whole slab of the Node.js buffer pool in memory.
      call.sendMetadata(new grpc.Metadata())
      const pieces = new SnapshotPieces()
      let isEnded = false
      const end = (error: unknown): void => {
        if (isEnded) return
        isEnded = true
        if (error === undefined) callback(null, {})
        else callback(statusOf(error))
      }
      call.on('data', (wire: QuorumMessage) => {
        if (isEnded) return
        try {
          receive(wire, pieces, receiver())
        } catch (error) {
          end(error)
        }
      })
      call.on('end', () => end(undefined))
      call.on('error', (error: grpc.ServiceError) => end(error))
      call.on('cancelled', () => end(undefined))
    },
  }
}

function receive(wire: QuorumMessage, pieces: SnapshotPieces, receiver: QuorumReceiver | undefined): void {
  if (receiver === undefined)
    throw new TidemarkError('UNAVAILABLE', 'the node is not a controller, or its controller has not started yet', { retryAfterMs: 100 })
  const isSnapshot = wire.snapshotBytes > 0
  const snapshot = isSnapshot ? pieces.add(wire) : undefined
  if (isSnapshot && snapshot === undefined) return
  receiver.receive(messageFromWire(wire, snapshot), {
    clusterId: wire.clusterId,
    directoryId: wire.directoryId,
    toDirectoryId: wire.toDirectoryId,
    starts: wire.starts,
    incarnationId: wire.incarnationId,
    wasCleanShutdown: wire.wasCleanShutdown,
    host: wire.host,
    port: wire.port,
    generation: wire.generation,
  })
}

/** Reassembles a snapshot from consecutive chunks. */
class SnapshotPieces {
  #pieces: Buffer[] = []
  #bytes = 0

  /**
   * Adds a chunk. Returns the whole snapshot after its last chunk, and undefined before that. Throws `LIMIT_EXCEEDED` if the snapshot is
   * too large, and `INVALID_REQUEST` if the chunks do not match its declared size.
   */
  add({ snapshot, snapshotBytes, index, term }: QuorumMessage): Buffer | undefined {
    if (snapshotBytes > SNAPSHOT_BYTES_MAX)
      throw new TidemarkError('LIMIT_EXCEEDED', `the snapshot has ${snapshotBytes} bytes, at most ${SNAPSHOT_BYTES_MAX} are allowed`)
    this.#pieces.push(snapshot)
    this.#bytes += snapshot.length
    if (this.#bytes > snapshotBytes || snapshot.length === 0)
      throw new TidemarkError(
        'INVALID_REQUEST',
        `the chunks of the snapshot at index ${index}, term ${term}, do not match its announced size`,
      )
    if (this.#bytes < snapshotBytes) return undefined
    const whole = Buffer.concat(this.#pieces, this.#bytes)
    this.#pieces = []
    this.#bytes = 0
    return whole
  }
}
