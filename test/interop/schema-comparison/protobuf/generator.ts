/** Generates `.proto` files. Each choice has its own random stream, so a second version differs only in the few choices that it repeats. */
import { SCALAR_TYPES } from '../../../../schemas/protobuf/descriptors.ts'
import { pick, streamOf } from '../../../support/random.ts'

export interface Files {
  readonly text: string
  /** The text of `shared.proto`, if it is imported. */
  readonly shared: string | undefined
}

const SCALARS = [...SCALAR_TYPES.keys()]
const KEYS = SCALARS.filter((type) => /\d|bool|string/.test(type))
const NAMES = ['order_id', 'URL', '_x', 'a__b_', 'constructor', 'to_string', '__proto__', 'message', 'option', 'max', 'group', 'payKind']
const WELL_KNOWN = Object.entries({
  any: ['Any'],
  duration: ['Duration'],
  field_mask: ['FieldMask'],
  struct: ['Struct', 'Value', 'ListValue', 'NullValue'],
  timestamp: ['Timestamp'],
  wrappers: ['UInt64Value', 'FloatValue', 'BytesValue', 'BoolValue'],
})
const DEFAULTS: readonly (readonly [RegExp, readonly string[]])[] = [
  [/^(s?int|sfixed)/, ['-1', '0x7f', '-017', '-2147483648']],
  [/^(uint|fixed)/, ['0', '4294967295']],
  [/^(float|double)/, ['0.1', '-inf', 'nan', '1e-7', '.5', '-0.0', '0x10', '010']],
  [/^bool/, ['true', 'false']],
  [/^(string|bytes)/, ['""', String.raw`"a\n\x41" '\"é'`]],
]

/** Members of a message that are invalid, or valid only in some files. */
const UNUSUAL_MEMBERS = `
  LABEL bool z = 0; | LABEL bool z = 19000; | LABEL bool z = 536870912; | LABEL bool z = 1; | LABEL Missing z = 90; | required bool z = 90;
  bool z = 90; | optional bool z = 90; | reserved 1 to 3; | reserved 91 to 90; | reserved "z"; | reserved z; | reserved "z", "z";
  extensions 90 to 95; | extensions 90 [verification = UNVERIFIED]; | oneof z {} | oneof y { repeated bool z = 90; }
  map<float, bool> z = 90; | map<bytes, bool> z = 90; | map<Kind, bool> z = 90; | repeated map<bool, bool> z = 90;
  map<bool, bool> z = 90; message ZEntry {} | enum Z {} | enum Z { Z1 = 1; } | enum Z { Z0 = 0; Z1 = 0; } | enum Z { Z_A = 0; A = 1; }
  enum Z { option allow_alias = true; Z0 = 0; } | enum Z { Z1 = 1; } map<bool, Z> z = 90; | LABEL bool z = 90 [default = 2];
  LABEL int32 z = 90 [default = 1]; | LABEL uint32 z = 90 [default = -1]; | LABEL bool z = 90 [packed = true];
  repeated bool z = 90 [packed = true]; | LABEL bool z = 90 [lazy = true]; | LABEL bool z = 90 [jstype = JS_STRING];
  LABEL bool z = 90 [(undeclared) = 1]; | LABEL bool z = 90 [features.field_presence = IMPLICIT]; | option deprecated = true;
  LABEL M0 z = 90 [features.field_presence = IMPLICIT]; | bool z = 90 [json_name = "x"]; bool y = 91 [json_name = "x"];
  oneof y { group Z = 90 {} } | optional group Z = 90 { map<bool, bool> m = 1; } | message Z { message Y {} } LABEL Z . Y z = 90;
  message stream {} LABEL stream z = 90; | enum Z { Z0 = 0; Z1 = - 1; } | LABEL double z = 90 [default = - 1]; | ;
`
  .trim()
  .split(/ \| |\n */)

export function generate(seed: number, isEvolved: boolean): Files {
  const files = new Generator(seed, isEvolved).files()
  const chance = streamOf(seed, 'typing error')
  if (chance() > 0.06) return files
  const tokens = files.text.split(/(?=[ ;])/)
  const at = Math.floor(chance() * tokens.length)
  return { ...files, text: tokens.toSpliced(at, 1, pick(chance, ['', `${tokens[at]}${tokens[at]}`])).join('') }
}

class Generator {
  readonly #seed: number
  readonly #isEvolved: boolean
  readonly #syntax: string
  readonly #optional: string

  constructor(seed: number, isEvolved: boolean) {
    this.#seed = seed
    this.#isEvolved = isEvolved
    this.#syntax = this.#pick('syntax', ['proto2', 'proto3', '2023'])
    this.#optional = this.#syntax === 'proto2' ? 'optional' : ''
  }

