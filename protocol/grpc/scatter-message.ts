/**
 * A serialized message that consists of several buffers, for scatter-gather writes.
 *
 * grpc-js expects a single `Buffer` from a serializer, so by default the pieces are concatenated. Direct streams call the same
 * serializer through `piecesOf`, which avoids copying large record batches.
 */
import { joinPieces } from './grpc-frame.ts'

export class ScatterMessage {
  readonly length: number
  readonly pieces: readonly Uint8Array[]

  constructor(pieces: readonly Uint8Array[]) {
    this.length = pieces.reduce((length, piece) => length + piece.length, 0)
    this.pieces = pieces
  }

  join(): Buffer {
    return joinPieces(this.pieces, this.length)
  }
}

let isScatterEnabled = false

/** Builds the return value of a serializer from its pieces. */
export function scatter(pieces: readonly Uint8Array[]): Buffer {
  const message = new ScatterMessage(pieces)
  // The cast satisfies the serializer type, which requires a `Buffer`. `piecesOf` recovers the `ScatterMessage`.
  return isScatterEnabled ? (message as unknown as Buffer) : message.join()
}

/** Serializes without concatenating. Returns a single piece if the serializer does not use `scatter`. */
export function piecesOf<Message>(serialize: (message: Message) => Uint8Array, message: Message): ScatterMessage {
  isScatterEnabled = true
  try {
    const serialized = serialize(message)
    return serialized instanceof ScatterMessage ? serialized : new ScatterMessage([serialized])
  } finally {
    isScatterEnabled = false
  }
}
