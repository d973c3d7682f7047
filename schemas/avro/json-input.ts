/** Converts JSON to a value for the encoder. It is the inverse of `json.ts`. */
import { isJsonObject, type JsonObject, numberText, parseNumbers } from '../exact-json.ts'
import { avsc, type Type } from './avsc.ts'
import { scalarJson, scalarValue } from './json-scalars.ts'
import { withoutHyphens } from './names.ts'
import { isFloatingPoint, LogicalType } from './scalars.ts'
import { ArrayType, describeType, MapType, RecordType, UnionType } from './types.ts'

/** The member that names the type of a record in a union. No field can have this name. */
export const TYPE_MEMBER = '@type'

/** If several branches accept a value, the earliest of these kinds is selected. Two branches of that kind are ambiguous. */
const PREFERENCE = ['enum', 'logical', 'int', 'long', 'string', 'double', 'float', 'fixed', 'bytes', 'record', 'map']
const QUOTED_LENGTH_MAX = 40
const { rawJSON } = JSON as unknown as { rawJSON(text: string): unknown }

/** Returned instead of thrown, because it is the usual result of trying the branches of a union. */
class Mismatch {
  readonly problem: string
  readonly path: string

  constructor(problem: string, path = '') {
    this.problem = problem
    this.path = path
  }

  within(step: string): Mismatch {
    return new Mismatch(this.problem, step + this.path)
  }
}

interface Selection {
  readonly branch: Type
  /** Can be a `Mismatch`. */
  readonly value: unknown
  /** Whether the JSON names the branch. */
  readonly isNamed?: boolean
}

export function parseValue(type: Type, text: string, root: string): unknown {
  const value = new Converter().convert(type, parse(text))
  if (value instanceof Mismatch) throw new Error(`${root}${value.path}: ${value.problem}`)
  return value
}

/** The branch of which the text is a plain value, if there is an unambiguous one. */
export function selectedBranch(union: UnionType, text: string): Type | undefined {
  const selection = new Converter().select(union, parse(text))
  return selection instanceof Mismatch || selection.isNamed ? undefined : selection.branch
}

/** Keeps the spelling of numbers, which carries the scale of a decimal and tells 5.0 from 5. */
function parse(text: string): unknown {
  return parseNumbers(text, (_rounded, source) => rawJSON(source))
}

class Converter {
  /** By JSON object and type. Without it, nested unions of similar records would take exponential time. */
  private readonly attempts = new Map<unknown, Map<Type, unknown>>()

  /** Returns the value or a `Mismatch`. */
  convert(type: Type, json: unknown): unknown {
    if (type instanceof UnionType) {
      const selection = this.select(type, json)
      return selection instanceof Mismatch ? selection : type.wrap(selection.branch, selection.value)
    }
    if (type instanceof ArrayType) return Array.isArray(json) ? this.array(type, json) : unexpected(type, json)
    if (type instanceof RecordType) return isJsonObject(json) ? this.record(type, json) : unexpected(type, json)
    if (type instanceof MapType) return isJsonObject(json) && type._check(json) ? this.map(type, json) : unexpected(type, json)
    const value = scalarValue(type, json)
    return type._check(value) ? value : unexpected(type, json)
  }

  select(union: UnionType, json: unknown): Selection | Mismatch {
    const named = isJsonObject(json) ? this.named(union, json) : undefined
    if (named !== undefined && !(named.value instanceof Mismatch)) return named
    const all = union.types.map((branch) => ({ branch, value: this.attempt(branch, json) }))
    const valid = all.filter(({ value }) => !(value instanceof Mismatch))
    if (valid.length === 0) return (named?.value as Mismatch | undefined) ?? closestMismatch(union, all, json)
    const canonical = valid.length === 1 ? valid : valid.filter((selection) => isCanonical(selection, json))
    const [first, second] = (canonical.length > 0 ? canonical : valid).sort((a, b) => rankOf(a) - rankOf(b)) as [Selection, Selection?]
    if (second === undefined || rankOf(first) < rankOf(second)) return first
    const [one, other] = [first.branch.branchName, second.branch.branchName]
    return new Mismatch(`the value matches both ${one} and ${other}; name the branch, as in {"${one}": value}`)
  }

