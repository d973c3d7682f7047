/** Compares the settings of existing topics with the configuration. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { TopicDescription } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import { parseJavaLong } from '../../../protocol/settings/java-values.ts'
import { keptSetting } from '../../../protocol/settings/kept-settings.ts'
import { ambiguityEffect, settingAmbiguity } from '../../../protocol/settings/setting-spellings.ts'
import {
  HOLD_KEY,
  isCompacted,
  parseTopicConfig,
  parseTopicSetting,
  TOPIC_SETTINGS,
  type TopicConfig,
} from '../../../protocol/settings/topic-config.ts'
import { inRequests } from '../../transport/transport.ts'
import { recordDeletions } from '../record-deletions.ts'
import { affectsRetention, retentionWarnings } from '../../../protocol/settings/retention-warnings.ts'
import { BATCH_SIZE, difference, type Planner } from './planner.ts'
import type { DesiredTopic } from './topic-specs.ts'
import { currentSettings, isDerived, type Setting } from './topic-state.ts'
import type { PlannedChange } from './types.ts'

type Topics = ReadonlyMap<string, TopicDescription>

export interface Alteration {
  readonly topic: DesiredTopic
  readonly set: Record<string, string>
  readonly reset: string[]
  readonly change: PlannedChange
}

/** A form of a setting's value that is equal for equivalent texts, such as `7d` and `604800000`. */
export function normalized(key: string, text: string): string {
  const setting = TOPIC_SETTINGS[key]
  if (setting !== undefined)
    return String(parseTopicSetting(key, setting, text))
      .split(',')
      .sort()
      .join(',')
  return keptSetting(key)?.kind === 'boolean' ? text.trim().toLowerCase() : String(parseJavaLong(text.trim()) ?? text.trim())
}

/** Refuses and drops each ambiguous duration. One that the topic already has is only a warning, so that it blocks no other change. */
export function withoutAmbiguities(planner: Planner, topic: DesiredTopic, current: TopicDescription | undefined): DesiredTopic {
  const settings = [...topic.settings].filter(([key, { field, text }]) => {
    if (text === null) return true
    const ambiguity = settingAmbiguity(key, text)
    if (ambiguity === undefined) return true
    if (current?.configs[key] !== text) return field.fail(ambiguity) ?? false
    planner.warn(field, `${ambiguity}. The topic already has this value. ${ambiguityEffect(key, text)}`)
    return true
  })
  return settings.length === topic.settings.size ? topic : { ...topic, settings: new Map(settings) }
}

export async function planAlterations(
  planner: Planner,
  desired: readonly DesiredTopic[],
  current: Topics,
  hasArchive: boolean | undefined,
): Promise<Alteration[]> {
  const compared = desired.filter(({ name, settings }) => {
    const configs = current.get(name)?.configs
    return configs !== undefined && (settings.size > 0 || Object.keys(configs).some((key) => !TOPIC_SETTINGS[key]?.fixed))
  })
  const alterations: Alteration[] = []
  // The description of a topic's settings is large, so only one batch is held at a time.
  for (const batch of inRequests(compared, BATCH_SIZE)) {
    const names = batch.map(({ name }) => name)
    const settings = await currentSettings(planner.client, names, planner.call)
    for (const topic of batch) {
      const entries = settings.get(topic.name) ?? []
      if (!(entries instanceof TidemarkError)) {
        const alteration = alterationOf(planner, topic, entries, prunedKeys(planner, topic, entries, current), hasArchive)
        if (alteration !== undefined) alterations.push(alteration)
      } else if (topic.settings.size > 0 || planner.isPruning) topic.field.fail(`cannot compare the settings: ${entries.message}`)
      else planner.warn(topic.field, `the settings were not compared: ${entries.message}`)
    }
  }
  return alterations
}

