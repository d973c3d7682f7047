/** A JSON Schema as a graph of subschemas, with references resolved and the spellings of all drafts unified. */
import { hasRawNumber, isJsonObject, type JsonObject, parseExact, sortedJson } from '../exact-json.ts'
import { type CompiledSchema, splitUri } from './compiler.ts'

const SCHEMA_LISTS = new Set(['allOf', 'anyOf', 'oneOf', 'prefixItems'])
const SCHEMA_MAPS = new Set(['properties', 'patternProperties', 'dependencies', 'dependentSchemas', 'dependentRequired'])
const SINGLE_SCHEMAS = new Set(
  'not if then else items contains unevaluatedItems additionalProperties propertyNames unevaluatedProperties'.split(' '),
)
/** The keywords whose subschemas apply to the value itself, rather than to its items or properties. */
const IN_PLACE = ['$ref', 'allOf', 'anyOf', 'oneOf', 'not', 'if', 'then', 'else', 'dependencies', 'dependentSchemas']
const ASSERTIONS =
  /^(type|enum|const|required|multipleOf|pattern|format|uniqueItems|(min|max)(imum|Length|Items|Contains|Properties)|exclusiveM(in|ax)imum)$/
const DATA_KEYWORDS = new Set(['enum', 'const', 'default', 'examples'])
const NO_CHILDREN: ReadonlyMap<string, Subschema> = new Map()

let nextId = 0

export class Subschema {
  readonly id: number = nextId++
  /** The keywords that constrain a value and contain no schemas. `type` is always an array, and `const` appears as `enum`. */
  readonly assertions: JsonObject
  /** Equal for equal assertions. */
  readonly signature: string
  /** By keyword, and then by property name or index. */
  readonly children = new Map<string, ReadonlyMap<string, Subschema>>()
  /** The values of `enum` by their `sortedJson`. */
  readonly values: ReadonlyMap<string, unknown> | undefined
  readonly required: ReadonlySet<string>
  /** Whether `enum` has a number that ajv would round, or that has several spellings. */
  readonly hasInexactValues: boolean
  private readonly validate: ((value: unknown) => boolean) | undefined

  constructor(assertions: JsonObject, validate?: (value: unknown) => boolean) {
    this.validate = validate
    this.assertions = assertions
    this.signature = sortedJson(assertions)
    this.values = Array.isArray(assertions.enum) ? new Map(assertions.enum.map((value) => [sortedJson(value), value])) : undefined
    this.required = new Set(assertions.required as string[] | undefined)
    this.hasInexactValues = hasRawNumber(assertions.enum)
  }

  /** Undefined if ajv fails, or if the subschema is not part of a document. */
  accepts(value: unknown): boolean | undefined {
    try {
      return this.validate?.(value)
    } catch {
      return undefined
    }
  }

  named(keyword: string): ReadonlyMap<string, Subschema> {
    return this.children.get(keyword) ?? NO_CHILDREN
  }

  all(...keywords: string[]): Subschema[] {
    return keywords.flatMap((keyword) => [...this.named(keyword).values()])
  }

  inPlace(): Subschema[] {
    return this.all(...IN_PLACE)
  }

  /** This subschema and those that always apply with it. */
  conjuncts(): Subschema[] {
    const found = new Set<Subschema>([this])
    for (const each of found) for (const next of each.all('$ref', 'allOf')) found.add(next)
    return [...found]
  }
}

export const NOTHING: Subschema = new Subschema({ type: [] })
const ANYTHING = new Subschema({})

export class SchemaGraph {
  readonly root: Subschema
  /** Whether the schema has a reference whose target depends on the path of evaluation. The graph omits those. */
  isDynamic = false
  private readonly ajv: CompiledSchema['ajv']
  private readonly resources = new Map<string, unknown>()
  private readonly locations = new Map<unknown, { readonly base: string; readonly pointer: string }>()
  private readonly subschemas = new Map<JsonObject, Subschema>()

  constructor({ ajv, documents }: CompiledSchema) {
    this.ajv = ajv
    const [root] = documents.map(({ uri, text }) => this.addDocument(uri, parseExact(text)))
    this.root = this.subschemaOf(root)
    // Linking adds entries, which this loop also visits.
    for (const [json, subschema] of this.subschemas) this.link(json, subschema)
    const finished = new Map<Subschema, boolean>()
    for (const subschema of this.subschemas.values()) checkTerminates(subschema, finished)
  }

  private addDocument(uri: string, json: unknown): unknown {
    this.resources.set(uri, json)
    this.index(json, uri, `${uri}#`, true)
    return json
  }

