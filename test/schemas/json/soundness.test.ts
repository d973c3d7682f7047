/** Checks the compatibility rules against the validator, with random schemas and small changes to them. */
import { describe, expect, it } from 'vitest'
import { bundleOf } from '../../../schemas/json/bundle.ts'
import { incompatibilities } from '../../../schemas/json/compatibility.ts'
import { SchemaGraph } from '../../../schemas/json/graph.ts'
import { violationOf } from '../../../schemas/json/validator.ts'
import { fc } from '../../support/properties.ts'
import { DRAFT_2020, source } from './support.ts'

const SEED = 62
const FAMILIES = 80

const name = fc.constantFrom('a', 'b', 'ab', 'c')
const names = fc.uniqueArray(name, { maxLength: 2 })
const scalar = fc.constantFrom(null, true, false, -1, 0, 0.5, 1, 1.5, 2, 3, '', 'a', 'b', 'ab', 'abc')
const typeName = fc.constantFrom('null', 'boolean', 'integer', 'number', 'string', 'array', 'object')
const mapOf = (keys: fc.Arbitrary<string>, values: fc.Arbitrary<unknown>) =>
  fc.dictionary(keys, values, { maxKeys: 3, noNullPrototype: true })
const keyword = (keywords: string, value: fc.Arbitrary<unknown>) => fc.tuple(fc.constantFrom(...keywords.split(' ')), value)

function documents(depth: number): fc.Arbitrary<unknown> {
  if (depth === 0) return scalar
  const inner = documents(depth - 1)
  return fc.oneof(scalar, fc.array(inner, { maxLength: 3 }), mapOf(name, inner))
}

function schemas(depth: number): fc.Arbitrary<object> {
  const keywords = [
    keyword('type', fc.uniqueArray(typeName, { minLength: 1, maxLength: 3 })),
    keyword('enum', fc.array(documents(1), { minLength: 1, maxLength: 3 })),
    keyword('minimum maximum exclusiveMinimum exclusiveMaximum multipleOf const', fc.constantFrom(0.5, 1, 2)),
    keyword('minLength maxLength minItems maxItems minProperties maxProperties minContains maxContains', fc.nat(2)),
    fc.oneof(keyword('pattern', name), keyword('uniqueItems', fc.boolean()), keyword('dependentRequired', mapOf(name, names))),
    keyword('required', names),
  ]
  if (depth > 0) {
    const inner = schemas(depth - 1)
    const member = fc.oneof(inner, inner, fc.constantFrom(true, false, false, { $ref: '#' }))
    keywords.push(
      keyword('properties patternProperties', mapOf(name, member)),
      keyword('additionalProperties unevaluatedProperties', member),
      keyword('items contains propertyNames unevaluatedItems', member),
      keyword('allOf anyOf oneOf prefixItems', fc.array(inner, { minLength: 1, maxLength: 3 })),
      keyword('not if then else', inner),
      keyword('properties dependentSchemas', mapOf(name, inner)),
    )
  }
  return fc.array(fc.oneof(...keywords), { minLength: 1, maxLength: 2 + 2 * depth }).map((entries) => Object.fromEntries(entries))
}

/** Removes one object member, at any depth. */
function without(schema: object, choice: number): string {
  let remaining = choice % JSON.stringify(schema).split('":').length
  return JSON.stringify(schema, (key, value: unknown) => (/^\D/.test(key) && remaining-- === 0 ? undefined : value))
}

describe('JSON Schema compatibility', () => {
  it('never accepts a reader that refuses a document of the writer', async () => {
    const samples = await fc.sample(documents(2), { seed: SEED, numRuns: 600, noGlobalPlugins: true })
    const families = fc.tuple(schemas(2), schemas(1), fc.array(fc.nat(), { minLength: 4, maxLength: 4 }))
    let widenings = 0
    for (const [base, extra, choices] of await fc.sample(families, { seed: SEED, numRuns: FAMILIES, noGlobalPlugins: true })) {
      const relatives = [base, extra, { ...base, ...extra }, ...choices.map((choice): object => JSON.parse(without(base, choice)))]
      const versions = relatives.map((schema) => {
        const { root } = new SchemaGraph(bundleOf(source({ $schema: DRAFT_2020, ...schema })))
        return { schema, root, accepted: new Set(samples.filter((each) => violationOf(root, each) === undefined)) }
      })
      for (const [reader, writer] of versions.flatMap((one) => versions.map((other) => [one, other] as const))) {
        if (incompatibilities(reader.root, writer.root).length > 0) continue
        const [refused] = writer.accepted.difference(reader.accepted)
        expect(refused, JSON.stringify({ reader: reader.schema, writer: writer.schema })).toBeUndefined()
        if (reader.accepted.size > writer.accepted.size) widenings++
      }
    }
    expect(widenings).toBeGreaterThan(3 * FAMILIES)
  })
})
