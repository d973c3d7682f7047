/** Conversion between `.proto` text and descriptors, with `buf` as the oracle. */
import { create, createFileRegistry, fromBinary, toBinary, toJsonString } from '@bufbuild/protobuf'
import { type FileDescriptorProto, FileDescriptorProtoSchema } from '@bufbuild/protobuf/wkt'
import { describe, expect, it } from 'vitest'
import { messagesOf, SCALAR_TYPES } from '../../../schemas/protobuf/descriptors.ts'
import { protobufFormat as format } from '../../../schemas/protobuf/format.ts'
import { removePlaceholders } from '../../../schemas/protobuf/placeholders.ts'
import { fc } from '../../support/properties.ts'
import { bufBuild, PROTO3, sourceOf } from './support.ts'

const FILES = {
  'options.proto': `package opt; import "google/protobuf/descriptor.proto";
    message Rule { optional int64 max = 1; repeated string tags = 2; optional Rule inner = 3; map<string, Level> by = 4; extensions 9; }
    enum Level { LOW = 1; HIGH = -2; }
    extend Rule { optional double extra = 9; }
    extend google.protobuf.FieldOptions { optional Rule rule = 5000; repeated Level level = 5001; }
    ${['File', 'Message', 'Oneof', 'Enum', 'EnumValue', 'Service', 'Method']
      .map((target) => `extend google.protobuf.${target}Options { optional bytes on${target} = 5000; }`)
      .join('\n')}`,
  'facade.proto': `${PROTO3} import public "options.proto";`,
  'three.proto': String.raw`${PROTO3} /* a comment */ package shop.v1; // another
    import "google/protobuf/timestamp.proto"; import "facade.proto";
    option (opt.onFile) = "\xff\0" 'a"b'; option java_package = "é//x"; option optimize_for = CODE_SIZE;
    enum State { option allow_alias = true; option (opt.onEnum) = ""; NEW = 0; OPEN = 0 [(opt.onEnumValue) = "v"]; OLD = -0x10; reserved 5 to max, -3; reserved "X"; };
    message Order {
      option (opt.onMessage) = "m";
      message Line { message Order {} Order inner = 1; .shop.v1.Order outer = 2; v1.Order relative = 3; }
      map<string, Line> by_sku = 9;
      message Between {}
      map<sint64, State> _odd__name1x = 010;
      optional string note = 1 [json_name = "n", deprecated = true, (opt.level) = HIGH, (opt.level) = LOW];
      oneof pay { option (opt.onOneof) = "o"; string card = 7; Between State = 2; }
      repeated int32 sizes = 3 [packed = false, (opt.rule).max = 9007199254740993, (opt.rule).inner.(opt.extra) = -inf];
      google.protobuf.Timestamp message = 4 [(opt.rule) = { tags: ["a", "}\n"], inner < max: -1 > by { key: "k" value: LOW } [opt.extra]: 1e-3 }];
      reserved 20 to 30, 15, 1000 to max; reserved "b", "a";
      message Last {}
    }
    service Orders { option (opt.onService) = "s"; rpc Watch(stream Order) returns (stream Order.Line) { option (opt.onMethod) = "r"; } rpc Get(Order) returns (Order); }`,
  'two.proto': String.raw`syntax = "proto2"; import "options.proto";
    message Legacy {
      required uint64 a = 1 [default = 0xFFFFFFFFFFFFFFFF]; optional bytes b = 2 [default = "\x00\377'\"\n"];
      optional string c = 3 [default = "\u00e9\t\\"]; optional float d = 4 [default = 0.10]; optional double e = 5 [default = -inf];
      optional opt.Level f = 6 [default = HIGH]; optional bool g = 7 [default = true]; optional string h = 8 [default = ""];
      message First {}
      optional double i = 14 [default = - 16]; optional Legacy . First k = 16;
      repeated group Item = 10 { optional int32 n = 1; }
      optional bool __proto__ = 11;; optional bool option = 12; optional bool max = 13;
      extensions 100 to 199, 300 to max;
      extend Legacy { repeated First more = 100; }
    }`,
  'edition.proto': `edition = "2023"; package ed; option features.field_presence = IMPLICIT; option features.utf8_validation = NONE;
    message M { int32 a = 1 [features.field_presence = LEGACY_REQUIRED]; M m = 2 [features.message_encoding = DELIMITED]; reserved old; }
    message N { map<string, string> m = 1 [features.utf8_validation = VERIFY]; }`,
}

