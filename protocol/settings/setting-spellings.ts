/**
 * The rules for the spelling of topic, group and cluster settings. A node parses the stored text whenever it loads the metadata, so a
 * stored text must stay readable, even if this version refuses it as a new value.
 */
import { clusterSetting } from './cluster-config.ts'
import { TidemarkError } from '../errors.ts'
import { GROUP_SETTINGS } from './group-config.ts'
import type { SettingType } from './setting-types.ts'
import { safePeriod, TOPIC_SETTINGS } from './topic-config.ts'
import { durationAmbiguity } from '../text/units.ts'

type Texts = Readonly<Record<string, string>>

function kindOf(key: string): SettingType['kind'] | undefined {
  const table = [TOPIC_SETTINGS, GROUP_SETTINGS].find((settings) => Object.hasOwn(settings, key))
  return (table?.[key] ?? clusterSetting(key))?.type.kind
}

/** Describes the two readings of a duration setting such as `retention.ms=6M`. Undefined for any other setting or value. */
export function settingAmbiguity(key: string, text: string): string | undefined {
  const ambiguity = durationAmbiguity(text, key)
  return ambiguity !== undefined && kindOf(key) === 'duration' ? ambiguity : undefined
}

/** Describes how a stored ambiguous duration is applied. */
export function ambiguityEffect(key: string, text: string): string {
  return safePeriod(key, text) === text ? 'It is read as minutes' : 'It deletes nothing until it is replaced'
}

/** Returns the error for the first ambiguous duration in `texts`. A value that only repeats the one in `stored` is accepted. */
export function ambiguityRefusal(texts: Texts, stored: Texts = {}): TidemarkError | undefined {
  for (const [key, text] of Object.entries(texts)) {
    const ambiguity = text === stored[key] ? undefined : settingAmbiguity(key, text)
    if (ambiguity !== undefined) return new TidemarkError('INVALID_CONFIG', ambiguity, { outcome: 'failed' })
  }
  return undefined
}
