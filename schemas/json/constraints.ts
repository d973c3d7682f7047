/** Validates the keywords that contain no subschemas. */
import { type JsonObject, numberText } from '../exact-json.ts'
import { compareNumbers, isMultiple } from './numbers.ts'
import { compilePattern } from './patterns.ts'
import { allowsKind, NOTHING, type Subschema } from './subschema.ts'
import { excerpt, isNumeric, type Kind, valueKey } from './values.ts'

export interface Violation {
  readonly path: readonly (string | number)[]
  readonly message: string
}

type Constraint = (value: unknown) => Violation | undefined

const BOUNDS: readonly [string, string, (difference: number) => boolean][] = [
  ['minimum', '>=', (difference) => difference >= 0],
  ['maximum', '<=', (difference) => difference <= 0],
  ['exclusiveMinimum', '>', (difference) => difference > 0],
  ['exclusiveMaximum', '<', (difference) => difference < 0],
]
const SIZES: Partial<Record<Kind, [suffix: string, unit: string, sizeOf: (value: unknown) => number]>> = {
  string: ['Length', 'characters', (value) => codePointCount(value as string)],
  array: ['Items', 'items', (value) => (value as unknown[]).length],
  object: ['Properties', 'properties', (value) => Object.keys(value as JsonObject).length],
}

/** The constraints of the subschema on values of one kind. */
export function* constraintsOf(subschema: Subschema, kind: Kind): Generator<Constraint> {
  const { assertions, values } = subschema
  if (!allowsKind(subschema, kind)) yield constraint(typeMessage(subschema, kind), () => false)
  if (values !== undefined) {
    const listed = new Set(values.values())
    const isListed = (value: unknown) => listed.has(value) || (kind !== 'string' && values.has(valueKey(value)))
    yield constraint(`must be one of ${excerpt(assertions.enum)}`, isListed)
  }
  yield* isNumeric(kind) ? numberConstraints(assertions) : sizeConstraints(assertions, kind)
  if (kind === 'string' && typeof assertions.pattern === 'string') {
    const pattern = compilePattern(assertions.pattern)
    yield constraint(`must match pattern "${assertions.pattern}"`, (value) => pattern.test(value as string))
  }
  if (kind === 'array' && assertions.uniqueItems === true)
    yield constraint('must not have duplicate items', (value) => areDistinct(value as unknown[]))
  if (kind === 'object' && subschema.required.size > 0) {
    const required = [...subschema.required]
    yield (value) => {
      const name = required.find((each) => !Object.hasOwn(value as JsonObject, each))
      return name === undefined ? undefined : { path: [name], message: `must have required property '${name}'` }
    }
  }
}

function constraint(message: string, isValid: (value: unknown) => boolean): Constraint {
  const violation = { path: [], message }
  return (value) => (isValid(value) ? undefined : violation)
}

function typeMessage(subschema: Subschema, kind: Kind): string {
  if (subschema === NOTHING) return 'is not allowed by the schema'
  const advice = kind === 'null' && subschema.hasNullable ? '; "nullable" is not a JSON Schema keyword, so add "null" to "type"' : ''
  return `must be ${(subschema.assertions.type as string[]).join(' or ')}${advice}`
}

function* numberConstraints(assertions: JsonObject): Generator<Constraint> {
  for (const [keyword, operator, isWithin] of BOUNDS) {
    const [limit, text] = [assertions[keyword], numberText(assertions[keyword])]
    if (text === undefined) continue
    const rounded = Number(text)
    // Rounding preserves the order of numbers, unless it makes them equal.
    const difference = (value: unknown): number =>
      typeof value === 'number' && (value !== rounded || value === limit)
        ? value - rounded
        : compareNumbers(numberText(value) as string, text)
    yield constraint(`must be ${operator} ${text}`, (value) => isWithin(difference(value)))
  }
  const divisor = numberText(assertions.multipleOf)
  if (divisor !== undefined)
    yield constraint(`must be a multiple of ${divisor}`, (value) => isMultiple(numberText(value) as string, divisor))
}

function* sizeConstraints(assertions: JsonObject, kind: Kind): Generator<Constraint> {
  const [suffix, unit, sizeOf] = SIZES[kind] ?? []
  if (sizeOf === undefined) return
  const [min, max] = [Number(numberText(assertions[`min${suffix}`])), Number(numberText(assertions[`max${suffix}`]))]
  if (!Number.isNaN(min)) yield constraint(`must have at least ${min} ${unit}`, (value) => sizeOf(value) >= min)
  if (!Number.isNaN(max)) yield constraint(`must have at most ${max} ${unit}`, (value) => sizeOf(value) <= max)
}

function areDistinct(items: readonly unknown[]): boolean {
  return new Set(items.some((item) => typeof item === 'object') ? items.map(valueKey) : items).size === items.length
}

function codePointCount(text: string): number {
  return text.length - (text.match(/[\ud800-\udbff][\udc00-\udfff]/g)?.length ?? 0)
}
