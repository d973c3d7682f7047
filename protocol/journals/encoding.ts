/** Encodes the small messages that a journal stores by the thousand. */
import { BinaryWriter } from '@bufbuild/protobuf/wire'

/** Shared, because a new one allocates and grows its buffer for each message. */
const WRITER = new BinaryWriter()

export function encodeMessage<Message>(type: { encode(message: Message, writer: BinaryWriter): BinaryWriter }, message: Message): Buffer {
  try {
    // The copy comes from Node's pool. Asking a small array for its `buffer` would allocate one outside the heap.
    return Buffer.from(type.encode(message, WRITER).finish())
  } catch (error) {
    WRITER.finish()
    throw error
  }
}
