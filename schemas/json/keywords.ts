/** The keywords that affect validation, and the drafts that define them. */
import { isJsonObject, type JsonObject, numberText } from '../exact-json.ts'
import { valueKey } from './values.ts'

const TYPES: readonly unknown[] = ['null', 'boolean', 'integer', 'number', 'string', 'array', 'object']
const isSchema = (value: unknown): boolean => typeof value === 'boolean' || isJsonObject(value)
const isString = (value: unknown): boolean => typeof value === 'string'

type Shape =
  'schema' | 'list of schemas' | 'map of schemas' | 'reference' | 'number' | 'string' | 'list' | 'boolean' | 'JSON type' | 'value'

const SHAPES: readonly [Shape, (value: unknown) => boolean, string][] = [
  ['schema', isSchema, 'not if then else items additionalItems contains unevaluatedItems'],
  ['schema', isSchema, 'additionalProperties propertyNames unevaluatedProperties'],
  ['list of schemas', Array.isArray, 'allOf anyOf oneOf prefixItems'],
  ['map of schemas', isJsonObject, 'properties patternProperties dependencies dependentSchemas dependentRequired'],
  ['reference', isString, '$ref $dynamicRef $recursiveRef'],
  ['number', isNumber, 'minimum maximum exclusiveMinimum exclusiveMaximum multipleOf'],
  ['number', isNumber, 'minLength maxLength minItems maxItems minContains maxContains minProperties maxProperties'],
  ['string', isString, 'pattern format'],
  ['list', Array.isArray, 'enum required'],
  ['boolean', (value) => typeof value === 'boolean', 'uniqueItems'],
  ['JSON type', (value) => [value].flat().every((type) => TYPES.includes(type)), 'type'],
  ['value', () => true, 'const'],
]
const KEYWORDS = new Map(SHAPES.flatMap(([shape, isValid, names]) => names.split(' ').map((name) => [name, { shape, isValid }])))

const FIRST_DRAFTS = new Map(
  Object.entries({
    6: 'const contains propertyNames',
    7: 'if then else',
    2019: 'dependentSchemas dependentRequired minContains maxContains unevaluatedItems unevaluatedProperties $recursiveRef $dynamicRef',
    2020: 'prefixItems',
  }).flatMap(([draft, names]) => names.split(' ').map((name) => [name, Number(draft)])),
)

export function shapeOf(keyword: string): Shape | undefined {
  return KEYWORDS.get(keyword)?.shape
}

/** The keywords that this draft or an earlier one defines. */
export function keywordsUpTo(draft: number, schema: JsonObject): string[] {
  return Object.keys(schema).filter((keyword) => KEYWORDS.has(keyword) && (FIRST_DRAFTS.get(keyword) ?? 0) <= draft)
}

/** The keywords that apply according to the specification of the draft. */
export function standardKeywords(draft: number, schema: JsonObject): string[] {
  if (draft <= 7 && schema.$ref !== undefined) return ['$ref']
  return keywordsUpTo(draft, schema).filter((keyword) => draft <= 7 || keyword !== 'dependencies')
}

/** The given keywords of the schema, spelled as in 2020-12. `type` is always an array, and `const` appears as `enum`. */
export function unified(schema: JsonObject, keywords: readonly string[]): Record<string, unknown> {
  const { const: constant, additionalItems, ...result } = Object.fromEntries(keywords.map((keyword) => [keyword, schema[keyword]]))
  if (Array.isArray(result.items)) Object.assign(result, { prefixItems: result.items, items: additionalItems })
  // In draft 4, these are flags that modify the other bound.
  if (typeof result.exclusiveMinimum === 'boolean') result.exclusiveMinimum = result.exclusiveMinimum ? result.minimum : undefined
  if (typeof result.exclusiveMaximum === 'boolean') result.exclusiveMaximum = result.exclusiveMaximum ? result.maximum : undefined
  for (const [keyword, value] of Object.entries(result)) {
    if (value === undefined || (result.if === undefined && (keyword === 'then' || keyword === 'else'))) delete result[keyword]
    // The meta-schema does not reach a `$ref` target under an unknown keyword.
    else if (!KEYWORDS.get(keyword)?.isValid(value))
      throw new Error(`"${keyword}" must be a ${shapeOf(keyword)}, not ${JSON.stringify(value)}`)
  }
  if (result.type !== undefined) result.type = [result.type].flat()
  if (constant !== undefined)
    result.enum = ((result.enum ?? [constant]) as unknown[]).filter((each) => valueKey(each) === valueKey(constant))
  return result
}

function isNumber(value: unknown): boolean {
  return numberText(value) !== undefined
}
