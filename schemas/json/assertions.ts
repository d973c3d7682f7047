/** Decides which of a reader's bounds, patterns and similar keywords follow from those of the writer. */
import { numberText } from '../exact-json.ts'
import { compareNumbers, isMultiple } from './numbers.ts'
import { NOTHING, type Subschema } from './subschema.ts'
import { isNumeric, type Kind } from './values.ts'
import type { Variant } from './variants.ts'

const SIZE_KEYWORDS: Partial<Record<Kind, string>> = { string: 'Length', array: 'Items', object: 'Properties' }
const [LOWER, UPPER] = [1, -1] as const
type Side = typeof LOWER | typeof UPPER

/** A bound on a number, or on the size of a string, array or object. */
interface Bound {
  readonly keyword: string
  readonly limit: string
  readonly isExclusive?: boolean
}

/** The reader's keywords that a value of the variant may violate. `type` and `required` are not examined. */
export function unmetAssertions(reader: Subschema, variant: Variant): string[] {
  const { kind, matched } = variant
  const unmet = [LOWER, UPPER].flatMap((side) =>
    boundsOf(reader, kind, side)
      .filter((bound) => !knownBounds(variant, side).some((known) => implies(known, bound, side)))
      .map(({ keyword }) => keyword),
  )
  const divisor = numberText(reader.assertions.multipleOf)
  if (divisor !== undefined && isNumeric(kind)) {
    const known = matched.flatMap(({ assertions }) => numberText(assertions.multipleOf) ?? []).concat(kind === 'integer' ? '1' : [])
    if (!known.some((each) => isMultiple(each, divisor))) unmet.push('multipleOf')
  }
  // Some validators enforce `format`, so it counts as a constraint.
  for (const keyword of kind === 'string' ? ['pattern', 'format'] : kind === 'array' ? ['uniqueItems'] : []) {
    const expected = reader.assertions[keyword]
    if (expected && !matched.some(({ assertions }) => assertions[keyword] === expected)) unmet.push(keyword)
  }
  const allowed = reader.values
  if (allowed !== undefined && !matched.some(({ values }) => values?.keys().every((key) => allowed.has(key)))) unmet.push('enum')
  return unmet
}

export function hasContradictoryBounds(variant: Variant): boolean {
  const uppers = knownBounds(variant, UPPER)
  return knownBounds(variant, LOWER).some((lower) =>
    uppers.some((upper) => implies(lower, { ...upper, isExclusive: !upper.isExclusive }, LOWER)),
  )
}

/** The maximum number of items or properties. */
export function sizeMax(variant: Variant): number {
  return Math.min(...knownBounds(variant, UPPER).map(({ limit }) => Number(limit)))
}

function implies(known: Bound, bound: Bound, side: Side): boolean {
  const margin = side * compareNumbers(known.limit, bound.limit)
  return margin > 0 || (margin === 0 && (known.isExclusive === true || bound.isExclusive !== true))
}

function boundsOf({ assertions }: Subschema, kind: Kind, side: Side): Bound[] {
  const [prefix, exclusive] = side === LOWER ? ['min', 'exclusiveMinimum'] : ['max', 'exclusiveMaximum']
  return (isNumeric(kind) ? [`${prefix}imum`, exclusive] : [prefix + (SIZE_KEYWORDS[kind] ?? '')]).flatMap((keyword) => {
    const limit = numberText(assertions[keyword])
    if (limit === undefined) return []
    const isExclusive = keyword === exclusive
    const isNextInteger = isExclusive && kind === 'integer' && /^-?\d+$/.test(limit)
    return isNextInteger ? { keyword, limit: String(BigInt(limit) + BigInt(side)) } : { keyword, limit, isExclusive }
  })
}

function knownBounds({ kind, matched }: Variant, side: Side): Bound[] {
  const sizes = side === LOWER && !isNumeric(kind) ? [0] : []
  for (const each of matched) {
    if (kind === 'object' && side === LOWER) sizes.push(each.required.size)
    if (kind === 'array' && side === UPPER && each.all('items')[0] === NOTHING) sizes.push(each.named('prefixItems').size)
  }
  return [...matched.flatMap((each) => boundsOf(each, kind, side)), ...sizes.map((size) => ({ keyword: '', limit: String(size) }))]
}
