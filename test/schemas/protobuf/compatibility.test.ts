/** The compatibility rules of Protobuf. Each case lists the writer before the reader. */
import { BinaryReader, BinaryWriter } from '@bufbuild/protobuf/wire'
import { describe, expect, it } from 'vitest'
import { protobufFormat as format } from '../../../schemas/protobuf/format.ts'
import { serializerOf } from '../../../schemas/protobuf/serializer.ts'
import { PROTO3, sourceOf } from './support.ts'

function problems(writer: string, reader: string, head = PROTO3): string[] {
  return format.incompatibilities(sourceOf(`${head} message A { ${reader} }`), sourceOf(`${head} message A { ${writer} }`))
}

describe('Protobuf compatibility', () => {
  it.each([
    ['bool a = 1;', 'reserved 1; string b = 2;'],
    ['message B { map<bool, C> c = 1; } message C {} B added = 1;', ''],
    ['A a = 1;', 'A renamed = 1;'],
    ['string a = 1;', 'repeated bytes a = 1;'],
    ['bool a = 1; bool b = 2;', 'optional bool a = 1; oneof o { bool b = 2; bool c = 3; }'],
    ['oneof o { bool a = 1; bool b = 2; }', 'bool a = 1; bool b = 2;'],
    ['message B {} message C {} B a = 1;', 'message C {} message B {} C a = 1;'],
    ['enum E { X = 0; Y = 1; } E a = 1;', 'enum E { X = 0; } E a = 1;'],
    ['map<int32, A> a = 1;', 'message E { int64 k = 1; A v = 2; } repeated E a = 1;'],
  ])('reads %s as %s', (writer, reader) => expect(problems(writer, reader)).toEqual([]))

  it.each([
    ['bytes a = 1;', 'string a = 1;', 'A.a: written as bytes, but read as string'],
    ['float a = 1;', 'double a = 1;', 'A.a: written as float'],
    ['bool a = 1;', 'bool a = 2;', 'A.a: written as field 1, but read as field 2'],
    ['repeated string a = 1;', 'string a = 1;', 'A.a: written as a repeated field'],
    ['repeated A a = 1;', 'map<bool, A> a = 1;', 'but read as a map'],
    ['map<int32, A> a = 1;', 'map<string, A> a = 1;', 'A.a.key:'],
    ['map<int32, A> a = 1;', 'map<int32, bool> a = 1;', 'A.a.value:'],
    ['bool a = 1; bool b = 2;', 'oneof o { bool a = 1; bool b = 2; }', 'A.o: the writer can set both a and b'],
    ['message B {}', '', 'A.B: a record can have this type'],
    ['message B { B b = 1; }', '', 'A.B: a record can have this type'],
    ['enum E { X = 0; Y = 1; }', 'enum E { X = 0; Y = 2; }', 'A.E: Y is 1 for the writer'],
  ])('does not read %s as %s', (writer, reader, problem) => expect(problems(writer, reader)).toEqual([expect.stringContaining(problem)]))

  it.each([
    ['', 'required bool a = 1;', 'A.a: the reader requires it'],
    ['optional int32 a = 1;', 'optional int32 a = 1 [default = 5];', "A.a: the writer's default is 0"],
    ['enum E { X = 0; Y = 1; } optional E a = 1;', 'enum E { Y = 1; X = 0; } optional E a = 1;', "A.a: the writer's default is 0"],
    ['enum E { X = 0; Y = 1; }', 'enum E { X = 0; }', 'closed enum has no value 1'],
    ['optional group G = 1 {}', 'message G {} optional G g = 1;', 'A.g: written as group'],
    ['extensions 1; extend A { optional bool a = 1; }', 'optional string a = 1;', 'A.a: written as bool'],
  ])('does not read %s as %s in proto2', (writer, reader, problem) =>
    expect(problems(writer, reader, '')).toEqual([expect.stringContaining(problem)]),
  )

  it('requires the first message even if it is also the type of a field', () => {
    const [reader, writer] = [sourceOf(`${PROTO3} message A {}`), sourceOf(`${PROTO3} message B {} message A { B b = 1; }`)]
    expect(format.incompatibilities(reader, writer)).toEqual([expect.stringContaining('B: a record can have this type')])
  })

  it('does not read an open enum as a closed one, except in the codec', () => {
    const text = 'message A { optional E a = 1; } enum E { X = 0; }'
    const [closed, open] = [sourceOf(text), sourceOf(PROTO3 + text)]
    expect(format.incompatibilities(closed, open)).toEqual([expect.stringContaining("A.a: the writer's open enum")])
    expect(format.incompatibilities(open, closed)).toEqual([])
    expect(() => serializerOf(closed, 'A').decoderOf(open)).not.toThrow()
  })

  it('compares imported types', () => {
    const source = (type: string) =>
      sourceOf(`${PROTO3} import "b.proto"; message A { B b = 1; }`, { 'b.proto': `${PROTO3} message B { ${type} n = 1; }` })
    expect(format.incompatibilities(source('int32'), source('int64'))).toEqual(['A.b.n: written as int64, but read as int32'])
    const head = `${PROTO3} import "google/protobuf/timestamp.proto"; import "google/protobuf/duration.proto";`
    expect(problems('google.protobuf.Timestamp a = 1;', 'google.protobuf.Duration a = 1;', head)).toHaveLength(1)
  })

  it('allows a change of integer type exactly if the extreme values survive it', () => {
    const types = ['int32', 'uint32', 'sint32', 'fixed32', 'sfixed32', 'int64', 'uint64', 'sint64', 'fixed64', 'sfixed64'] as const
    for (const writer of types) {
      const half = 2n ** (BigInt(writer.slice(-2)) - 1n)
      const extremes = /^[uf]/.test(writer) ? [0n, 2n * half - 1n] : [-half, half - 1n]
      for (const reader of types) {
        const survives = extremes.every((value) => {
          const bytes = new BinaryWriter()[writer](String(value) as never).finish()
          const input = new BinaryReader(Buffer.concat([bytes, Buffer.alloc(8)]))
          return BigInt(input[reader]()) === value && input.pos === bytes.length
        })
        expect(problems(`${writer} a = 1;`, `${reader} a = 1;`).length === 0, `${writer} as ${reader}`).toBe(survives)
      }
    }
  })
})
