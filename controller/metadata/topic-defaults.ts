/** Resolves the settings of a topic: its own value, else the cluster-wide default, else the built-in default. Pure. */
import { isTopicDefault } from '../../protocol/settings/cluster-config.ts'
import { deadLetterDefaults, deadLetterSources } from '../../protocol/jobs/dead-letters.ts'
import { parseTopicConfig, TOPIC_SETTINGS, type TopicConfig } from '../../protocol/settings/topic-config.ts'
import type { TopicMetadata } from './image.ts'
import { targetReplicas } from './lookup.ts'

type Texts = Readonly<Record<string, string>>

export const MIN_ISR_KEY = 'min.insync.replicas'
/** The standard replication factor. With three replicas, one may be lost while another is being repaired. */
export const REPLICAS_USUAL = 3
/** The default `min.insync.replicas` of a topic with three or more replicas: every acknowledged record is on at least two. */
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

/** Returns the sources of settings for a new topic, which may not be in this node's image yet. */
export function plannedLayers(clusterConfigs: Texts, name: string, own: Texts, replicas: number): ConfigLayers {
  return { own, cluster: inheritedConfigs(clusterConfigs, { name, internal: false, configs: own }), builtIn: builtInDefaults(replicas) }
}

/** Returns the built-in defaults that depend on a new topic's replication factor. */
export function builtInDefaults(replicas: number): Texts {
  return replicas >= REPLICAS_USUAL ? IMPLICIT : {}
}

/** Most topics have one of a few sets of settings. Parsing them for each topic would take most of the time of loading the metadata. */
const parsedConfigs = new Map<string, TopicConfig>()
const PARSED_CONFIGS_MAX = 64

export function effectiveConfig(clusterConfigs: Texts, topic: TopicMetadata): TopicConfig {
  const { own, cluster, builtIn } = configLayers(clusterConfigs, topic)
  const key = JSON.stringify([own, cluster, builtIn])
  const config = parsedConfigs.get(key) ?? parseTopicConfig(own, { ...builtIn, ...cluster })
  if (parsedConfigs.size >= PARSED_CONFIGS_MAX) parsedConfigs.clear()
  parsedConfigs.set(key, config)
  return config
}

/**
 * Whether the topic's `min.insync.replicas` defaults to `USUAL_MIN_ISR` when it is not set explicitly. A topic with an explicit value gets
 * that default on a reset if it has enough replicas. Any other topic keeps the default it has, which may be 1.
 */
export function needsImplicitMinIsr({ configs, hasImplicitMinIsr = false, partitions }: TopicMetadata): boolean {
  if (!Object.hasOwn(configs, MIN_ISR_KEY)) return hasImplicitMinIsr
  return partitions.every((state) => targetReplicas(state).length >= REPLICAS_USUAL)
}

/**
 * Returns the settings that a topic description lists: the explicit ones, plus the effective `min.insync.replicas` if the topic has an
 * implicit default for it. Existing clients expect that entry.
 */
export function listedConfigs({ configs, config, hasImplicitMinIsr }: TopicMetadata): Record<string, string> {
  return { ...configs, ...(hasImplicitMinIsr && { [MIN_ISR_KEY]: String(config.minInsyncReplicas) }) }
}

/**
 * Returns the cluster-wide defaults that apply to a topic. Settings that are fixed at creation are excluded, because they are copied into
 * the topic when it is created.
 */
function inheritedConfigs(clusterConfigs: Texts, { name, internal, configs }: Pick<TopicMetadata, 'name' | 'internal' | 'configs'>): Texts {
  if (internal) return {}
  if (deadLetterSources(name).length > 0) return deadLetterDefaults(clusterConfigs)
  // Compaction would remove the unreceived messages of an SQS queue.
  const isExcluded = (key: string): boolean =>
    key === 'cleanup.policy' && 'sqs.queue' in configs && parseTopicConfig(configs).sqsQueue !== 'none'
  return Object.fromEntries(
    Object.entries(clusterConfigs).filter(([key]) => isTopicDefault(key) && !TOPIC_SETTINGS[key]?.fixed && !isExcluded(key)),
  )
}
