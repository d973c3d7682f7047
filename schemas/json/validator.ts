/**
 * Validates a value against a schema's graph. ajv is not used for this, because it rounds numbers, and gives wrong results for
 * `$dynamicRef`, `unevaluatedItems`, `unevaluatedProperties` and bundled schemas.
 */
import type { JsonObject } from '../exact-json.ts'
import { constraintsOf, type Violation } from './constraints.ts'
import { compilePattern } from './patterns.ts'
import { containsRange, dependenciesOf, type Subschema } from './subschema.ts'
import { type Kind, kindOf } from './values.ts'

/** For each dynamic anchor, its outermost definition on the path of evaluation. */
type Scope = ReadonlyMap<string, Subschema>
/** Collects the evaluated properties or items of the current value, if an `unevaluated*` keyword needs them. */
type Evaluated = Set<string | number>
type Check = (value: unknown, scope: Scope, evaluated?: Evaluated) => Violation | undefined

const EMPTY_SCOPE: Scope = new Map()
const validators = new WeakMap<Subschema, Check>()

/** Undefined if the value is valid. */
export function violationOf(subschema: Subschema, value: unknown): Violation | undefined {
  return validatorOf(subschema)(value, EMPTY_SCOPE)
}

/** The checks for each kind of value are built on first use, so a recursive schema needs no special handling. */
function validatorOf(subschema: Subschema): Check {
  const known = validators.get(subschema)
  if (known !== undefined) return known
  const checksByKind = new Map<Kind, readonly Check[]>()
  const { dynamicAnchors } = subschema
  const anchorNames = [...dynamicAnchors.keys()]
  const isTracking = subschema.all('unevaluatedItems', 'unevaluatedProperties').length > 0
  const validator: Check = (value, outerScope, outerEvaluated) => {
    const kind = kindOf(value)
    let checks = checksByKind.get(kind)
    if (checks === undefined) {
      checks = [...checksOf(subschema, kind)]
      checksByKind.set(kind, checks)
    }
    const scope = anchorNames.every((name) => outerScope.has(name)) ? outerScope : new Map([...dynamicAnchors, ...outerScope])
    const evaluated: Evaluated | undefined = isTracking || outerEvaluated !== undefined ? new Set() : undefined
    for (let at = 0; at < checks.length; at++) {
      const violation = (checks[at] as Check)(value, scope, evaluated)
      if (violation !== undefined) return violation
    }
    // A subschema that fails evaluates nothing.
    if (outerEvaluated !== undefined) for (const key of evaluated as Evaluated) outerEvaluated.add(key)
    return undefined
  }
  validators.set(subschema, validator)
  return validator
}

function validatorsOf(subschema: Subschema, ...keywords: string[]): Check[] {
  return subschema.all(...keywords).map(validatorOf)
}

function* checksOf(subschema: Subschema, kind: Kind): Generator<Check> {
  yield* constraintsOf(subschema, kind)
  if (kind === 'object') yield* objectChecks(subschema)
  if (kind === 'array') yield* arrayChecks(subschema)
  yield* validatorsOf(subschema, '$ref', 'allOf')
  for (const [anchor, initial] of [...subschema.named('$dynamicRef'), ...subschema.named('$recursiveRef')])
    yield (value, scope, evaluated) => validatorOf(scope.get(anchor) ?? initial)(value, scope, evaluated)
  for (const keyword of ['anyOf', 'oneOf']) if (subschema.children.has(keyword)) yield unionCheck(keyword, validatorsOf(subschema, keyword))
  for (const negated of validatorsOf(subschema, 'not'))
    yield (value, scope) => (negated(value, scope) === undefined ? { path: [], message: 'must not match the schema in "not"' } : undefined)
  for (const condition of validatorsOf(subschema, 'if')) {
    const [[ifValid], [ifInvalid]] = [validatorsOf(subschema, 'then'), validatorsOf(subschema, 'else')]
    yield (value, scope, evaluated) => (condition(value, scope, evaluated) === undefined ? ifValid : ifInvalid)?.(value, scope, evaluated)
  }
  if (kind === 'object') yield* validatorsOf(subschema, 'unevaluatedProperties').map(unevaluatedCheck)
  if (kind === 'array') yield* validatorsOf(subschema, 'unevaluatedItems').map(unevaluatedCheck)
}

