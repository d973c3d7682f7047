/** Validation of documents against a JSON Schema: patterns, keywords and numbers. */
import { describe, expect, it } from 'vitest'
import { jsonSerializer } from '../../../client/schemas/json-schema.ts'
import { jsonFormat } from '../../../schemas/json/format.ts'
import { DRAFT_4, DRAFT_2020, source } from './support.ts'

const STRING = { type: 'string' }
const NULLABLE = { ...STRING, nullable: true }
const modern = (schema: object) => ({ $schema: DRAFT_2020, ...schema })
const encode = (schema: unknown, text: string, references = {}) => jsonFormat.jsonEncoder(source(schema, references))(text).toString()
const problems = (reader: unknown, writer: unknown) => jsonFormat.incompatibilities(source(reader), source(writer)).join('\n')

describe('JSON Schema patterns', () => {
  it.each([
    ["^[\\p{L} \\'-]+$", "José O'Neil", 'p{L}'],
    ['^\\p{Alnum}+$', 'abc1', 'é'],
    ['\\A[a-z]+\\z', 'abc', 'Aabcz'],
    ['^\\0401$', ' 1', '0401'],
    ['(?i)^[a-z]{3}$', 'EUR', 'EURO'],
    ['(?m)\\Aa$', 'a\nb', 'b\na'],
    ['^(?P<digit>\\d)(?P=digit)$', '11', '12'],
    ['^\\Q.\\E[\\w-.]{,2}$', '.-', 'a-'],
    ['^(?=.*\\d){1,}{.\\_\\d}$', '{😀_1}', '{ab_1}'],
    ['[^a-z]$', 'a😀', '😀a'],
    ['\\P{Alnum}$', '#_😀', '#_a'],
  ])('translates %s', (pattern, valid, invalid) => {
    expect(encode({ pattern }, JSON.stringify(valid))).toBe(JSON.stringify(valid))
    expect(() => encode({ pattern }, JSON.stringify(invalid))).toThrow('must match pattern')
    expect(() => encode({ patternProperties: { [pattern]: false } }, JSON.stringify({ [valid]: 1 }))).toThrow('is not allowed')
  })

  it('checks compatibility only where an unsupported pattern does not matter', () => {
    expect(problems({ pattern: '\\h' }, { pattern: '\\h', maxLength: 1 })).toBe('')
    expect(problems({ pattern: '\\h' }, { const: 'h' })).toContain('"pattern"')
    expect(problems({ patternProperties: { '\\h': STRING } }, { properties: { a: {} } })).toContain('cannot be checked')
  })
})

