/**
 * A reader is compatible if it accepts every document that the writer accepts. The check looks for a proof of that, keyword by keyword, and
 * reports a problem wherever it finds none. It can therefore refuse a compatible change, such as a rewritten `pattern`.
 */
import { hasContradictoryBounds, sizeMax, unmetAssertions } from './assertions.ts'
import { keysOf, type Member, readerSchemas, writerSchemas } from './members.ts'
import { allowsKind, containsRange, dependenciesOf, NOTHING, Subschema } from './subschema.ts'
import { violationOf } from './validator.ts'
import { excerpt } from './values.ts'
import { Budget, excluding, narrow, type Variant, variantsOf } from './variants.ts'

/** Each is a path relative to the current value, a colon and a description. */
type Problems = readonly string[]

/** Shared definitions can give one problem exponentially many paths. */
const PROBLEMS_MAX = 100
const STRING = new Subschema({ type: ['string'] })
const OPEN_CONTENT_MODEL =
  ': the reader constrains this property, but the writer does not declare it and allows any value (open content model); ' +
  'set "additionalProperties": false from the first version on, or use FORWARD compatibility to add properties'

export function incompatibilities(reader: Subschema, writer: Subschema): string[] {
  try {
    return new Comparison().compare(reader, [writer]).map((problem) => `$${problem}`)
  } catch (error) {
    // The budget or the stack is exhausted.
    if (error instanceof RangeError) return [`$: the schemas are too complex to compare (${error.message})`]
    if (error instanceof SyntaxError) return [`$: the change cannot be checked, because ${error.message}`]
    throw error
  }
}

/** Caches the results of a recursive check. A check that is in progress is assumed to succeed, which holds by induction on the document. */
class Proofs {
  private readonly results = new Map<string, Problems>()
  private readonly assumed: string[] = []

  get(key: string, check: () => Problems): Problems {
    const known = this.results.get(key)
    if (known !== undefined) return known
    const start = this.assumed.push(key) - 1
    this.results.set(key, [])
    const problems = check()
    // Later successes may have relied on this one.
    if (problems.length > 0) for (const dependent of this.assumed.splice(start)) this.results.delete(dependent)
    this.results.set(key, problems)
    return problems
  }
}

class Comparison {
  private readonly budget = new Budget()
  private readonly inclusions = new Proofs()
  private readonly equalities = new Proofs()

  /** Why the reader may refuse a value that matches all of `writers`. */
  compare(reader: Subschema, writers: readonly Subschema[]): Problems {
    if (writers.some((writer) => this.isSame(reader, writer))) return []
    return this.inclusions.get([reader, ...writers].map(({ id }) => id).join(), () => {
      const problems = [...new Set(variantsOf(writers, this.budget).flatMap((variant) => this.check(reader, variant)))]
      return problems.length > PROBLEMS_MAX ? [...problems.slice(0, PROBLEMS_MAX), ': there are more problems'] : problems
    })
  }

  /** Whether the subschemas differ only in annotations. */
  private isSame(a: Subschema, b: Subschema | undefined): boolean {
    if (b === undefined || a.signature !== b.signature || a.children.size !== b.children.size) return false
    this.budget.spend(1)
    const hasSame = ([keyword, children]: [string, ReadonlyMap<string, Subschema>]): boolean =>
      children.size === b.children.get(keyword)?.size &&
      [...children].every(([key, child]) => this.isSame(child, b.named(keyword).get(key)))
    return this.equalities.get(`${a.id},${b.id}`, () => ([...a.children].every(hasSame) ? [] : ['different'])).length === 0
  }

  private check(reader: Subschema, variant: Variant): Problems {
    this.budget.spend(1)
    const { kind, matched, value } = variant
    if (matched.some((writer) => this.isSame(reader, writer))) return []
    if (reader === NOTHING) return [': the writer allows a value here, but the reader allows none']
    if (!allowsKind(reader, kind)) return [`: the writer allows the type ${kind}, but the reader does not`]
    const isAccepted = value === undefined ? undefined : accepts(reader, value)
    if (isAccepted !== undefined) {
      const isSafe = isAccepted || matched.some((writer) => accepts(writer, value) === false)
      return isSafe ? [] : [`: the writer allows the value ${excerpt(value)}, but the reader does not`]
    }
    return [
      ...unmetAssertions(reader, variant).map((keyword) => unproven(`"${keyword}": ${excerpt(reader.assertions[keyword])}`)),
      ...(kind === 'object' ? [...this.properties(reader, variant), ...this.presence(reader, variant)] : []),
      ...(kind === 'array' ? [...this.items(reader, variant), ...this.contains(reader, variant)] : []),
      ...reader.all('$ref', 'allOf').flatMap((part) => this.check(part, variant)),
      ...this.alternatives(reader, 'anyOf', variant),
      ...this.alternatives(reader, 'oneOf', variant),
      ...reader.all('not').flatMap((negated) => (this.isDisjoint(negated, variant) ? [] : unproven('"not"'))),
      ...reader.all('if').flatMap((condition) => this.conditional(reader, condition, variant)),
    ]
  }

