/** The value types that node, topic, group and cluster settings share, and their parser. */
import { TidemarkError } from '../errors.ts'
import { groupIdProblem, topicNameProblem } from '../naming/names.ts'
import { formatDuration, formatSize, parseSize, parseStoredDuration } from '../text/units.ts'

export type SettingType =
  | { readonly kind: 'duration'; readonly min: number; readonly max: number; readonly unlimited?: boolean }
  | { readonly kind: 'size'; readonly min: number; readonly max: number; readonly unlimited?: boolean }
  | { readonly kind: 'integer'; readonly min: number; readonly max: number; readonly unlimited?: boolean }
  | { readonly kind: 'ratio'; readonly min: number; readonly max: number }
  | { readonly kind: 'choice'; readonly values: readonly string[] }
  | { readonly kind: 'boolean' }
  | { readonly kind: 'group ids' }
  | { readonly kind: 'topic name' }
  | { readonly kind: 'string map' }

export interface Range {
  readonly min: number
  readonly max: number
}

export const UNLIMITED = 'unlimited'

/** Kafka's protocol cannot describe a longer value. */
const STRING_MAP_BYTES: Range = { min: 0, max: 32_767 }

/**
 * Parses a setting value in tidemark's own syntax; `parseTopicSetting` also accepts Kafka's. For an invalid value, throws `INVALID_CONFIG`
 * with the key, the value and the allowed values. The value may be a stored one; `ambiguityRefusal` has the further check for new ones.
 */
export function parseSetting(key: string, { type }: { readonly type: SettingType }, text: string): string | number | boolean {
  switch (type.kind) {
    case 'boolean':
      if (text !== 'true' && text !== 'false') throw invalidValue(key, text, 'true or false')
      return text === 'true'
    case 'choice':
      if (!type.values.includes(text)) throw invalidValue(key, text, `one of ${type.values.join(', ')}`)
      return text
    case 'group ids':
      return parseGroupIds(key, text)
    case 'topic name': {
      const problem = text === '' ? undefined : topicNameProblem(text)
      if (problem !== undefined) throw invalidConfig(`the topic name in ${key} ${problem}`)
      return text
    }
    case 'string map':
      inRange(`the size of ${key}`, new TextEncoder().encode(text).length, STRING_MAP_BYTES, formatSize)
      if (!isStringMap(text)) throw invalidConfig(`${key} must be a JSON object of strings, such as {"team":"billing"}`)
      return text
    case 'integer':
      if (type.unlimited && isUnlimited(text)) return Number.POSITIVE_INFINITY
      if (!/^\d+$/.test(text)) throw invalidValue(key, text, 'a whole number')
      return inRange(key, Number(text), type, String)
    case 'ratio':
      if (!/^\d+(\.\d+)?$/.test(text)) throw invalidValue(key, text, 'a number such as 0.5')
      return inRange(key, Number(text), type, String)
    case 'duration':
      if (type.unlimited && isUnlimited(text)) return Number.POSITIVE_INFINITY
      return inRange(key, parseStoredDuration(text, key), type, formatDuration)
    case 'size':
      if (type.unlimited && isUnlimited(text)) return Number.POSITIVE_INFINITY
      return inRange(key, parseSize(text, key), type, formatSize)
  }
}

/** Returns the distinct ids of a comma-separated list, joined by commas. */
function parseGroupIds(key: string, text: string): string {
  const ids = new Set(text === '' ? [] : text.split(',').map((id) => id.trim()))
  for (const id of ids) {
    const problem = groupIdProblem(id)
    if (problem !== undefined) throw invalidConfig(`a group id in ${key} ${problem}`)
  }
  return [...ids].join()
}

function isStringMap(text: string): boolean {
  try {
    return text.startsWith('{') && Object.values(JSON.parse(text)).every((value) => typeof value === 'string')
  } catch {
    return false
  }
}

/** Whether the text means "no limit": `unlimited`, or -1 as in Kafka. */
export function isUnlimited(text: string): boolean {
  return text === UNLIMITED || text === '-1'
}

export function inRange(key: string, value: number, { min, max }: Range, format: (value: number) => string): number {
  if (value >= min && value <= max) return value
  const allowed = max === Number.POSITIVE_INFINITY ? `${format(min)} or more` : `${format(min)} to ${format(max)}`
  throw invalidConfig(`${key} is ${format(value)}, expected ${allowed}`)
}

export function invalidConfig(problem: string): TidemarkError {
  return new TidemarkError('INVALID_CONFIG', problem)
}

export function invalidValue(key: string, text: string, expected: string): TidemarkError {
  return invalidConfig(`${key} is ${JSON.stringify(text)}, expected ${expected}`)
}