describe('JSON Schema validation', () => {
  const city = { $id: 'urn:example:city', $ref: '#/$defs/name', $defs: { name: STRING } }
  const list = { $id: 'urn:example:list', items: { $dynamicRef: '#item' }, $defs: { item: { $dynamicAnchor: 'item' } } }
  const strings = modern({ $ref: list.$id, $defs: { list, item: { $dynamicAnchor: 'item', ...STRING } } })

  it.each<[string, unknown, string, string, string]>([
    ['nullable without a type', { nullable: true, allOf: [STRING] }, '"x"', '1', '$: must be string'],
    ['nullable with a type', NULLABLE, '"x"', 'null', 'add "null" to "type"'],
    ['a bundled schema', modern({ items: { $ref: city.$id }, $defs: { city } }), '["x"]', '[1]', '$[0]: must be string'],
    ['an overridden dynamic anchor', strings, '["x"]', '[[]]', '$[0]: must be string'],
    ['unevaluated items', modern({ contains: STRING, unevaluatedItems: false }), '["x"]', '["x",1]', '$[1]: is not allowed'],
    ['unevaluated properties', modern({ if: { properties: { a: STRING } }, unevaluatedProperties: false }), '{"a":""}', '{"a":1}', '$.a:'],
    ['a property named __proto__', '{"properties":{"__proto__":false}}', '{}', '{"__proto__":1}', '$.__proto__:'],
    ['a 64-bit bound', '{"maximum":9223372036854775807}', '9223372036854775807', '9223372036854775808', 'must be <='],
    ['a 64-bit enum', '{"enum":[9223372036854775806,9223372036854775807]}', '9223372036854775807', '9223372036854775808', 'one of'],
    ['distinct 64-bit items', { uniqueItems: true }, '[9223372036854775806,9223372036854775807]', '[{"a":1},{"a":1.0}]', 'duplicate'],
  ])('validates %s', (_title, schema, valid, invalid, problem) => {
    expect(encode(schema, valid)).toBe(valid)
    expect(() => encode(schema, invalid)).toThrow(problem)
  })

  it.each<[object, string]>([
    [{ pattern: '\\h' }, '\\h has no equivalent'],
    [{ pattern: '[a-z&&[^b]]' }, 'intersection'],
    [{ pattern: '[^][\\_]' }, 'unescaped bracket'],
    [{ patternProperties: { '[[:alpha:]]': STRING } }, 'unescaped bracket'],
    [modern({ items: { $dynamicRef: '#missing' } }), '#missing is neither in the schema'],
    [{ $schema: 'http://json-schema.org/draft-03/schema#', divisibleBy: 2 }, '"divisibleBy" of draft 3'],
  ])('stores %j, but refuses to validate with it', (schema, problem) => {
    expect(jsonFormat.prepare(source(schema)).text).toBe(JSON.stringify(schema))
    expect(() => encode(schema, '1')).toThrow(
      expect.objectContaining({ code: 'INVALID_SCHEMA', message: expect.stringContaining(problem) }),
    )
  })

  it.each<[object, string]>([
    [{ $ref: '#/components/a', components: { a: { type: 'text' } } }, 'JSON type'],
    [{ $ref: 'urn:example:a', definitions: { a: { $id: 'urn:example:a' }, b: { $id: 'urn:example:a', ...STRING } } }, 'ambiguous'],
  ])('refuses the $ref target in %j', (schema, problem) => {
    expect(() => jsonFormat.prepare(source(schema))).toThrow(problem)
  })

  it('reads a reference in its own draft', () => {
    const references = { 'price.json': { $schema: DRAFT_4, minimum: 0, exclusiveMinimum: true } }
    expect(() => encode(modern({ $ref: 'price.json' }), '0', references)).toThrow('must be > 0')
  })

  it('encodes without changing numbers or lone surrogates', () => {
    expect(encode({}, '[ 1.0, "\ud800" ]')).toBe('[1.0,"\\ud800"]')
  })

  it('ignores a byte order mark in a schema or a record', () => {
    expect(jsonFormat.prepare(source('\ufeff{}')).text).toBe('{}')
    expect(jsonFormat.jsonDecoder(source({}))(Buffer.from('\ufeff1'))).toBe('1')
  })

  it.each<[object, string]>([
    [NULLABLE, 'null'],
    [{ oneOf: [NULLABLE, { type: 'null' }] }, 'null'],
    [{ maximum: 0.1 }, '0.10000000000000001'],
  ])('consumes what either ajv or a strict validator accepts for %j', async (schema, text) => {
    const decode = (await jsonSerializer(source(schema))).decoderOf(source(schema))
    expect(String(decode(Buffer.from(text), 0))).toBe(text)
    expect(() => decode(Buffer.from('1'), 0)).toThrow('$: must be')
  })

  it('requires a change to be compatible in every dialect', () => {
    const union = { type: ['string', 'null'] }
    expect(problems(union, NULLABLE)).toBe('')
    expect(problems(NULLABLE, union)).toContain('the type null')
    expect(problems(STRING, NULLABLE)).toContain('honor "nullable"')
    expect(problems(STRING, { ...STRING, $ref: '#/definitions/any', definitions: { any: {} } })).toContain('beside a "$ref"')
  })
})
