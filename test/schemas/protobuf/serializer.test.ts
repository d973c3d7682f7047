/** Conversion between an application's values and Protobuf payloads. */
import { describe, expect, it } from 'vitest'
import { serializerOf } from '../../../schemas/protobuf/serializer.ts'
import { PROTO3, sourceOf } from './support.ts'

const NO_PREFIX = Buffer.alloc(0)
const SOURCE = sourceOf(`${PROTO3} package p; import "google/protobuf/struct.proto"; import "google/protobuf/wrappers.proto";
  message A {
    int64 order_id = 1; repeated A parts = 2; map<int32, bytes> blobs = 3; oneof pay { string card = 4; bool cash = 5; }
    google.protobuf.Struct extra = 6; google.protobuf.Int32Value count = 7; map<string, string> labels = 8;
  }
  message B { map<bool, bool> m = 1; message C { int32 c = 1; } message D { int32 d = 1; } }`)

describe('the Protobuf serializer', () => {
  const { encode, decoderOf } = serializerOf(SOURCE, undefined)

  it('reads what it wrote, and writes what it read', () => {
    const value = { orderId: 2n ** 63n - 1n, parts: [{ count: 0 }], pay: { case: 'cash', value: false }, extra: { a: [null, 1] } }
    const bytes = encode({ ...value, blobs: { 1: Buffer.from('x') }, labels: { ['__proto__']: 'kept' } }, NO_PREFIX)
    const read = decoderOf(SOURCE)(bytes, 0)
    expect(read).toMatchObject(value)
    expect(bytes.includes('kept')).toBe(true)
    expect(encode(read, NO_PREFIX)).toEqual(bytes)
  })

  it.each([
    [{ order_id: 1n }, 'A.order_id: the fields are orderId, parts'],
    [{ parts: [{ orderId: 2 ** 60 }] }, 'A.parts[0].orderId: expected a bigint'],
    [{ orderId: 2n ** 63n }, 'order_id'],
    [{ parts: [new Date(0)] }, 'expected a p.A message'],
    [{ $typeName: 'p.B' }, 'expected a p.A message'],
    [{ blobs: new Map() }, 'A.blobs: expected an object'],
    [{ blobs: { '1.5': NO_PREFIX } }, 'expected a key'],
    [{ card: 'x' }, 'A.card: the fields are'],
    [{ pay: { card: 'x' } }, 'A.pay: expected { case, value }'],
    [{ pay: { case: 'cash', value: 'no' } }, 'expected a boolean'],
    [{ extra: { a: 1n } }, 'expected a JSON object'],
    [{ count: 1.5 }, 'int32'],
  ])('refuses to write %o', (value, problem) => expect(() => encode(value, NO_PREFIX)).toThrow(problem))

  it('reads its message with indexes that count or skip map entries, and without indexes', () => {
    const nested = serializerOf(SOURCE, 'B.D')
    expect(nested.encode({ d: 5 }, NO_PREFIX).toString('hex')).toBe('0402040805')
    for (const hex of ['0402040805', '0402020805', '0805'])
      expect(nested.decoderOf(SOURCE)(Buffer.from(hex, 'hex'), 0)).toMatchObject({ d: 5 })
  })

  it('finds its message in another version, and keeps fields that it does not declare', () => {
    const decode = decoderOf(sourceOf(`${PROTO3} package p; message New {} message A { int32 order_id = 1; bool added = 9; }`))
    expect(encode(decode(Buffer.from('020208054801', 'hex'), 0), NO_PREFIX).toString('hex')).toBe('0008054801')
    expect(() => decode(Buffer.of(0), 0)).toThrow('the record has the type p.New, expected p.A')
  })

  it('refuses a missing message, and a schema that it would misread', () => {
    expect(() => serializerOf(SOURCE, 'C')).toThrow('no message C')
    expect(() => decoderOf(sourceOf('message A {}'))).toThrow('no message p.A')
    expect(() => decoderOf(sourceOf(`${PROTO3} package p; message A { sint64 order_id = 1; }`))).toThrow('p.A.order_id: written as sint64')
  })
})
