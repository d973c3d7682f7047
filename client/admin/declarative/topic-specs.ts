/** Reads the `topics` section of a configuration. */
import { KEPT_SETTINGS, keptSetting } from '../../../protocol/settings/kept-settings.ts'
import { topicCollisionKey } from '../../../protocol/naming/names.ts'
import { nearestName } from '../../../protocol/naming/nearest-name.ts'
import { checkTopicConfig, TOPIC_SETTINGS } from '../../../protocol/settings/topic-config.ts'
import { JsonNumber } from '../../lossless-json.ts'
import { type Field, isMapping } from './field.ts'

export interface DesiredTopic {
  readonly field: Field
  readonly name: string
  readonly partitions: number | undefined
  readonly replicas: number | undefined
  /** The settings by their full names. A null text resets the setting. */
  readonly settings: ReadonlyMap<string, { readonly field: Field; readonly text: string | null }>
}

const SETTINGS = [...Object.keys(TOPIC_SETTINGS), ...Object.keys(KEPT_SETTINGS)]
const FIELDS = ['partitions', 'replicas', 'retention', 'configs']
const SYNONYMS = new Map([
  ['replicationFactor', 'replicas'],
  ['replication.factor', 'replicas'],
  ['replication', 'replicas'],
  ['num.partitions', 'partitions'],
])

/** A `retention` below this needs a unit. A `retention.ms` never does. */
const PLAUSIBLE_RETENTION_MS = 3_600_000

function ageOf(field: Field): string | undefined {
  const text = field.duration(PLAUSIBLE_RETENTION_MS)
  return text === '0' ? field.fail('0 is ambiguous: write 0ms to delete records at once, or unlimited') : text
}

export function readTopics(section: Field): DesiredTopic[] {
  const isList = Array.isArray(section.value)
  const named = isList
    ? section.items().map((field) => [field.required().topic(), field] as const)
    : section.entries().map(([name, field]) => [field.topicName(name), field] as const)
  const seen = new Map<string, string>()
  return named.flatMap(([name, field]) => {
    if (name === undefined) return []
    const other = seen.get(topicCollisionKey(name))
    if (other === name) return field.fail(`topic ${name} is listed twice`) ?? []
    if (other !== undefined) return field.fail(`topic name ${name} differs from ${other} only in dots and underscores`) ?? []
    seen.set(topicCollisionKey(name), name)
    const entries = isList && typeof field.value === 'string' ? [] : field.entries()
    const settings = settingsOf(isList ? entries.filter(([key, { value }]) => key !== 'name' && !isCodec(value)) : entries)
    return [{ field, name, partitions: field.get('partitions').count(), replicas: field.get('replicas').count(), settings }]
  })
}

export function isCodec(value: unknown): boolean {
  return isMapping(value) && typeof value['encode'] === 'function'
}

function textOf(key: string, field: Field): string | undefined {
  // A version such as 3.0 is not a number.
  if (keptSetting(key)?.kind === 'string' && field.value instanceof JsonNumber) return field.value.text
  const isList = TOPIC_SETTINGS[key]?.list === true || keptSetting(key)?.kind === 'list'
  if (!isList || !Array.isArray(field.value)) return field.scalar()
  const items = field.items().map((item) => item.text())
  return items.includes(undefined) ? undefined : items.join(',')
}

function settingsOf(entries: readonly (readonly [string, Field])[]): DesiredTopic['settings'] {
  const settings = new Map<string, { field: Field; text: string | null }>()
  const add = (key: string, field: Field, read = (): string | undefined => textOf(key, field)): void => {
    if (!SETTINGS.includes(key)) {
      const nearest = SYNONYMS.get(key) ?? nearestName(key, [...FIELDS, ...SETTINGS])
      return field.fail(`unknown topic setting${nearest === undefined ? '' : `; did you mean ${nearest}?`}`)
    }
    const text = field.nullable(null, read)
    if (text === undefined) return
    if (settings.has(key)) return field.fail(`${key} is set twice`)
    if (text !== null && field.name(text, () => checkTopicConfig({ [key]: text })) === undefined) return
    settings.set(key, { field, text })
  }
  const addAge = (field: Field): void => add('retention.ms', field, () => ageOf(field))
  for (const [key, field] of entries) {
    if (key === 'configs') for (const [name, setting] of field.entries()) add(name, setting)
    else if (key === 'retention' && isMapping(field.value)) {
      field.hasFields(['age', 'bytes'])
      addAge(field.get('age'))
      add('retention.bytes', field.get('bytes'))
    } else if (key === 'retention') addAge(field)
    else if (!FIELDS.includes(key)) add(key, field)
  }
  return settings
}
