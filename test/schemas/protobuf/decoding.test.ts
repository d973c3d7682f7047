/** Decoding Protobuf records to JSON. */
import { type DescMessage, toBinary } from '@bufbuild/protobuf'
import { fromText } from '@bufbuild/protobuf/txtpb'
import { describe, expect, it } from 'vitest'
import { compile } from '../../../schemas/protobuf/compiler.ts'
import { protobufFormat as format } from '../../../schemas/protobuf/format.ts'
import { PROTO3, sourceOf } from './support.ts'

const IMPORTS = ['any', 'struct', 'timestamp', 'wrappers'].map((name) => `import "google/protobuf/${name}.proto";`).join('')
const decode = (schema: string, hex: string): string => format.jsonDecoder(sourceOf(schema))(Buffer.from(hex, 'hex'))

describe('Protobuf decoding', () => {
  it.each([
    ['int32 a_b = 1; string s = 2; optional bool o = 3; A m = 4; repeated A r = 5;', '', '{"a_b":0,"s":"","r":[]}'],
    [
      'uint64 a = 1 [jstype = JS_STRING]; repeated sint64 b = 2;',
      'a: 18446744073709551615 b: -9007199254740993',
      '{"a":18446744073709551615,"b":[-9007199254740993]}',
    ],
    ['repeated float a = 1; bytes b = 2;', 'a: [0.1, nan, -inf, -0.0] b: "hi"', '{"a":[0.1,"NaN","-Infinity",-0],"b":"aGk="}'],
    ['enum E { X = 0; } repeated E a = 1; oneof o { bool b = 2; bool c = 3; }', 'a: [X, 7] c: false', '{"a":["X",7],"c":false}'],
    ['map<string, A> constructor = 1;', 'constructor { key: "__proto__" }', '{"constructor":{"__proto__":{"constructor":{}}}}'],
    ['string a = 1;', 'a: "\\357\\273\\277x"', '{"a":"\ufeffx"}'],
    [
      'repeated google.protobuf.Timestamp a = 1;',
      'a { nanos: 1 } a { seconds: 999999999999 }',
      '{"a":["1970-01-01T00:00:00.000000001Z",{"seconds":999999999999,"nanos":0}]}',
    ],
    [
      'google.protobuf.Int64Value a = 1; google.protobuf.Struct b = 2;',
      'a {} b { fields { key: "k" value { bool_value: true } } }',
      '{"a":0,"b":{"k":true}}',
    ],
    [
      'repeated google.protobuf.Any a = 1;',
      'a { type_url: "x/A" } a { type_url: "x/B" value: "hi" }',
      '{"a":[{"@type":"x/A","a":[]},{"type_url":"x/B","value":"aGk="}]}',
    ],
  ])('decodes %s', (fields, value, json) => {
    const schema = `${PROTO3} ${IMPORTS} message A { ${fields} }`
    const type = compile(sourceOf(schema)).file.messages[0] as DescMessage
    expect(decode(schema, `00${Buffer.from(toBinary(type, fromText(type, value))).toString('hex')}`)).toBe(json)
  })

  it('selects the message by its indexes, or the first one if there are none', () => {
    const schema = `${PROTO3} message A { int32 a = 1; } message B { map<bool, A> m = 1; message C { int32 c = 1; } }`
    expect(['000805', '02000805', '0402020805', '0805'].map((hex) => decode(schema, hex))).toEqual([
      '{"a":5}',
      '{"a":5}',
      '{"c":5}',
      '{"a":5}',
    ])
    for (const hex of ['0204', '040204', '04']) expect(() => decode(schema, hex)).toThrow('select no message')
  })

  it('accepts indexes that skip map entries if the standard reading does not fit', () => {
    const schema = `${PROTO3} message A { map<bool, A> m = 1; message B { int32 b = 1; } message C { string c = 1; } }`
    expect(['0400000805', '0400020805', '0400020a0178'].map((hex) => decode(schema, hex))).toEqual(['{"b":5}', '{"b":5}', '{"c":"x"}'])
  })

  it('keeps groups, extensions and undeclared fields, and needs no custom options', () => {
    const schema =
      'option (x) = 1; message A { optional group G = 1 { optional bool b = 1; } extensions 2; } extend A { optional int32 e = 2; }'
    expect(decode(schema, '000b08010c10051807')).toBe('{"g":{"b":true},"[e]":5,"$unknown":"GAc="}')
  })

  it.each([
    ['optional int32 a = 1;', '0a00', 'A.a: expected wire type 0, got 2'],
    ['optional int32 a = 1;', '088080808010', 'A.a: the value is out of range for int32'],
    ['optional string a = 1;', '0a01ff', 'not valid UTF-8'],
    ['optional string a = 1;', '0a0561', 'EOF'],
    ['required string a = 1;', '', 'A.a: the required field is missing'],
  ])('refuses to read %s from %s', (field, hex, problem) => {
    expect(() => decode(`message A { ${field} }`, `00${hex}`)).toThrow(problem)
  })

  it.each([
    ['optional int32 a_1 = 1; optional int32 a1 = 2;', '08011002', '{"a_1":1,"a1":2}'],
    ['optional int32 aB = 1; oneof a_b { int32 c = 2; }', '08011002', '{"aB":1,"c":2}'],
    ['extensions 1; extend A { optional google.protobuf.Struct e = 1; }', '0a00', '{"[A.e]":{}}'],
    ['extensions 1; extend A { optional E e = 1; } enum E { X = 1; }', '0807', '{"$unknown":"CAc="}'],
    ['extensions 1; extend A { optional int32 e = 1; }', '0a0178', '{"$unknown":"CgF4"}'],
  ])('decodes %s in proto2', (fields, hex, json) => expect(decode(`${IMPORTS} message A { ${fields} }`, `00${hex}`)).toBe(json))

  it('limits the nesting depth', () => {
    const schema = 'edition = "2023"; message A { A a = 1 [features.message_encoding = DELIMITED]; }'
    const nested = (depth: number) => () => decode(schema, `00${'0b'.repeat(depth - 1)}${'0c'.repeat(depth - 1)}`)
    expect(nested(100)).not.toThrow()
    for (const depth of [101, 100_000]) expect(nested(depth)).toThrow('100')
  })
})
