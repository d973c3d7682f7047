/** Framing for direct streams (gRPC messages without HTTP/2), shared by client and node. See `OpenStream` in the gRPC API. */
import { encodeErrorDetail } from './error-wire.ts'
import type { TidemarkError } from '../errors.ts'
import { frameOf } from './grpc-frame.ts'
import { piecesOf, ScatterMessage } from './scatter-message.ts'

/** The first bytes that a client sends on a connection, which identify it as a direct stream. */
export const DIRECT_PREFACE = 'TDMK'

/** Frame flag: the payload is an `ErrorDetail`, and the node closes the stream after it. */
export const ENDS_WITH_ERROR = 0x80

/** The final frame of a failed stream. */
export function errorFrame(error: TidemarkError): readonly Buffer[] {
  return frameOf(new ScatterMessage([encodeErrorDetail(error)]), ENDS_WITH_ERROR)
}

/** An empty frame, used as the response to `OpenStream` and as a keepalive. */
export const EMPTY_MESSAGE: readonly Buffer[] = frameOf(new ScatterMessage([]))

export type DirectMethod = 'ProduceStream' | 'FetchStream' | 'WorkStream' | 'CallStream' | 'NodeCallStream' | 'ReplicaStream'

/** Frames a message as a list of buffers. Large parts are not copied, so they must not be modified until they are sent. */
export function messageFrame<Message>(serialize: (message: Message) => Uint8Array, message: Message): readonly Buffer[] {
  return frameOf(piecesOf(serialize, message))
}