  private named(union: UnionType, json: JsonObject): Selection | undefined {
    const name = json[TYPE_MEMBER]
    const record = typeof name === 'string' ? union.branchNamed(name) : undefined
    if (record instanceof RecordType) return { branch: record, value: this.attempt(record, json), isNamed: true }
    const [key = 'null', other] = Object.keys(json)
    const branch = key === 'null' || other !== undefined ? undefined : union.branchNamed(key)
    return branch && { branch, value: this.attempt(branch, json[key]), isNamed: true }
  }

  private attempt(type: Type, json: unknown): unknown {
    if (!isJsonObject(json)) return this.convert(type, json)
    const results = this.attempts.get(json) ?? new Map<Type, unknown>()
    if (!results.has(type)) this.attempts.set(json, results.set(type, this.convert(type, json)))
    return results.get(type)
  }

  private array(type: ArrayType, json: readonly unknown[]): unknown {
    const items: unknown[] = []
    for (const item of json) {
      const value = this.convert(type.itemsType, item)
      if (value instanceof Mismatch) return value.within(`[${items.length}]`)
      items.push(value)
    }
    return items
  }

  private map(type: MapType, json: JsonObject): unknown {
    return objectOf(Object.entries(json).map(([key, item]) => [key, this.convert(type.valuesType, item)]))
  }

  private record(type: RecordType, json: JsonObject): unknown {
    const name = json[TYPE_MEMBER]
    const ignored = typeof name === 'string' && withoutHyphens(name) === type.name ? TYPE_MEMBER : undefined
    const undeclared = Object.keys(json).find((key) => key !== ignored && !type.fieldNames.has(key))
    if (undeclared !== undefined) return new Mismatch('the schema has no such field', `.${undeclared}`)
    const entries: [string, unknown][] = []
    for (const field of type.fields) {
      const value = Object.hasOwn(json, field.name) ? this.convert(field.type, json[field.name]) : field.defaultValue()
      entries.push([field.name, value === undefined ? new Mismatch('the field is missing and has no default') : value])
    }
    return objectOf(entries)
  }
}

function objectOf(entries: readonly (readonly [string, unknown])[]): unknown {
  for (const [key, value] of entries) if (value instanceof Mismatch) return value.within(`.${key}`)
  return Object.fromEntries(entries)
}

/** Whether `json.ts` spells the value in this way. Such a branch is preferred to one that needs a default or a conversion. */
function isCanonical({ branch, value }: Selection, json: unknown): boolean {
  if (isJsonObject(json)) return !(branch instanceof RecordType) || branch.fields.length === Object.keys(json).length
  const text = JSON.stringify(json)
  return scalarJson(branch, value) === (isFloatingPoint(branch) ? text.replace(/\.0$/, '') : text)
}

function rankOf({ branch }: Selection): number {
  return PREFERENCE.indexOf(branch instanceof LogicalType ? 'logical' : branch.typeName)
}

/** The problem of the branch that was probably meant: the only one, or the one that declares most of the value's members. */
function closestMismatch(union: UnionType, all: readonly Selection[], json: unknown): Mismatch {
  const branches = all.filter(({ branch }) => branch.typeName !== 'null')
  const keys = isJsonObject(json) ? Object.keys(json) : []
  const score = ({ branch }: Selection) => (branch instanceof RecordType ? keys.filter((key) => branch.fieldNames.has(key)).length : 0)
  const [closest] = branches
    .filter(({ value }) => branches.length === 1 || (value as Mismatch).path !== '')
    .sort((a, b) => score(b) - score(a))
  return (closest?.value as Mismatch | undefined) ?? unexpected(union, json)
}

function unexpected(type: Type, json: unknown): Mismatch {
  let expected = describeType(type)
  if (type instanceof LogicalType) expected = type.conversion.description.replace('decimal string', 'number')
  else if (avsc.getTypeBucket(type) === 'buffer') expected += ' in base64'
  else if (isFloatingPoint(type) && /^-?\d+$/.test(numberText(json) ?? '')) expected += ' (to allow rounding an integer, append .0)'
  return new Mismatch(`expected ${expected}, got ${describeJson(json)}`)
}

function describeJson(json: unknown): string {
  if (Array.isArray(json)) return 'an array'
  const text = isJsonObject(json) ? 'an object' : JSON.stringify(json)
  return text.length > QUOTED_LENGTH_MAX ? `${text.slice(0, QUOTED_LENGTH_MAX)}...` : text
}