  /** A `$ref` can point anywhere, so this also visits unknown keywords. */
  private index(json: unknown, outerBase: string, pointer: string, isSchema: boolean): void {
    if (!isJsonObject(json) && !Array.isArray(json)) return
    const { schemaId, uriResolver } = this.ajv.opts
    const { [schemaId]: id, $anchor, $dynamicAnchor } = json as JsonObject
    const uri = typeof id === 'string' && !pointer.endsWith('#') ? uriResolver.resolve(outerBase, id).replace(/#\/?$/, '') : outerBase
    const [base] = splitUri(uri)
    if (!this.resources.has(uri)) this.resources.set(uri, json)
    for (const anchor of [$anchor, $dynamicAnchor]) if (typeof anchor === 'string') this.resources.set(`${base}#${anchor}`, json)
    this.locations.set(json, { base, pointer })
    for (const [key, child] of Object.entries(json)) {
      if (isSchema && DATA_KEYWORDS.has(key)) continue
      const isMap = isSchema && (SCHEMA_MAPS.has(key) || key === '$defs' || key === 'definitions')
      this.index(child, base, `${pointer}/${encodeURIComponent(key.replaceAll('~', '~0').replaceAll('/', '~1'))}`, !isMap)
    }
  }

  private subschemaOf(json: unknown): Subschema {
    // A list of names in `dependencies` or `dependentRequired`.
    if (Array.isArray(json)) return new Subschema({ required: json })
    if (!isJsonObject(json)) return json === false ? NOTHING : ANYTHING
    let subschema = this.subschemas.get(json)
    if (subschema === undefined) {
      const pointer = this.locations.get(json)?.pointer
      const validate = pointer === undefined ? undefined : (value: unknown) => this.ajv.validate(pointer, value)
      subschema = new Subschema(assertionsOf(this.keywordsOf(json)), validate)
      this.subschemas.set(json, subschema)
    }
    return subschema
  }

  /** The keywords that the draft knows, with tuples spelled as in 2020-12. */
  private keywordsOf(json: JsonObject): JsonObject {
    const known = Object.fromEntries(Object.entries(json).filter(([keyword]) => this.ajv.RULES.keywords[keyword] === true))
    return Array.isArray(known.items) ? { ...known, prefixItems: known.items, items: known.additionalItems } : known
  }

  private link(json: JsonObject, { children }: Subschema): void {
    const add = (keyword: string, schemas: object): unknown =>
      children.set(keyword, new Map(Object.entries(schemas).map(([key, schema]) => [key, this.subschemaOf(schema)])))
    for (const [keyword, value] of Object.entries(this.keywordsOf(json))) {
      if (keyword === '$ref') add(keyword, [this.target(this.locations.get(json)?.base ?? '', value as string)])
      else if (keyword === '$dynamicRef' || keyword === '$recursiveRef') this.isDynamic = true
      else if (SCHEMA_LISTS.has(keyword) || SCHEMA_MAPS.has(keyword)) add(keyword, value as object)
      else if (SINGLE_SCHEMAS.has(keyword) && value !== undefined) add(keyword, [value])
    }
  }

  private target(base: string, ref: string): unknown {
    const uri = this.ajv.opts.uriResolver.resolve(base, ref).replace(/#\/?$/, '')
    const [resource, fragment] = splitUri(uri)
    // Only a meta-schema is known to ajv without being one of the documents.
    if (!this.resources.has(resource)) this.addDocument(resource, this.ajv.getSchema(resource)?.schema)
    const keys = fragment.startsWith('#/') && !this.resources.has(uri) ? fragment.split('/').slice(1) : []
    let json = this.resources.get(keys.length === 0 ? uri : resource)
    for (const key of keys) json = (json as JsonObject | undefined)?.[decodeURIComponent(key).replaceAll('~1', '/').replaceAll('~0', '~')]
    if (typeof json !== 'boolean' && !isJsonObject(json)) throw new Error(`the $ref ${ref} does not point to a schema`)
    return json
  }
}

function assertionsOf(keywords: JsonObject): JsonObject {
  const { const: constant, ...assertions } = Object.fromEntries(Object.entries(keywords).filter(([keyword]) => ASSERTIONS.test(keyword)))
  // ajv honors OpenAPI's `nullable`.
  if (keywords.type !== undefined) assertions.type = [keywords.type, keywords.nullable === true ? 'null' : []].flat()
  if (constant !== undefined)
    assertions.enum = ((keywords.enum ?? [constant]) as unknown[]).filter((value) => sortedJson(value) === sortedJson(constant))
  // In draft 4, these are flags that modify the other bound.
  if (keywords.exclusiveMinimum === true) assertions.exclusiveMinimum = keywords.minimum
  if (keywords.exclusiveMaximum === true) assertions.exclusiveMaximum = keywords.maximum
  return assertions
}

function checkTerminates(subschema: Subschema, finished: Map<Subschema, boolean>): void {
  if (finished.get(subschema) === false) throw new Error('a $ref leads back to itself without descending into a property or an item')
  if (finished.has(subschema)) return
  finished.set(subschema, false)
  for (const next of subschema.inPlace()) checkTerminates(next, finished)
  finished.set(subschema, true)
}
