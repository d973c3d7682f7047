/** Splits the values that a writer allows into variants without alternatives. Together they may cover more values, but never fewer. */
import { allowsKind, type Subschema } from './subschema.ts'
import { KINDS, type Kind, kindOf } from './values.ts'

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
    const listed = variant.matched.flatMap(({ values }) => values ?? [])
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
