/** A node of a schema's graph. Validation and the compatibility check both work on these. */
import { type JsonObject, numberText, sortedJson } from '../exact-json.ts'
import { isNumeric, type Kind, valueKey } from './values.ts'

/** The keywords whose subschemas apply to the value itself, rather than to its items or properties. */
const IN_PLACE = ['$ref', 'allOf', 'anyOf', 'oneOf', 'not', 'if', 'then', 'else', 'dependencies', 'dependentSchemas']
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
  /** The values of `enum` by their `valueKey`. */
  readonly values: ReadonlyMap<string, unknown> | undefined
  readonly required: ReadonlySet<string>
  /** The dynamic anchors of the resource that contains this subschema. */
  dynamicAnchors: ReadonlyMap<string, Subschema> = NO_CHILDREN
  /** Whether it has OpenAPI's `"nullable": true`. */
  hasNullable = false

  constructor(assertions: JsonObject) {
    this.assertions = assertions
    this.signature = sortedJson(assertions)
    this.values = Array.isArray(assertions.enum) ? new Map(assertions.enum.map((value) => [valueKey(value), value])) : undefined
    this.required = new Set(assertions.required as string[] | undefined)
  }

  get isUnconstrained(): boolean {
    return this.signature === '{}' && this.children.size === 0
  }

  /** Whether `patternProperties` or `additionalProperties` can refuse a value. */
  get constrainsUndeclared(): boolean {
    return this.all('patternProperties', 'additionalProperties').some((each) => !each.isUnconstrained)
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
export const ANYTHING: Subschema = new Subschema({})

export function allowsKind({ assertions }: Subschema, kind: Kind): boolean {
  const types = assertions.type as readonly string[] | undefined
  return types === undefined || types.includes(kind) || (isNumeric(kind) && types.includes('number'))
}

/** The subschemas that apply to an object if it has the named property. */
export function dependenciesOf(subschema: Subschema): [string, Subschema][] {
  return ['dependencies', 'dependentSchemas', 'dependentRequired'].flatMap((keyword) => [...subschema.named(keyword)])
}

export function containsRange({ assertions: { minContains, maxContains } }: Subschema): [number, number] {
  return [Number(numberText(minContains) ?? 1), Number(numberText(maxContains) ?? Number.POSITIVE_INFINITY)]
}