  files(): Files {
    const head = `${this.#syntax === '2023' ? 'edition' : 'syntax'} = "${this.#syntax}";`
    const [file, names] = this.#pick('well-known', WELL_KNOWN)
    const types = ['M0', 'Kind', 'lib.Shared', ...names.map((name) => `google.protobuf.${name}`)]
    const messages = this.#pick('messages', [['M0'], ['M0'], ['M0'], ['M0', 'M1'], ['M1', 'M0']])
    const body = messages.map((name) => this.#message(name, types, 0)).join('\n')
    const shared = body.includes('lib.') ? `${head} package lib; ${this.#message('Shared', ['Shared'], 2)}` : undefined
    const features = ['enum_type = CLOSED', 'field_presence = IMPLICIT', 'message_encoding = DELIMITED', 'utf8_validation = NONE']
    const lines = [
      head,
      this.#pick('package', ['', 'package shop.v1; // comment']),
      body.includes('google.') ? `import "google/protobuf/${file}.proto";` : '',
      shared === undefined ? '' : `import ${this.#pick('import', ['', 'public'])} "shared.proto";`,
      this.#syntax === '2023' && this.#is('has feature', 0.5) ? `option features.${this.#pick('feature', features)};` : '',
      `enum Kind { NONE = 0; ${this.#pick('enum', ['', 'ONE = 1;', 'ONE = 1; MIN = -2147483648;', 'option allow_alias = true; NIL = 0;'])} }`,
      body,
      this.#is('service', 0.05) ? 'service S { rpc Get(M0) returns (stream M0); }' : '',
    ]
    return { text: lines.join('\n'), shared }
  }

  #message(name: string, outerTypes: readonly string[], depth: number): string {
    const kinds = ['', '', 'field', 'field', 'field', 'map', 'oneof', 'legacy', ...(depth < 2 ? ['message'] : [])]
    const types = [...outerTypes]
    const members = (depth === 0 ? [1, 16, 2, 536_870_911, 3] : [2, 1]).map((number, at) => {
      const key = `${name}N${at}`
      const kind = this.#pick(`${key} kind`, kinds)
      const fieldName = at === 0 ? this.#pick(`${key} name`, NAMES) : `f_${at}`
      const type = this.#type(key, types)
      const tail = `${fieldName} = ${number}`
      if (kind === '') return ''
      if (kind === 'map') return `map<${this.#pick(`${key} key`, KEYS)}, ${type}> ${tail};`
      if (kind === 'oneof') return `oneof ${at === 1 ? 'pay_kind' : `o${at}`} { ${type} ${tail}; bool g${at} = ${at + 20}; }`
      if (kind === 'message') {
        types.push(key)
        return this.#message(key, types, depth + 1)
      }
      if (kind === 'field' || this.#syntax === 'proto3') return this.#field(key, type, tail)
      const label = this.#pick(`${key} label`, [this.#optional, 'repeated'])
      if (this.#syntax === 'proto2' && this.#is(`${key} group`, 0.5))
        return `${label} group G${at} = ${number} { ${this.#field(key, type, 'v = 1')} }`
      return `extensions ${number}; extend ${name} { ${label} ${type} ${tail}; }`
    })
    if (name === 'M0' && this.#is('is unusual', 0.2))
      members.push(this.#pick('unusual', UNUSUAL_MEMBERS).replaceAll('LABEL', this.#optional))
    return `message ${name} { ${members.join(' ')} }`
  }

  #type(key: string, named: readonly string[]): string {
    const families = [SCALARS, ['bool', 'int32', 'uint32', 'int64', 'uint64'], ['string', 'bytes'], named, named]
    return this.#pick(`${key} type`, this.#pick(`${key} family`, families))
  }

  #field(key: string, type: string, tail: string): string {
    const isEdition = this.#syntax === '2023'
    const canRequire = SCALARS.includes(type) || type === 'Kind'
    const labels = [
      this.#optional,
      isEdition ? '' : 'optional',
      'repeated',
      this.#syntax === 'proto2' && canRequire ? 'required' : this.#optional,
    ]
    const label = this.#pick(`${key} label`, labels)
    const options = ['deprecated = true', `json_name = "j${key}"`]
    if (type.endsWith('64')) options.push('jstype = JS_STRING')
    if (label === 'repeated') {
      if (canRequire && !/string|bytes/.test(type))
        options.push(isEdition ? 'features.repeated_field_encoding = EXPANDED' : `packed = ${this.#syntax === 'proto2'}`)
    } else if (this.#syntax !== 'proto3') {
      options.push(...(DEFAULTS.find(([pattern]) => pattern.test(type))?.[1] ?? []).map((value) => `default = ${value}`))
      if (isEdition && canRequire) options.push('features.field_presence = LEGACY_REQUIRED')
    }
    return `${label} ${type} ${tail}${this.#is(`${key} has option`, 0.35) ? ` [${this.#pick(`${key} option`, options)}]` : ''};`
  }

  #draw(key: string): number {
    const chance = streamOf(Math.imul(this.#seed, 0x9e3779b1), key)
    const first = chance()
    return this.#isEvolved && chance() < 0.07 ? chance() : first
  }

  #is(key: string, probability: number): boolean {
    return this.#draw(key) < probability
  }

  #pick<T>(key: string, from: readonly T[]): T {
    return pick(() => this.#draw(key), from)
  }
}