/** Reports the topic's own settings that the configuration omits, and returns those to reset. A fixed setting cannot be removed. */
function prunedKeys(planner: Planner, { name, settings }: DesiredTopic, entries: readonly Setting[], current: Topics): string[] {
  const extras = entries.filter(({ key, source }) => source === 'topic' && !settings.has(key) && TOPIC_SETTINGS[key]?.fixed !== true)
  const isOfQueue = planner.queueTopics.has(name) || isDerived(current.get(name) as TopicDescription, current)
  const keptBecause = (key: string): string | undefined => {
    if (current.get(name)?.mirror !== undefined) return 'the topic is mirrored'
    if (isOfQueue) return 'a queue created the topic and relies on its settings; to reset one, write null'
    return key.endsWith('.throttled.replicas') ? 'a reassignment may be using it; to reset it, write null' : undefined
  }
  return extras
    .filter(({ key, value }) => planner.prunes({ kind: 'topic', name, field: key, value }, keptBecause(key)))
    .map(({ key }) => key)
}

function alterationOf(
  planner: Planner,
  topic: DesiredTopic,
  entries: readonly Setting[],
  pruned: readonly string[],
  hasArchive: boolean | undefined,
): Alteration | undefined {
  const current = new Map(entries.map((entry) => [entry.key, entry]))
  const set: Record<string, string> = {}
  const reset: string[] = []
  const fields: PlannedChange['fields'][number][] = []
  for (const [key, { field, text }] of [...topic.settings, ...pruned.map((key) => [key, { field: topic.field, text: null }] as const)]) {
    const entry = current.get(key)
    const isOwn = entry?.source === 'topic'
    const target = text ?? entry?.defaultValue ?? ''
    const isSame = entry !== undefined && (text === null && !isOwn ? true : normalized(key, entry.value) === normalized(key, target))
    if (TOPIC_SETTINGS[key]?.fixed === true) {
      if (text !== null && !isSame)
        field.fail(`${key} is ${entry?.value} and cannot be changed: create a new topic and copy the records with a route`)
      continue
    }
    // An inherited value that equals the desired one is still set, so that a later change of the cluster's default does not affect it.
    if (text === null ? !isOwn : isOwn && isSame) continue
    if (text === null) reset.push(key)
    else set[key] = text
    fields.push(...difference(key, entry && `${entry.value}${isOwn ? '' : ' (default)'}`, text ?? `${target} (default)`))
  }
  const after = effectiveConfig(entries, set, reset)
  planner.updateTopic(topic.name, { isCompacted: isCompacted(after), maxMessageBytes: after.maxMessageBytes })
  if (fields.length === 0) return undefined
  const warnings = recordDeletions(effectiveConfig(entries, {}, []), after).map((records) => `can delete ${records}`)
  const explicitReset = reset.filter((key) => !pruned.includes(key))
  for (const records of recordDeletions(effectiveConfig(entries, set, explicitReset), after))
    planner.requireConfirmation(topic.field, `can delete ${records}`)
  if (fields.some(({ field }) => affectsRetention(field))) {
    const kept = entries.filter(({ key, source }) => source === 'topic' && !reset.includes(key) && Object.hasOwn(TOPIC_SETTINGS, key))
    const own = { ...Object.fromEntries(kept.map(({ key, value }) => [key, value])), ...set }
    warnings.push(...retentionWarnings(own, textsOf(entries, reset), hasArchive))
  }
  return { topic, set, reset, change: { action: 'update', kind: 'topic', name: topic.name, fields, warnings } }
}

function textsOf(entries: readonly Setting[], reset: readonly string[]): Record<string, string> {
  const known = entries.filter(({ key }) => Object.hasOwn(TOPIC_SETTINGS, key))
  return Object.fromEntries(known.map((one) => [one.key, reset.includes(one.key) ? one.defaultValue : one.value]))
}

function effectiveConfig(entries: readonly Setting[], set: Alteration['set'], reset: readonly string[]): TopicConfig {
  const texts = textsOf(entries, reset)
  // The built-in hold is described as true, but unlike an explicit true it is not strict.
  const isDefault = reset.includes(HOLD_KEY) || entries.some(({ key, source }) => key === HOLD_KEY && source === 'default')
  if (isDefault && texts[HOLD_KEY] === 'true') delete texts[HOLD_KEY]
  return parseTopicConfig(set, texts)
}
