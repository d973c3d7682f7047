/** The differences that docs/streams/schema-interoperability.md lists. */
import { isDeepStrictEqual } from 'node:util'
import { isJsonObject } from '../../../../schemas/exact-json.ts'
import type { Case } from './generator.ts'
import type { JavaResult, Outcome } from './peers.ts'

interface Difference extends Case {
  readonly check: string
  readonly ours: Outcome
  readonly theirs: Outcome
  readonly java: JavaResult
}

const UNIT_CHANGE = /would be misread as/
const UNITS = 'a change of the unit is refused'
const NAMESAKES = 'Java confuses branches that have the same short name'
const DEFAULTS = 'Java fails on a default that is invalid or belongs to a later branch'

export function knownDifference(difference: Difference): string | undefined {
  const { check, theirs } = difference
  if (check === 'acceptance') return ofAcceptance(difference)
  if (check === 'compatibility') return ofCompatibility(difference)
  if (check.startsWith('resolved value')) return ofResolution(difference)
  if (check === 'acceptance by fastavro' && fails(theirs, /decimal (precision|scale)|Default value|Every symbol|fixed size .* not 0/))
    return 'fastavro refuses a schema that Java accepts'
  return undefined
}

function ofAcceptance({ ours, theirs }: Difference): string | undefined {
  if (fails(theirs, /NumberFormatException/)) return DEFAULTS
  if (fails(theirs, /Namespace part|Illegal character in: a b$/)) return 'any namespace and any alias are accepted'
  if (fails(ours, /field name __proto__|name of a primitive type|undefined type name: z\.Later/))
    return 'a reserved or undefined name is refused'
  return undefined
}

function ofCompatibility({ ours, change, affectsNamesake }: Difference): string | undefined {
  if (fails(ours, UNIT_CHANGE)) return UNITS
  if (fails(ours, /a default that is not a valid/)) return DEFAULTS
  if (change === 'reuse the name of a field' && fails(ours, /the writer lacks this field/))
    return "Java's check accepts what its reader refuses"
  return affectsNamesake && ours.error !== undefined ? NAMESAKES : undefined
}

function ofResolution({ ours, theirs, change, affectsNamesake, java }: Difference): string | undefined {
  const isIncompatible = java.backward.value === false
  if (fails(ours, UNIT_CHANGE)) return UNITS
  if (fails(ours, /not valid UTF-8|would round the long/)) return 'a promotion that would alter the value is refused'
  if (isIncompatible && fails(ours, /the writer's record \S+ cannot be read as/)) return "Java's reader ignores the name of a record"
  if (change === 'rename with a short alias' && ours.error === undefined && (isIncompatible || affectsNamesake))
    return 'an alias that lacks its namespace is followed'
  if (change === 'change a namespace' && fails(theirs, /Found \S*T\d+, expecting/)) return 'a type is read across namespaces'
  if (
    fails(
      theirs,
      /Invalid default for field|No default value for|enum value 'null' is not|Generator\.encode|default value for (union|\w+:)/,
    )
  )
    return DEFAULTS
  if (ours.error !== undefined || theirs.error !== undefined) return undefined
  if (areAlike(ours.value, theirs.value, (key) => key)) return 'an integer that is promoted to float is not rounded'
  if (
    affectsNamesake &&
    /reorder branches|change a namespace/.test(change) &&
    areAlike(ours.value, theirs.value, (key) => key.replace(/.*\./, ''))
  )
    return NAMESAKES
  return undefined
}

/** Whether there is an error, and each of its lines matches. */
function fails({ error }: Outcome, pattern: RegExp): boolean {
  return error?.split('\n').every((line) => pattern.test(line)) === true
}

/** Equality after converting the keys, and after rounding our integers to 32-bit floats where necessary. */
function areAlike(ours: unknown, theirs: unknown, convert: (key: string) => string): boolean {
  if (isDeepStrictEqual(ours, theirs)) return true
  if (typeof ours === 'number') return Number.isInteger(ours) && Math.fround(ours) === theirs
  if (![ours, theirs].every((value) => isJsonObject(value) || Array.isArray(value))) return false
  const membersOf = (value: unknown) => new Map(Object.entries(value as object).map(([key, item]) => [convert(key), item]))
  const [a, b] = [membersOf(ours), membersOf(theirs)]
  return a.size === b.size && [...a].every(([key, item]) => areAlike(item, b.get(key), convert))
}
