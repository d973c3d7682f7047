/** Encoding JSON as Protobuf records. */
import { type DescMessage, toBinary } from '@bufbuild/protobuf'
import { fromText } from '@bufbuild/protobuf/txtpb'
import { describe, expect, it } from 'vitest'
import { compile } from '../../../schemas/protobuf/compiler.ts'
import { protobufFormat as format } from '../../../schemas/protobuf/format.ts'
import { PROTO3, sourceOf } from './support.ts'

const IMPORTS = ['any', 'duration', 'field_mask', 'struct', 'timestamp', 'wrappers'].map(
  (name) => `import "google/protobuf/${name}.proto";`,
)
const SOURCE = sourceOf(`${PROTO3} package google.protobuf.test; ${IMPORTS.join('')}
  message A {
    uint64 order_id = 1; repeated A parts = 2; map<int32, bytes> blobs = 3; oneof pay { string card = 4; bool cash = 5; }
    float ratio = 6; repeated E states = 7; Timestamp at = 8; Duration wait = 9; FieldMask mask = 10; Value value = 11;
    Struct struct = 12; Any any = 13; Int64Value count = 14;
    enum E { NEW = 0; PAID = 1; }
    message B { int32 b = 1; }
  }`)

describe('the Protobuf JSON encoder', () => {
  const encode = (json: string, message?: string): Buffer => format.jsonEncoder(SOURCE)(json, message)

  it.each([
    '',
    'order_id: 18446744073709551615 parts { cash: false } blobs { key: -1 value: "\\377" } ratio: 0.1 states: [PAID, 7] count {}',
    'at { nanos: 1 } wait { nanos: -5 } mask { paths: "a_b" }',
    'at { seconds: 999999999999 } wait { seconds: 1 nanos: -1 } mask { paths: "a,b" }',
    'value {}',
    'value { struct_value {} }',
    'value { null_value: NULL_VALUE }',
    'value { list_value { values { number_value: nan } values { number_value: -0.0 } } }',
    'value { struct_value { fields { key: "$unknown" value { string_value: "" } } } }',
    'struct { fields { key: "__proto__" value { number_value: inf } } }',
    'any { type_url: "x/google.protobuf.test.A" value: "\\010\\001" }',
    'any { type_url: "x/google.protobuf.Int64Value" value: "\\010\\001" }',
    'any { type_url: "x/google.protobuf.Any" value: "\\012\\001y" }',
  ])('restores the bytes of {%s} from decoded JSON', (text) => {
    const type = compile(SOURCE).file.messages[0] as DescMessage
    const payload = Buffer.of(0, ...toBinary(type, fromText(type, text)))
    expect(encode(format.jsonDecoder(SOURCE)(payload))).toEqual(payload)
  })

  it('accepts ProtoJSON', () => {
    expect(encode('{"card":null,"cash":true,"orderId":"1e2","blobs":{"1":"_w"},"at":"1970-01-01T01:00:00+01:00"}')).toEqual(
      encode('{"order_id":100,"blobs":{"1":"/w=="},"cash":true,"at":"1970-01-01T00:00:00Z"}'),
    )
  })

  it('writes and names the selected message', () => {
    const payloads = [encode('{}'), encode('{"b":5}', 'A.B')]
    expect(payloads.map((payload) => payload.toString('hex'))).toEqual(['00', '0400020805'])
    expect(payloads.map(format.messageName(SOURCE))).toEqual([undefined, 'google.protobuf.test.A.B'])
    expect(() => encode('{}', 'B')).toThrow('no message B')
  })

  it('writes the groups, extensions, required fields and closed enums of proto2', () => {
    const legacy = format.jsonEncoder(
      sourceOf(
        'message A { optional group G = 1 { required E b = 1; } extensions 2; } extend A { optional int32 e = 2; } enum E { X = 1; }',
      ),
    )
    expect(legacy('{"g":{"b":"X"},"[e]":5,"$unknown":"GAc="}').toString('hex')).toBe('000b08010c10051807')
    expect(() => legacy('{"g":{}}')).toThrow('A.g.b: the required field is missing')
    expect(() => legacy('{"g":{"b":2}}')).toThrow('A.g.b: expected one of X')
  })

  it.each([
    ['[]', 'A: expected an object'],
    ['{"parts":[{"order":1}]}', 'A.parts[0].order: there is no such field'],
    ['{"parts":[null]}', 'A.parts[0]: expected an object'],
    ['{"order_id":1,"orderId":2}', 'A.orderId: it cannot be set together with order_id'],
    ['{"card":"","cash":true}', 'A.cash: it cannot be set together with card'],
    ['{"order_id":18446744073709551616}', 'A.order_id: expected an integer from 0 to'],
    ['{"order_id":1.00000000000000000001}', 'A.order_id: expected an integer'],
    ['{"order_id":""}', 'A.order_id: expected an integer'],
    ['{"ratio":1e39}', 'A.ratio: expected a number'],
    ['{"card":"\\ud800"}', 'A.card: expected a string'],
    ['{"cash":"true"}', 'A.cash: expected true or false'],
    ['{"blobs":{"1.0":""}}', 'A.blobs.1.0: expected a key'],
    ['{"blobs":{"1":"a b"}}', 'A.blobs.1: expected base64'],
    ['{"states":["OLD"]}', 'A.states[0]: expected one of NEW, PAID'],
    ['{"at":"2026-02-30T00:00:00Z"}', 'A.at: expected an RFC 3339'],
    ['{"wait":"1seconds"}', 'A.wait: expected seconds'],
    ['{"struct":{"id":9007199254740993}}', 'A.struct.id: a double would round'],
    ['{"any":{"@type":"x/Other"}}', 'A.any.@type: expected'],
    ['{"$unknown":"Cg=="}', 'A.$unknown: expected'],
    [`${'{"parts":['.repeat(300)}${']}'.repeat(300)}`, 'nested more than 100'],
  ])('refuses invalid value %#', (json, problem) => expect(() => encode(json)).toThrow(problem))
})
