/** The names of a queue's companion topics: its dead-letter topic and its results topic. Both contain data of the queue's source topic. */
import { createHash } from 'node:crypto'
import { TOPIC_NAME_MAX_LENGTH } from '../naming/names.ts'

/** The kinds of companion topics. Each is also the last component of the topic's name. */
export const COMPANION_KINDS = ['dead', 'results'] as const
export type CompanionKind = (typeof COMPANION_KINDS)[number]

/**
 * The candidate names of a companion topic: `<topic>.<group>.<kind>` if that is a valid name, and `fallbackCompanionTopic`. The first one
 * that exists is used.
 */
export function companionTopics(topic: string, group: string, kind: CompanionKind): [string, ...string[]] {
  const [name, fallback] = [`${topic}.${group}.${kind}`, fallbackCompanionTopic(topic, group, kind)]
  return /^[a-zA-Z0-9._-]+$/.test(name) && name.length <= TOPIC_NAME_MAX_LENGTH ? [name, fallback] : [fallback]
}

/**
 * Returns `<topic>.<group>-<hash>.<kind>`, truncated if necessary and with invalid characters replaced by `-`. It is used if
 * `<topic>.<group>.<kind>` is not a valid name, or differs from an existing topic only in dots and underscores.
 */
export function fallbackCompanionTopic(topic: string, group: string, kind: CompanionKind): string {
  const wanted = `${topic}.${group}`
  const clean = wanted.replaceAll(/[^a-zA-Z0-9._-]/g, '-')
  const ending = `-${createHash('sha256').update(wanted).digest('hex').slice(0, 8)}.${kind}`
  return `${clean.slice(0, TOPIC_NAME_MAX_LENGTH - ending.length)}${ending}`
}

/**
 * The possible source topics of the companion topic `name`. Topic names and group ids may both contain dots, so `a.b.c.dead` can belong to
 * topic `a` (group `b.c`) or topic `a.b` (group `c`). Empty if `name` is not the name of a companion topic of these kinds.
 */
export function companionSources(name: string, kinds: readonly CompanionKind[] = COMPANION_KINDS): string[] {
  const stem = stemOf(name, kinds) ?? ''
  return [...stem.matchAll(/(?<=.)\.(?=.)/g)].map(({ index }) => stem.slice(0, index))
}

/** If `name` may be a truncated companion topic name, returns the remaining prefix. Any topic with that prefix can be the source. */
export function truncatedCompanionSource(name: string, kinds: readonly CompanionKind[] = COMPANION_KINDS): string | undefined {
  return name.length === TOPIC_NAME_MAX_LENGTH ? /^(.+)-[0-9a-f]{8}$/.exec(stemOf(name, kinds) ?? '')?.[1] : undefined
}

function stemOf(name: string, kinds: readonly CompanionKind[]): string | undefined {
  const isCompanion = name.length <= TOPIC_NAME_MAX_LENGTH && kinds.some((kind) => name.endsWith(`.${kind}`))
  return isCompanion ? name.slice(0, name.lastIndexOf('.')) : undefined
}
