/** A JSON Schema as a graph of subschemas, with references resolved and the spellings of all drafts unified. */
import { isJsonObject, type JsonObject, parseExact } from '../exact-json.ts'
import type { Bundle } from './bundle.ts'
import { keywordsUpTo, shapeOf, standardKeywords, unified } from './keywords.ts'
import { compilePattern } from './patterns.ts'
import { type Resource, Resources, splitUri } from './resources.ts'
import { ANYTHING, NOTHING, Subschema } from './subschema.ts'

/**
 * An interpretation of a schema.
 * - `default` applies keywords beside a `$ref`, and the keywords of all drafts up to 7 or the newest in the bundle.
 * - `standard` applies only what the draft specifies, as validators in other languages do.
 * - `nullable` is `default` with OpenAPI's keyword of that name. Producers that validate with ajv write such records.
 */
export type Dialect = 'default' | 'standard' | 'nullable'

const DYNAMIC_REFERENCES = ['$dynamicRef', '$recursiveRef']
/** No anchor can have this name. */
const NO_ANCHOR = '#'

export class SchemaGraph {
  readonly root: Subschema
  /** The dialects in which the schema may have another meaning than in the default one. */
  readonly otherDialects: Set<Dialect> = new Set()
  /** Whether the schema has a reference whose target depends on the path of evaluation. Only `forValidation` links those. */
  isDynamic = false
  private readonly dialect: Dialect
  private readonly newestDraft: number
  private readonly resources: Resources
  private readonly nodes = new Map<JsonObject, { readonly subschema: Subschema; readonly keywords: JsonObject }>()

  constructor(bundle: Bundle, dialect: Dialect = 'default', parse: (text: string) => unknown = parseExact) {
    this.dialect = dialect
    this.newestDraft = bundle.newestDraft
    this.resources = new Resources(bundle, parse)
    this.root = this.subschemaOf(this.resources.root)
    // Linking adds entries, which this loop also visits.
    for (const [json, { subschema, keywords }] of this.nodes) this.link(json, keywords, subschema)
    const finished = new Map<Subschema, boolean>()
    for (const { subschema } of this.nodes.values()) checkTerminates(subschema, finished)
  }

  /** The regular expressions that constrain a value. */
  patterns(): string[] {
    return [...this.nodes.values()].flatMap(({ subschema, keywords }) => {
      const names = subschema.constrainsUndeclared ? [...subschema.named('patternProperties').keys()] : []
      return names.concat((keywords.pattern as string | undefined) ?? [])
    })
  }

  /** Completes the graph and returns its root. Throws for a schema that the registry stores, but whose meaning is unknown. */
  forValidation(): Subschema {
    if (this.isDynamic) this.linkDynamicReferences()
    this.patterns().forEach(compilePattern)
    const schemas = [...this.nodes.keys()]
    const isDraft3 = schemas.some(({ $schema }) => typeof $schema === 'string' && $schema.includes('draft-03'))
    const obsolete = isDraft3 && ['extends', 'disallow', 'divisibleBy'].find((keyword) => schemas.some((json) => keyword in json))
    if (obsolete) throw new Error(`"${obsolete}" of draft 3 is not supported; convert the schema to draft 4 or later`)
    return this.root
  }

  private subschemaOf(json: unknown): Subschema {
    // A list of names in `dependencies` or `dependentRequired`.
    if (Array.isArray(json)) return new Subschema({ required: json })
    if (!isJsonObject(json)) return json === false ? NOTHING : ANYTHING
    const known = this.nodes.get(json)
    if (known !== undefined) return known.subschema
    const keywords = this.keywordsOf(json)
    const assertions = Object.entries(keywords).filter(([keyword]) => !/schema|reference/.test(shapeOf(keyword) ?? ''))
    const subschema = new Subschema(Object.fromEntries(assertions))
    subschema.hasNullable = json.nullable === true
    this.nodes.set(json, { subschema, keywords })
    return subschema
  }

  private keywordsOf(json: JsonObject): JsonObject {
    const { draft } = this.resources.ownerOf(json)
    const [all, standard] = [keywordsUpTo(Math.max(7, draft, this.newestDraft), json), standardKeywords(draft, json)]
    if (all.length > standard.length) this.otherDialects.add('standard')
    const keywords = unified(json, this.dialect === 'standard' ? standard : all)
    if (json.nullable === true && keywords.type !== undefined) {
      this.otherDialects.add('nullable')
      if (this.dialect === 'nullable') keywords.type = [keywords.type, 'null'].flat()
    }
    // Since 2020-12, `unevaluatedItems` skips the items that match `contains`.
    if (keywords.contains !== undefined && draft >= 2020) keywords.containsEvaluates = true
    return keywords
  }

  private link(json: JsonObject, keywords: JsonObject, { children }: Subschema): void {
    const add = (keyword: string, schemas: object): unknown => children.set(keyword, this.subschemasOf(Object.entries(schemas)))
    for (const [keyword, value] of Object.entries(keywords)) {
      const shape = shapeOf(keyword)
      if (keyword === '$ref') add(keyword, [this.resources.target(json, value as string)])
      else if (shape === 'reference') this.isDynamic = true
      else if (shape === 'list of schemas' || shape === 'map of schemas') add(keyword, value as object)
      else if (shape === 'schema') add(keyword, [value])
    }
  }

  /** Stores each initial target under the name of the dynamic anchor that can override it. */
  private linkDynamicReferences(): void {
    const anchors = new Map<Resource, ReadonlyMap<string, Subschema>>()
    for (const [json, { subschema, keywords }] of this.nodes) {
      this.link(json, keywords, subschema)
      const owner = this.resources.ownerOf(json)
      subschema.dynamicAnchors = anchors.get(owner) ?? this.subschemasOf([...owner.dynamicAnchors])
      anchors.set(owner, subschema.dynamicAnchors)
      for (const keyword of DYNAMIC_REFERENCES) {
        const reference = keywords[keyword]
        if (typeof reference !== 'string') continue
        const [target, name] = [this.resources.target(json, reference), splitUri(reference)[1].slice(1)]
        const isAnchored = isJsonObject(target) && this.resources.ownerOf(target).dynamicAnchors.get(name) === target
        subschema.children.set(keyword, this.subschemasOf([[isAnchored ? name : NO_ANCHOR, target]]))
      }
    }
  }

  private subschemasOf(schemas: readonly [string, unknown][]): Map<string, Subschema> {
    return new Map(schemas.map(([key, schema]) => [key, this.subschemaOf(schema)]))
  }
}

function checkTerminates(subschema: Subschema, finished: Map<Subschema, boolean>): void {
  if (finished.get(subschema) === false) throw new Error('a $ref leads back to itself without descending into a property or an item')
  if (finished.has(subschema)) return
  finished.set(subschema, false)
  for (const next of subschema.inPlace()) checkTerminates(next, finished)
  finished.set(subschema, true)
}
