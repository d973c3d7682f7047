/**
 * A serialized message that consists of several buffers, for scatter-gather writes.
 *
 * grpc-js expects a single `Buffer` from a serializer, so by default the pieces are concatenated. Code that writes directly to the HTTP/2
 * stream calls the same serializer through `inPieces`, which avoids copying large record batches.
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
  // The cast satisfies the serializer type, which requires a `Buffer`. `inPieces` and `piecesOf` recover the `ScatterMessage`.
  return isScatterEnabled ? (message as unknown as Buffer) : message.join()
}

/** Serializes without concatenating. Returns undefined if the serializer does not use `scatter`. */
export function inPieces<Message>(serialize: (message: Message) => Buffer, message: Message): ScatterMessage | undefined {
  const serialized = serializedUncopied(serialize, message)
  return serialized instanceof ScatterMessage ? serialized : undefined
}

/** Like `inPieces`, but returns a single piece if the serializer does not use `scatter`. */
export function piecesOf<Message>(serialize: (message: Message) => Uint8Array, message: Message): ScatterMessage {
  const serialized = serializedUncopied(serialize, message)
  return serialized instanceof ScatterMessage ? serialized : new ScatterMessage([serialized])
}

function serializedUncopied<Message>(serialize: (message: Message) => Uint8Array, message: Message): ScatterMessage | Uint8Array {
  isScatterEnabled = true
  try {
    return serialize(message)
  } finally {
    isScatterEnabled = false
  }
}