const base64Of = (file: FileDescriptorProto): string => Buffer.from(toBinary(FileDescriptorProtoSchema, file)).toString('base64')
const positionsOf = (file: FileDescriptorProto) => messagesOf(file).map(([name, { options }]) => (options?.mapEntry ? 'entry' : name))

function expectAgreementWithBuf(files: Record<string, string>): void {
  const prepared = Object.entries(files).map(([name, text]) => ({ name, input: text, ...format.prepare(sourceOf(text, files)) }))
  const build = (key: 'input' | 'text' | 'normalized') =>
    createFileRegistry(bufBuild(Object.fromEntries(prepared.map((file) => [file.name, file[key]]))))
  const [registry, printed, sorted] = [build('input'), build('text'), build('normalized')]
  const descriptors = Object.fromEntries([...registry.files].map(({ proto }) => [proto.name, base64Of(proto)]))
  // A float default has the shortest spelling, but buf spells it as a double.
  const json = (file: FileDescriptorProto): unknown =>
    JSON.parse(toJsonString(FileDescriptorProtoSchema, { ...file, name: '' }, { registry }).replace(`"${Math.fround(0.1)}"`, '"0.1"'))
  for (const { name, input, text, normalized } of prepared) {
    const protoIn = (built: typeof registry) => built.getFile(name)?.proto as FileDescriptorProto
    const serialized = fromBinary(FileDescriptorProtoSchema, Buffer.from(format.serialized(sourceOf(input, files)), 'base64'))
    expect(json(serialized)).toEqual(json(protoIn(registry)))
    removePlaceholders(protoIn(printed))
    expect(json(protoIn(printed))).toEqual(json(protoIn(registry)))
    expect(positionsOf(protoIn(sorted))).toEqual(positionsOf(protoIn(registry)))
    expect(format.prepare(sourceOf(base64Of(protoIn(registry)), descriptors))).toEqual({ text, normalized, imported: text })
    expect(format.prepare(sourceOf(normalized, files))).toEqual({
      text: format.prepare(sourceOf(base64Of(protoIn(sorted)), descriptors)).text,
      normalized,
      imported: normalized,
    })
    expect(format.incompatibilities(sourceOf(normalized, files), sourceOf(input, files))).toEqual([])
  }
}

function messageBodies(depth: number): fc.Arbitrary<string> {
  const member = fc.tuple(
    fc.integer({ min: 1, max: 99 }),
    fc.nat(7),
    fc.constantFrom(...SCALAR_TYPES.keys(), 'Root'),
    depth === 0 ? fc.constant('') : messageBodies(depth - 1),
  )
  return fc.uniqueArray(member, { selector: ([n]) => n, maxLength: 8 }).map((members) =>
    members
      .map(([n, kind, type, body]) => {
        const field = `f_${n} = ${n};`
        return [
          `${type} ${field}`,
          `optional ${type} ${field}`,
          `repeated ${type} ${field}`,
          `map<string, ${type}> ${field}`,
          `oneof o${n} { bool g${n} = ${n + 100}; ${type} ${field} }`,
          `message M${n} { ${body} } M${n} ${field}`,
          `enum E${n} { V${n} = 0; } map<int32, E${n}> ${field}`,
          `reserved ${n};`,
        ][kind]
      })
      .join(' '),
  )
}

