/** Splits the values that a writer allows into variants without alternatives. Together they may cover more values, but never fewer. */
import { numberText } from '../exact-json.ts'
import type { Subschema } from './graph.ts'
import { isMultiple } from './numbers.ts'

/** JSON's types, made disjoint. */
const KINDS = ['null', 'boolean', 'integer', 'non-integer number', 'string', 'array', 'object'] as const
export type Kind = (typeof KINDS)[number]
const FINITE_KINDS: Partial<Record<Kind, readonly unknown[]>> = { null: [null], boolean: [true, false] }
const STEPS_MAX = 2_000_000

/** The values of one kind that match all of `matched` and none of `excluded`. */
export interface Variant {
  readonly kind: Kind
  readonly matched: readonly Subschema[]
  readonly excluded: readonly Subschema[]
  /** The only value, if the writer lists its values. */
  readonly value?: unknown
}

/** Bounds a comparison, whose cost can be exponential in the number of alternatives. */
export class Budget {
  private steps = 0

  spend(steps: number): void {
    this.steps += steps
    if (this.steps > STEPS_MAX) throw new RangeError(`more than ${STEPS_MAX} steps`)
  }
}

/** The variants of the values that match all of the subschemas. */
export function variantsOf(subschemas: readonly Subschema[], budget: Budget): Variant[] {
  const unconstrained = KINDS.map((kind) => ({ kind, matched: [], excluded: [] }))
  return narrow(unconstrained, subschemas, budget).flatMap((variant) => {
    const listed = variant.matched.flatMap(({ values, hasInexactValues }) => (values === undefined || hasInexactValues ? [] : [values]))
    if (listed[0] === undefined) return FINITE_KINDS[variant.kind]?.map((value) => ({ ...variant, value })) ?? variant
    budget.spend(listed[0].size)
    const common = [...listed[0]].filter(([key, value]) => kindOf(value) === variant.kind && listed.every((values) => values.has(key)))
    return common.map(([, value]) => ({ ...variant, value }))
  })
}

/** The parts of the variants that also match the subschemas. */
export function narrow(variants: readonly Variant[], subschemas: readonly Subschema[], budget: Budget): readonly Variant[] {
  return subschemas.reduce((rest, subschema) => rest.flatMap((variant) => split(variant, subschema, budget)), variants)
}

function split(variant: Variant, subschema: Subschema, budget: Budget): readonly Variant[] {
  budget.spend(1 + variant.matched.length)
  if (!allowsKind(subschema, variant.kind)) return []
  if (variant.matched.includes(subschema)) return [variant]
  const own = excluding({ ...variant, matched: [...variant.matched, subschema] }, subschema.all('not'))
  const [anyOf, oneOf] = [subschema.all('anyOf'), subschema.all('oneOf')]
  const common = narrow([own], subschema.all('$ref', 'allOf'), budget)
  const variants = anyOf.length === 0 ? common : anyOf.flatMap((branch) => narrow(common, [branch], budget))
  if (oneOf.length === 0) return variants
  return oneOf.flatMap((branch, index) => {
    const matching = narrow(variants, [branch], budget)
    budget.spend(matching.length * oneOf.length)
    return matching.map((each) => excluding(each, oneOf.toSpliced(index, 1)))
  })
}

export function excluding(variant: Variant, subschemas: readonly Subschema[]): Variant {
  return subschemas.length === 0 ? variant : { ...variant, excluded: [...variant.excluded, ...subschemas] }
}

export function allowsKind({ assertions }: Subschema, kind: Kind): boolean {
  const types = assertions.type as readonly string[] | undefined
  return types === undefined || types.includes(kind) || (isNumeric(kind) && types.includes('number'))
}

export function isNumeric(kind: Kind): boolean {
  return kind === 'integer' || kind === 'non-integer number'
}

function kindOf(value: unknown): Kind {
  const number = numberText(value)
  if (number !== undefined) return isMultiple(number, '1') ? 'integer' : 'non-integer number'
  if (value === null) return 'null'
  return Array.isArray(value) ? 'array' : (typeof value as Kind)
}
