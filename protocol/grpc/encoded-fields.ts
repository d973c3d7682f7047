/** Embeds and extracts large Protobuf messages without decoding them. */
import { BinaryReader, BinaryWriter, WireType } from '@bufbuild/protobuf/wire'

/** Turns the pieces of an encoded message into a field of another message. */
export function asField(fieldNumber: number, pieces: readonly Uint8Array[]): Uint8Array[] {
  const length = pieces.reduce((sum, piece) => sum + piece.length, 0)
  return [new BinaryWriter().tag(fieldNumber, WireType.LengthDelimited).uint32(length).finish(), ...pieces]
}

/** Returns a message field of an encoded message without decoding it. Empty if the field is missing. */
export function encodedField(message: Uint8Array, fieldNumber: number): Uint8Array {
  for (const reader = new BinaryReader(message); reader.pos < reader.len;) {
    const [number, type] = reader.tag()
    if (number === fieldNumber) return reader.bytes()
    reader.skip(type, number)
  }
  return new Uint8Array()
}