describe('Protobuf conversion', () => {
  it('agrees with buf on the constructs of the language', () => expectAgreementWithBuf(FILES))

  it('agrees with buf on random schemas', async () => {
    const bodies = await fc.sample(messageBodies(2), { seed: 1, numRuns: 60, noGlobalPlugins: true })
    expectAgreementWithBuf(
      Object.fromEntries(bodies.map((body, at) => [`${at}.proto`, `${PROTO3} package p${at}; message Root { ${body} }`])),
    )
  })

  it('normalizes the order of fields and reservations, but not of messages', () => {
    const normalized = (text: string) => format.prepare(sourceOf(PROTO3 + text)).normalized
    expect(normalized('message A { map<bool, A> b = 2; map<bool, A> a = 1; reserved 4, 3; }')).toBe(
      normalized('message A { reserved 3 to 4; map<bool, .A> a = 1; map<bool, A> b = 2; }'),
    )
    expect(normalized('message A {} message B {}')).not.toBe(normalized('message B {} message A {}'))
  })

  it('accepts the explicit map entries that other registries print', () => {
    const explicit = 'message A { repeated MEntry m = 1; message MEntry { option map_entry = true; string key = 1; A value = 2; } }'
    expect(format.prepare(sourceOf(PROTO3 + explicit))).toEqual(format.prepare(sourceOf(`${PROTO3} message A { map<string, A> m = 1; }`)))
  })

  it('accepts hexadecimal and octal defaults of floats, as protoc does', () => {
    const { text } = format.prepare(
      sourceOf('message A { optional double a = 1 [default = -0x10]; optional float b = 2 [default = 010]; }'),
    )
    expect(text.match(/(?<=default = )[^\]]+/g)).toEqual(['-16', '8'])
  })

  it('provides the imports that clients do not register', () => {
    const text = `${PROTO3} import "google/type/datetime.proto"; import "confluent/types/decimal.proto";
      message A { google.type.DateTime at = 1; confluent.type.Decimal sum = 2 [(confluent.field_meta).tags = "PII"]; }`
    expect(format.prepare(sourceOf(format.serialized(sourceOf(text)))).text).toContain('[(confluent.field_meta) = { tags: "PII" }]')
  })

  it('keeps undeclared custom options in the text', () => {
    const source = sourceOf(`${PROTO3} message A { bool a = 1 [(y).n=18446744073709551615, (x)={s:"a  b"}, deprecated=true]; }`)
    expect(format.prepare(source).text).toContain('[deprecated = true, (x) = { s : "a  b" }, (y).n = 18446744073709551615]')
    expect(format.prepare(sourceOf(format.serialized(source))).text).toContain('[deprecated = true]')
  })

  it('refuses a descriptor with an option that it would lose', () => {
    const file = create(FileDescriptorProtoSchema, { options: {} })
    Object.assign(file.options ?? {}, { $unknown: [{ no: 5000, wireType: 0, data: Uint8Array.of(1) }] })
    expect(() => format.prepare(sourceOf(base64Of(file)))).toThrow('no imported file declares the option with number 5000')
  })

  it.each([
    ['message A {\n int32 a = 1 }', "illegal token '}', ';' expected (line 2)"],
    ['message A {', "a '}' is missing"],
    ['message A { bool a = 1 2; }', "illegal token '2'"],
    ['message A { bool a = 4294967297; }', '4294967297 is not a 32-bit integer'],
    ['message A { bool a = 1 [deprecated]; }', 'an option must be NAME = VALUE'],
    ['message A { extensions 1 [verification = UNVERIFIED]; }', 'options on ranges'],
    ['message A { extend A { repeated group G = 1 {} } }', 'groups are supported only'],
    ['message A { oneof o { group G = 1 {} } }', 'groups are supported only'],
    ['message A { service S {} }', 'cannot contain a service'],
    ['message A { option message_set_wire_format = true; }', 'MessageSet'],
    ['message', 'the last statement is incomplete'],
    ['service S { message A {} }', 'only methods'],
    ['syntax = "proto2";', "illegal token 'syntax'"],
    ['/* open', 'unterminated comment'],
    ['import "b.proto";', 'the import "b.proto" is not among'],
    ['import "loop.proto";', 'is circular'],
    ['import "private.proto"; message A { opt.Rule r = 1; }', 'A.r: the message or enum opt.Rule is not defined or not imported'],
    ['message A {} enum A { X = 0; }', 'A is already defined'],
    ['message A { bool a = 1; bool b = 1; }', 'number 1 is already used'],
    ['message A { bool a = 2; reserved 1 to 3; }', 'number 2 is already used or reserved'],
    ['message A { bool a = 2; reserved "a"; }', 'name a is reserved'],
    ['message A { bool a = 536870912; }', 'A.a: the field number'],
    ['message A { required bool a = 1; }', "illegal token 'required'"],
    ['message A { bool a = 1 [default = true]; }', 'cannot have a default'],
    ['message A { map<float, A> a = 1; }', "illegal type 'float'"],
    ['message A { oneof o {} }', 'a oneof has no fields'],
    ['message A { bool a_b = 1; bool aB = 2; }', 'JSON name aB'],
    ['enum E { X = 1; }', 'first value must be 0'],
    ['option missing = 1;', 'option missing'],
    ['option java_package = 1;', 'option java_package'],
    ['option go_package = "a"; option go_package = "b";', 'set twice'],
  ])('refuses %s', (text, problem) => {
    const source = sourceOf(PROTO3 + text, { ...FILES, 'loop.proto': 'import "loop.proto";', 'private.proto': 'import "options.proto";' })
    expect(() => format.prepare(source)).toThrow(
      expect.objectContaining({ code: 'INVALID_SCHEMA', message: expect.stringContaining(problem) }),
    )
  })

  it.each(['', 'x', 'nonsense', '{"type":"string"}'])('refuses "%s", which is not Protobuf', (text) => {
    expect(() => format.prepare(sourceOf(text))).toThrow('invalid Protobuf schema')
  })
})
