/** Default values of the generated protobuf messages. */

const NO_BYTES = new Uint8Array(0)

/** A message type in `protocol/gen/`. */
export interface MessageType<T> {
  decode(bytes: Uint8Array): T
}

/** Returns a new message in which every field has its default value. */
export function emptyMessage<T>(type: MessageType<T>): T {
  return type.decode(NO_BYTES)
}
