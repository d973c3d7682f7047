/** Resolves the settings of a topic: its own value, else the cluster-wide default, else the built-in default. Pure. */
import { isTopicDefault } from '../../protocol/cluster-config.ts'
import { deadLetterDefaults, deadLetterSources } from '../../protocol/dead-letters.ts'
import { parseTopicConfig, TOPIC_SETTINGS, type TopicConfig } from '../../protocol/topic-config.ts'
import type { TopicMetadata } from './image.ts'
import { targetReplicas } from './lookup.ts'

type Texts = Readonly<Record<string, string>>

export const MIN_ISR_KEY = 'min.insync.replicas'
/** The standard replication factor. With three replicas, one may be lost while another is being repaired. */
export const REPLICAS_USUAL = 3
/** With three replicas, every acknowledged record is on at least two. */
export const USUAL_MIN_ISR = 2

const IMPLICIT: Texts = { [MIN_ISR_KEY]: String(USUAL_MIN_ISR) }

/** The sources of a topic's settings, in order of precedence. */
export interface ConfigLayers {
  readonly own: Texts
  readonly cluster: Texts
  /** The built-in defaults that differ from those in `TOPIC_SETTINGS` for this topic. */
  readonly builtIn: Texts
}

export function configLayers(clusterConfigs: Texts, topic: TopicMetadata): ConfigLayers {
  return { own: topic.configs, cluster: inheritedConfigs(clusterConfigs, topic), builtIn: needsImplicitMinIsr(topic) ? IMPLICIT : {} }
}

/** The layers of a new topic that may not be in this node's image yet. */
export function plannedLayers(clusterConfigs: Texts, name: string, own: Texts, replicas: number): ConfigLayers {
  return { own, cluster: inheritedConfigs(clusterConfigs, { name, internal: false }), builtIn: builtInDefaults(replicas) }
}

/** The `builtIn` layer of a topic that is created with this replication factor. */
export function builtInDefaults(replicas: number): Texts {
  return replicas >= REPLICAS_USUAL ? IMPLICIT : {}
}

export function effectiveConfig(clusterConfigs: Texts, topic: TopicMetadata): TopicConfig {
  const { own, cluster, builtIn } = configLayers(clusterConfigs, topic)
  return parseTopicConfig(own, { ...builtIn, ...cluster })
}

/** Whether `min.insync.replicas` is implicit after a reset. A topic that never had a value keeps the minimum of 1. */
export function needsImplicitMinIsr({ configs, hasImplicitMinIsr = false, partitions }: TopicMetadata): boolean {
  if (!Object.hasOwn(configs, MIN_ISR_KEY)) return hasImplicitMinIsr
  return partitions.every((state) => targetReplicas(state).length >= REPLICAS_USUAL)
}

/**
 * The `configs` of a topic description. For compatibility with existing clients, it includes the effective value of an implicit minimum.
 */
export function listedConfigs({ configs, config, hasImplicitMinIsr }: TopicMetadata): Record<string, string> {
  return { ...configs, ...(hasImplicitMinIsr && { [MIN_ISR_KEY]: String(config.minInsyncReplicas) }) }
}

/** The cluster-wide defaults that apply to a topic. Fixed settings are copied at creation instead. */
function inheritedConfigs(clusterConfigs: Texts, { name, internal }: Pick<TopicMetadata, 'name' | 'internal'>): Texts {
  if (internal) return {}
  if (deadLetterSources(name).length > 0) return deadLetterDefaults(clusterConfigs)
  return Object.fromEntries(Object.entries(clusterConfigs).filter(([key]) => isTopicDefault(key) && !TOPIC_SETTINGS[key]?.fixed))
}
