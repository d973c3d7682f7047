/**
 * Converts a decoded value to JSON for display and filters. Unlike Avro's JSON encoding, it names the branch of a union only on
 * request, and only if `json-input.ts` would not select that branch for the plain value.
 */
import type { JsonObject } from '../exact-json.ts'
import type { Type } from './avsc.ts'
import { selectedBranch, TYPE_MEMBER } from './json-input.ts'
import { scalarJson } from './json-scalars.ts'
import { isFloatingPoint, LogicalType } from './scalars.ts'
import { ArrayType, MapType, RecordType, UnionType } from './types.ts'

/** For the branches of each union, whether another branch may have the same JSON. */
const overlaps = new WeakMap<UnionType, Map<Type, boolean>>()

export function valueJson(type: Type, value: unknown, namesBranches: boolean): string {
  if (type instanceof UnionType) {
    const [branch, content] = type.unwrap(value) as [Type, unknown]
    return namesBranches ? branchJson(type, branch, content) : valueJson(branch, content, false)
  }
  if (type instanceof ArrayType) return `[${(value as unknown[]).map((item) => valueJson(type.itemsType, item, namesBranches)).join(',')}]`
  const object = value as JsonObject
  if (type instanceof RecordType)
    return `{${type.fields.map((field) => `"${field.name}":${valueJson(field.type, object[field.name], namesBranches)}`).join(',')}}`
  if (type instanceof MapType) {
    const members = Object.entries(object).map(([key, item]) => `${JSON.stringify(key)}:${valueJson(type.valuesType, item, namesBranches)}`)
    return `{${members.join(',')}}`
  }
  return scalarJson(type, value)
}

/** A decimal point and an additional member are preferred to a wrapper, because they keep the paths of the value. */
function branchJson(union: UnionType, branch: Type, value: unknown): string {
  const json = valueJson(branch, value, true)
  if (!mayBeMistaken(union, branch, value) || selectedBranch(union, json) === branch) return json
  if (isFloatingPoint(branch) && /^-?\d+$/.test(json) && selectedBranch(union, `${json}.0`) === branch) return `${json}.0`
  const name = JSON.stringify(branch.branchName)
  return branch instanceof RecordType ? `{"${TYPE_MEMBER}":${name}${json === '{}' ? '' : ','}${json.slice(1)}` : `{${name}:${json}}`
}

/** False for most values, which avoids parsing their JSON. */
function mayBeMistaken(union: UnionType, branch: Type, value: unknown): boolean {
  if (value === null) return false
  if (branch instanceof MapType || (branch instanceof RecordType && branch.fields.length === 1)) {
    const keys = Object.keys(value as object)
    if (keys.length === 1 && union.branchNamed(keys[0] as string) !== undefined) return true
  }
  let known = overlaps.get(union)
  if (known === undefined) {
    known = new Map()
    overlaps.set(union, known)
  }
  const overlapsAnother = known.get(branch) ?? union.types.some((other) => other !== branch && mayOverlap(branch, other))
  known.set(branch, overlapsAnother)
  return overlapsAnother
}

function mayOverlap(a: Type, b: Type): boolean {
  if (a instanceof RecordType && b instanceof RecordType)
    return a.fields.length === b.fields.length && a.fields.every(({ name }) => b.fieldNames.has(name))
  return shapeOf(a) === shapeOf(b)
}

function shapeOf(type: Type): string {
  if (type instanceof RecordType || type instanceof MapType) return 'object'
  if (type instanceof LogicalType && type.conversion.bucket === 'object') return 'object'
  return ['null', 'boolean', 'array'].includes(type.typeName) ? type.typeName : 'string or number'
}
