/** The JSON Schema format: drafts, references and compatibility. */
import { describe, expect, it } from 'vitest'
import { jsonFormat } from '../../../schemas/json/format.ts'
import { DRAFT_4, DRAFT_2019, DRAFT_2020, source } from './support.ts'

const [STRING, INTEGER, NUMBER] = [{ type: 'string' }, { type: 'integer' }, { type: 'number' }]
const open = (properties: object, ...required: string[]) => ({ type: 'object', properties, required })
const closed = (properties: object, ...required: string[]) => ({ ...open(properties, ...required), additionalProperties: false })
const sealed = (properties: object) => ({ $schema: DRAFT_2019, allOf: [open(properties)], unevaluatedProperties: false })
const tree = (n: object) => closed({ n, children: { type: 'array', items: { $ref: '#' } } })
const events = (length: number) => ({ oneOf: Array.from({ length }, (_, tag) => open({ tag: { const: tag } }, 'tag')) })
const problems = (reader: unknown, writer: unknown) => jsonFormat.incompatibilities(source(reader), source(writer))

describe('JSON Schema definitions', () => {
  it('keeps numbers exact', () => {
    expect(jsonFormat.prepare(source('{ "minimum": 1.0, "maximum": 9223372036854775807 }'))).toEqual({
      text: '{"minimum":1.0,"maximum":9223372036854775807}',
      normalized: '{"maximum":9223372036854775807,"minimum":1}',
    })
  })

  it.each<[unknown, string]>([
    [[], 'must be an object or a boolean'],
    [open({ a: { type: 'text' } }), '#/properties/a/type'],
    [{ pattern: '(' }, 'Invalid regular expression'],
    [{ $ref: 'urn:example:missing' }, 'urn:example:missing is neither in the schema nor among its references'],
    [{ anyOf: [STRING, { $ref: '#' }] }, 'leads back to itself'],
  ])('refuses %j', (schema, problem) => {
    const error = expect.objectContaining({ code: 'INVALID_SCHEMA', message: expect.stringContaining(problem) })
    expect(() => jsonFormat.prepare(source(schema))).toThrow(error)
  })

  it('decodes any valid JSON without rounding it', () => {
    const decode = jsonFormat.jsonDecoder(source(STRING))
    expect(decode(Buffer.from('[ 9223372036854775807 ]'))).toBe('[9223372036854775807]')
    expect(() => decode(Buffer.from('{}x'))).toThrow(SyntaxError)
    expect(() => decode(Buffer.of(0x22, 0xff, 0x22))).toThrow('UTF-8')
  })
})

describe('JSON Schema evolution', () => {
  it.each<[string, unknown, unknown, string]>([
    ['a wider type', tree(NUMBER), tree(INTEGER), '$.n: the writer allows the type non-integer number'],
    ['a property added to a closed object', closed({ a: STRING }), closed({}), '$.a: the writer allows a value here'],
    ['a property removed from an open object', open({}), open({ a: STRING }), '(open content model); set "additionalProperties": false'],
    ['a property added under allOf', sealed({ a: STRING, b: STRING }), sealed({ a: STRING }), '$.b:'],
    ['a property made optional', open({}), open({}, 'a'), '$.a: the reader requires'],
    ['a new enum value', { enum: ['a', 'b'] }, { const: 'a' }, 'the value "b"'],
    ['a nullable type', { oneOf: [{ type: 'null' }, STRING] }, STRING, 'the type null'],
    ['a new tagged branch', events(21), events(20), 'no branch'],
    ['overlapping branches', { anyOf: [INTEGER, NUMBER] }, { oneOf: [INTEGER, NUMBER] }, 'several branches'],
    ['a 64-bit bound', '{"maximum":9223372036854775807}', '{"maximum":9223372036854775806}', '"maximum": 9223372036854775806'],
    ['a bound of draft 4', { minimum: 0 }, { $schema: DRAFT_4, minimum: 0, exclusiveMinimum: true }, '"exclusiveMinimum": 0'],
    ['a decimal divisor', { multipleOf: 0.01 }, { multipleOf: 0.07 }, '"multipleOf"'],
    ['a removed pattern', STRING, { ...STRING, pattern: '^\\_' }, '"pattern"'],
    ['a longer tuple', { $schema: DRAFT_2020, prefixItems: [STRING, STRING] }, { items: [STRING], additionalItems: false }, '$[1]:'],
    ['a wider conditional', { if: STRING, else: NUMBER }, { if: STRING, else: INTEGER }, 'non-integer'],
    ['fewer dependencies', { dependencies: { a: ['b'] } }, { dependencies: { a: ['b', 'c'] } }, '(if "a" is present)'],
  ])('accepts %s, but not the reverse', (_title, wide, narrow, problem) => {
    expect(problems(wide, narrow)).toEqual([])
    expect(problems(narrow, wide).join('\n')).toContain(problem)
  })

  it.each([undefined, 'urn:example:types'])('compares the content of a reference with the $id %s', ($id) => {
    const root = { $id: 'app://shop/order.json', ...open({ id: { $ref: 'types.json#/definitions/a~1b' } }) }
    const version = (...values: number[]) =>
      source(root, { 'types.json': { $id, definitions: { 'a/b': { $ref: '#id' }, id: { $id: '#id', enum: values } } } })
    expect(jsonFormat.incompatibilities(version(1, 2), version(1))).toEqual([])
    expect(jsonFormat.incompatibilities(version(1), version(1, 2))).toEqual([
      '$.id: the writer allows the value 2, but the reader does not',
    ])
  })

  it('follows documents that consist of a $ref and definitions', () => {
    const wrapped = (Main: object) => ({ $ref: '#/definitions/Main', definitions: { Main } })
    const root = wrapped(open({ a: { $ref: 'n.json' }, b: { $ref: 'n.json#/definitions/Main' } }))
    const [reader, writer] = [source(root, { 'n.json': wrapped({ maximum: 1 }) }), source(root, { 'n.json': wrapped({ enum: [1, 2] }) })]
    expect(jsonFormat.incompatibilities(reader, writer)).toEqual(
      ['a', 'b'].map((name) => `$.${name}: the writer allows the value 2, but the reader does not`),
    )
  })

  it('refuses a change that it cannot check', () => {
    const dynamic = { $schema: DRAFT_2019, $recursiveAnchor: true, items: { $recursiveRef: '#' } }
    expect(problems(dynamic, dynamic)).toEqual([])
    expect(problems({ ...dynamic, maxItems: 1 }, dynamic)).toEqual([expect.stringContaining('cannot be checked')])
    const exponential = { allOf: Array.from({ length: 40 }, (_, n) => ({ anyOf: [{ minimum: n }, { maximum: n }] })) }
    expect(problems({ ...exponential, title: 'new' }, exponential)).toEqual([])
    expect(problems(STRING, exponential)).toEqual([expect.stringContaining('too complex')])
  })
})