  private alternatives(reader: Subschema, keyword: 'anyOf' | 'oneOf', variant: Variant): Problems {
    if (!reader.children.has(keyword)) return []
    const branches = reader.all(keyword).filter((branch) => !this.isDisjoint(branch, variant))
    const results = branches.map((branch) => this.check(branch, variant))
    const [closest = [`: the writer allows values of type ${variant.kind} that match no branch of the reader's "${keyword}"`]] =
      results.sort((a, b) => a.length - b.length)
    const isAmbiguous = keyword === 'oneOf' && closest.length === 0 && branches.length > 1
    return isAmbiguous
      ? [': a value may match several branches of the reader\'s "oneOf"; use "anyOf", or a required "const" property']
      : closest
  }

  /** Whether no value of the variant matches the subschema. */
  private isDisjoint(subschema: Subschema, variant: Variant): boolean {
    const hasNoValue = ({ matched }: Variant, name: string): boolean => variantsOf(writerSchemas(matched, name), this.budget).length === 0
    const isEmpty = (both: Variant): boolean =>
      hasContradictoryBounds(both) ||
      (both.kind === 'object' && both.matched.some(({ required }) => [...required].some((name) => hasNoValue(both, name))))
    return (
      narrow([variant], [subschema], this.budget).every(isEmpty) || variant.excluded.some((excluded) => this.isSame(subschema, excluded))
    )
  }

  private conditional(reader: Subschema, condition: Subschema, variant: Variant): Problems {
    const twins = variant.matched.filter((writer) => this.isSame(condition, writer.all('if')[0]))
    const checkBranch = (keyword: string, variants: readonly Variant[]): Problems => {
      const known = twins.flatMap((writer) => writer.all(keyword))
      return reader.all(keyword).flatMap((branch) => narrow(variants, known, this.budget).flatMap((each) => this.check(branch, each)))
    }
    return [
      ...checkBranch('then', this.isDisjoint(condition, variant) ? [] : narrow([variant], [condition], this.budget)),
      ...checkBranch('else', this.check(condition, variant).length === 0 ? [] : [excluding(variant, [condition])]),
    ]
  }

  private member(reader: Subschema, { matched }: Variant, member: Member, path: string): Problems {
    this.budget.spend(matched.length)
    const writers = writerSchemas(matched, member)
    const problems = readerSchemas(reader, member).flatMap((schema) => this.compare(schema, writers))
    const isOpen = typeof member === 'string' && writers.every((writer) => writer.isUnconstrained)
    const isUndeclared = isOpen && !matched.some((writer) => writer.named('properties').has(member))
    return (problems.length > 0 && isUndeclared ? [OPEN_CONTENT_MODEL] : problems).map((problem) => path + problem)
  }

  private properties(reader: Subschema, variant: Variant): Problems {
    const both = [reader, ...variant.matched]
    const own = keysOf([reader], 'patternProperties')
    const patterns = keysOf(both, 'patternProperties')
    const names = [STRING, ...variant.matched.flatMap((writer) => writer.all('propertyNames'))]
    return [
      ...keysOf(both, 'properties').flatMap((name) => this.member(reader, variant, name, `.${name}`)),
      ...patterns.flatMap((pattern) =>
        this.member(reader, variant, { pattern, unmatched: own.includes(pattern) ? [] : own }, `./${pattern}/`),
      ),
      ...this.member(reader, variant, { unmatched: patterns }, '.*'),
      ...reader.all('propertyNames').flatMap((schema) => (this.compare(schema, names).length === 0 ? [] : unproven('"propertyNames"'))),
    ]
  }

  private presence(reader: Subschema, variant: Variant): Problems {
    const optional = [...reader.required].filter((name) => !variant.matched.some(({ required }) => required.has(name)))
    const conditional = dependenciesOf(reader).flatMap(([name, dependent]) => {
      const present = new Subschema({ required: [name] })
      if (this.isDisjoint(present, variant)) return []
      const known = variant.matched.flatMap(dependenciesOf).flatMap(([trigger, schema]) => (trigger === name ? schema : []))
      const problems = narrow([variant], [present, ...known], this.budget).flatMap((each) => this.check(dependent, each))
      return problems.map((problem) => `${problem} (if "${name}" is present)`)
    })
    return [...optional.map((name) => `.${name}: the reader requires this property, but the writer does not`), ...conditional]
  }

  private items(reader: Subschema, variant: Variant): Problems {
    // The first index after all tuples represents the remaining items.
    const rest = keysOf([...reader.conjuncts(), ...variant.matched], 'prefixItems').length
    const length = Math.min(rest + 1, sizeMax(variant))
    return Array.from({ length }, (_, index) => this.member(reader, variant, index, index < rest ? `[${index}]` : '[]')).flat()
  }

  private contains(reader: Subschema, { matched }: Variant): Problems {
    const [expected] = reader.all('contains')
    if (expected === undefined) return []
    const [min, max] = containsRange(reader)
    const isImplied = matched.some((writer) => {
      const [[known], [knownMin, knownMax]] = [writer.all('contains'), containsRange(writer)]
      if (known === undefined || !(knownMin >= min && knownMax <= max)) return false
      return Number.isFinite(max) ? this.isSame(expected, known) : this.compare(expected, [known]).length === 0
    })
    return isImplied ? [] : [unproven('"contains"')]
  }
}

/** Undefined if the result depends on an unsupported pattern. */
function accepts(subschema: Subschema, value: unknown): boolean | undefined {
  try {
    return violationOf(subschema, value) === undefined
  } catch (error) {
    if (error instanceof SyntaxError) return undefined
    throw error
  }
}

function unproven(constraint: string): string {
  return `: the writer does not guarantee the reader's ${constraint}`
}
