/** Derives from Java's description of a value what the manual says tidemark returns for it. It uses none of tidemark's Avro code. */
import { isDeepStrictEqual } from 'node:util'
import { isJsonObject, numberText } from '../../../../schemas/exact-json.ts'
import { canonicalDecimal } from '../../../../protocol/json/decimal.ts'

interface DatumType {
  readonly type: string
  readonly name: string
  readonly logical?: string
}

export interface Datum extends DatumType {
  /** The fields of a record, the entries of a map, or the items of an array. */
  readonly members: readonly (readonly [string, Datum])[]
  readonly branches?: readonly DatumType[]
  readonly branch?: Datum
  /** The underlying value of a scalar. Bytes are in base64. */
  readonly text?: string
  readonly readable?: string | object
}

const KINDS: Readonly<Record<string, string>> = { long: 'int', float: 'int', double: 'int', fixed: 'bytes', enum: 'string', map: 'record' }
const LOGICAL_KINDS: Readonly<Record<string, string>> = { date: 'date', 'timestamp-millis': 'date', duration: 'record' }

export function codecValue(datum: Datum, logicalTypes: boolean): unknown {
  const { type, text, branch, branches = [] } = datum
  if (branch !== undefined) {
    const kinds = branches.map((each) => KINDS[each.type] ?? each.type)
    for (const { logical } of branches) if (logicalTypes && logical !== undefined) kinds.push(LOGICAL_KINDS[logical] ?? 'string')
    const value = codecValue(branch, logicalTypes)
    return value === null || new Set(kinds).size === kinds.length ? value : { [branch.name]: value }
  }
  if (text === undefined) return containerOf(datum, (member) => codecValue(member, logicalTypes))
  const readable = logicalTypes ? readableOf(datum) : undefined
  if (readable !== undefined) return LOGICAL_KINDS[datum.logical ?? ''] === 'date' ? new Date(readable as string) : readable
  if (type === 'bytes' || type === 'fixed') return Buffer.from(text, 'base64')
  if (type === 'string' || type === 'enum') return text
  if (type === 'null' || type === 'boolean') return JSON.parse(text)
  return type === 'long' && !Number.isSafeInteger(Number(text)) ? BigInt(text) : Number(text)
}

function containerOf({ type, members }: Datum, convert: (member: Datum) => unknown): unknown {
  const entries = members.map(([key, member]) => [key, convert(member)])
  return type === 'array' ? entries.map(([, value]) => value) : Object.fromEntries(entries)
}

/** JavaScript spells a signed year with six digits, and its dates have a smaller range than Java's. */
function readableOf({ logical = '', readable }: Datum): unknown {
  if (typeof readable !== 'string' || !/date|timestamp/.test(logical)) return readable
  const text = readable.replace(/(?<=^[+-])\d+/, (year) => year.padStart(6, '0'))
  return /^[+-]\d{7}/.test(text) || Number.isNaN(Date.parse(logical.startsWith('local') ? `${text}Z` : text)) ? undefined : text
}

/** JSON in which every union names its branch. */
export function explicitJson(datum: Datum): string {
  const { type, text, branch, members } = datum
  if (branch !== undefined) return branch.type === 'null' ? 'null' : `{"${branch.name}":${explicitJson(branch)}}`
  if (type === 'array') return `[${members.map(([, item]) => explicitJson(item)).join()}]`
  if (text === undefined) return `{${members.map(([key, item]) => `${JSON.stringify(key)}:${explicitJson(item)}`).join()}}`
  const readable = readableOf(datum)
  if (readable !== undefined) return datum.logical?.endsWith('decimal') ? (readable as string) : JSON.stringify(readable)
  return /string|enum|bytes|fixed/.test(type) || /NaN|Infinity/.test(text) ? JSON.stringify(text) : text
}

/** Whether the result of `parseExact` shows the value. A union may name its branch. */
export function showsValue(json: unknown, datum: Datum): boolean {
  const { type, text, branch, members } = datum
  if (branch !== undefined) {
    if (!isJsonObject(json)) return showsValue(json, branch)
    const { '@type': name, ...fields } = json
    if (branch.type === 'record') return showsValue(name === branch.name ? fields : json, branch)
    return showsValue(json, branch) || (Object.keys(json).length === 1 && showsValue(json[branch.name], branch))
  }
  if (type === 'array')
    return Array.isArray(json) && json.length === members.length && members.every(([, item], at) => showsValue(json[at], item))
  if (text === undefined)
    return isJsonObject(json) && Object.keys(json).length === members.length && members.every(([key, item]) => showsValue(json[key], item))
  const number = numberText(json)
  if (number === undefined) return isDeepStrictEqual(json, JSON.parse(explicitJson(datum)))
  if (type === 'float' || type === 'double') return Object.is(type === 'float' ? Math.fround(Number(number)) : Number(number), Number(text))
  return canonicalDecimal(number, 4) === canonicalDecimal(explicitJson(datum), 4)
}

/** Whether fastavro's value equals the codec's. fastavro does not name the branch of a union. */
export function equalsPythonValue(ours: unknown, theirs: unknown): boolean {
  if (Buffer.isBuffer(ours)) return theirs === `bytes ${ours.toString('base64')}`
  if (typeof ours === 'number' || typeof ours === 'bigint') {
    const [kind, text = ''] = typeof theirs === 'string' ? theirs.split(' ') : []
    return kind === 'float'
      ? Object.is(ours, Number(text))
      : kind === 'int' && Number.isInteger(Number(ours)) && BigInt(ours) === BigInt(text)
  }
  if (Array.isArray(ours))
    return Array.isArray(theirs) && ours.length === theirs.length && ours.every((item, at) => equalsPythonValue(item, theirs[at]))
  if (!isJsonObject(ours)) return ours === theirs
  const entries = Object.entries(ours)
  if (entries.length === 1 && equalsPythonValue(entries[0]?.[1], theirs)) return true
  return (
    isJsonObject(theirs) &&
    entries.length === Object.keys(theirs).length &&
    entries.every(([key, item]) => equalsPythonValue(item, theirs[key]))
  )
}