function unionCheck(keyword: string, branches: readonly Check[]): Check {
  return (value, scope, evaluated) => {
    const violations: Violation[] = []
    for (const branch of branches) {
      const violation = branch(value, scope, evaluated)
      if (violation !== undefined) violations.push(violation)
      else if (keyword === 'anyOf' && evaluated === undefined) return undefined
    }
    const matches = branches.length - violations.length
    if (matches > 1 && keyword === 'oneOf') return { path: [], message: `must match exactly one branch of "oneOf", but matches ${matches}` }
    return matches > 0 ? undefined : (mostSpecific(violations) ?? { path: [], message: `must match a branch of "${keyword}"` })
  }
}

/** The deepest violation. One of `const` or `enum` ranks last, because it usually is the tag of a branch that was not meant. */
function mostSpecific(violations: Violation[]): Violation | undefined {
  const rank = ({ path, message }: Violation): number => 2 * path.length - Number(message.startsWith('must be one of'))
  return violations.sort((a, b) => rank(b) - rank(a))[0]
}

function* objectChecks(subschema: Subschema): Generator<Check> {
  if (subschema.all('properties', 'patternProperties', 'additionalProperties').length > 0) yield propertiesCheck(subschema)
  for (const validator of validatorsOf(subschema, 'propertyNames'))
    yield (value, scope) => {
      for (const name of Object.keys(value as JsonObject)) {
        const violation = validator(name, scope)
        if (violation !== undefined) return { path: [name], message: `the property name ${violation.message}` }
      }
      return undefined
    }
  for (const [name, dependent] of dependenciesOf(subschema))
    yield (value, scope, evaluated) =>
      Object.hasOwn(value as JsonObject, name) ? validatorOf(dependent)(value, scope, evaluated) : undefined
}

function propertiesCheck(subschema: Subschema): Check {
  const declared = new Map([...subschema.named('properties')].map(([name, each]) => [name, validatorOf(each)]))
  const [additional] = validatorsOf(subschema, 'additionalProperties')
  const hasEffect = subschema.constrainsUndeclared
  let patterns: readonly (readonly [RegExp, Check])[] | undefined
  return (value, scope, evaluated) => {
    if (hasEffect || evaluated !== undefined)
      patterns ??= [...subschema.named('patternProperties')].map(([pattern, each]) => [compilePattern(pattern), validatorOf(each)])
    for (const name of Object.keys(value as JsonObject)) {
      const member = (value as JsonObject)[name]
      const validator = declared.get(name)
      let isMatched = validator !== undefined
      let violation = validator?.(member, scope)
      for (const [pattern, matching] of patterns ?? []) {
        if (!pattern.test(name)) continue
        isMatched = true
        violation ??= matching(member, scope)
      }
      if (!isMatched) violation = additional?.(member, scope)
      if (violation !== undefined) return inside(name, violation)
      if (isMatched || additional !== undefined) evaluated?.add(name)
    }
    return undefined
  }
}

function* arrayChecks(subschema: Subschema): Generator<Check> {
  const [prefix, [rest]] = [validatorsOf(subschema, 'prefixItems'), validatorsOf(subschema, 'items')]
  yield (value, scope, evaluated) => {
    const items = value as unknown[]
    for (let index = 0; index < items.length; index++) {
      const validator = index < prefix.length ? prefix[index] : rest
      if (validator === undefined) break
      const violation = validator(items[index], scope)
      if (violation !== undefined) return inside(index, violation)
      evaluated?.add(index)
    }
    return undefined
  }
  const [min, max] = containsRange(subschema)
  for (const validator of validatorsOf(subschema, 'contains'))
    yield (value, scope, evaluated) => {
      const matches = (value as unknown[]).flatMap((item, index) => (validator(item, scope) === undefined ? index : []))
      if (subschema.assertions.containsEvaluates === true) for (const index of matches) evaluated?.add(index)
      if (matches.length >= min && matches.length <= max) return undefined
      return { path: [], message: `must have ${matches.length < min ? `at least ${min}` : `at most ${max}`} items that match "contains"` }
    }
}

function unevaluatedCheck(validator: Check): Check {
  return (value, scope, evaluated) => {
    for (const [key, member] of Array.isArray(value) ? value.entries() : Object.entries(value as JsonObject)) {
      const violation = evaluated?.has(key) ? undefined : validator(member, scope)
      if (violation !== undefined) return inside(key, violation)
      evaluated?.add(key)
    }
    return undefined
  }
}

function inside(key: string | number, { path, message }: Violation): Violation {
  return { path: [key, ...path], message }
}
