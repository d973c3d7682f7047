/** The indexes of nested messages that are declared after a map. */
import protobufjs from 'protobufjs'
import { describe, expect, it } from 'vitest'
import { protobufFormat as format } from '../../../schemas/protobuf/format.ts'
import { serializerOf } from '../../../schemas/protobuf/serializer.ts'
import { PROTO3, sourceOf } from './support.ts'

/** As version 0.3.0 stored and normalized it. */
const PLAIN = `${PROTO3}

message Account {
  map<string, string> labels = 1;
  message Credited {
    int64 cents = 1;
  }
  message Debited {
    int64 cents = 1;
  }
  message Closed {
    string reason = 2;
  }
}
`
const EXPLICIT = PLAIN.replace(
  /map<.*/,
  'repeated LabelsEntry labels = 1; message LabelsEntry { option map_entry = true; string key = 1; string value = 2; }',
)

const read = (text: string, name: string, hex: string) =>
  serializerOf(sourceOf(PLAIN), `Account.${name}`).decoderOf(sourceOf(text))(Buffer.from(hex, 'hex'), 0)

describe('a nested message after a map', () => {
  const { text } = format.prepare(sourceOf(PLAIN))
  const descriptor = format.serialized(sourceOf(PLAIN))

  it('has the index of its descriptor among the declarations of the stored text, where the map is still a map', () => {
    const { nestedArray, fields } = protobufjs.parse(text).root.lookupType('Account')
    expect(nestedArray.slice(1).map(({ name }) => name)).toEqual(['Credited', 'Debited', 'Closed'])
    expect(fields['labels']?.map).toBe(true)
    expect(format.serialized(sourceOf(text))).toBe(descriptor)
  })

  it('keeps the normalized text by which a stored version is found', () => {
    for (const input of [PLAIN, EXPLICIT, descriptor, text])
      expect(format.prepare(sourceOf(input))).toMatchObject({ text, normalized: PLAIN })
  })

  it('keeps its position among the declarations of an imported text', () => {
    expect([PLAIN, EXPLICIT, descriptor, text].map((input) => format.prepare(sourceOf(input)).imported)).toEqual([PLAIN, text, text, text])
  })

  it('is not read as the next message', () => {
    expect(() => read(text, 'Debited', '0400020805')).toThrow('the record has the type Account.Credited')
    expect(() => read(PLAIN, 'Closed', '0400040805')).toThrow('the record has the type Account.Debited')
  })

  it('is read with an index that skips the map if only that fits, or if the text has no placeholder', () => {
    expect(read(text, 'Credited', '0400000805')).toMatchObject({ cents: 5n })
    expect(read(text, 'Closed', '040004120178')).toMatchObject({ reason: 'x' })
    expect(read(PLAIN, 'Debited', '0400020805')).toMatchObject({ cents: 5n })
  })
})
