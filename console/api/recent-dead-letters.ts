/** Counts recent dead letters from the offsets of the dead-letter topics. It reads no records, and needs only `describe` on the topics. */
import type { TopicDescription } from '../../protocol/gen/tidemark/v1/cluster.ts'
import { numberOf } from '../parts/format.ts'
import { call, type Json } from './call.ts'
import { clusterNow } from './clock.ts'
import { reportGap } from './gaps.ts'
import { queryAllNodes } from './nodes.ts'
import { countOffsets } from './offsets.ts'

/** How long a dead letter counts as new. */
export const RECENT_MS = 3_600_000

/** The maximum number of partitions per `ListOffsets` request. Each partition takes two of the 10,000 entries that a request may have. */
const PARTITIONS_PER_REQUEST = 5000

/**
 * Whether a topic has the name of a dead-letter topic: `<topic>.<group>.dead`, or a shortened form with a hash. `protocol/jobs/dead-letters.ts`
 * defines these names.
 */
export function isDeadLetterTopic(name: string): boolean {
  return /.(\..+|-[0-9a-f]{8})\.dead$/.test(name)
}

/** The length to which a long dead-letter topic name is cut before the hash is appended. */
const STEM_MAX = 235

interface Source {
  readonly topic: string
  readonly group: string
}

/**
 * Returns a function that maps the name of a dead-letter topic to the topic and group that it belongs to. That function returns undefined
 * if none or several of the `sources` match.
 */
export function sourceFinder<T extends Source>(sources: readonly T[]): (deadLetterTopic: string) => T | undefined {
  const byStem = Map.groupBy(sources, ({ topic, group }) => `${topic}.${group}`.replaceAll(/[^\w.-]/g, '-').slice(0, STEM_MAX))
  return (name) => {
    const stem = name.slice(0, -'.dead'.length)
    const found = byStem.get(stem.slice(0, STEM_MAX)) ?? byStem.get(stem.replace(/-[0-9a-f]{8}$/, ''))
    return found?.length === 1 ? found[0] : undefined
  }
}

/** Counts the dead letters of the last hour, by dead-letter topic. Topics without any are omitted. */
export async function recentDeadLetters(
  topics: readonly Json<TopicDescription>[],
  signal: AbortSignal,
): Promise<ReadonlyMap<string, number>> {
  const partitions = topics
    .filter(({ name }) => isDeadLetterTopic(name))
    .flatMap(({ name, partitions }) => partitions.map(({ partition, leader }) => ({ topic: name, partition, leader })))
  const counts = new Map<string, number>()
  if (partitions.length === 0) return counts
  const byLeader = Map.groupBy(partitions, ({ leader }) => numberOf(leader))
  const timestampMs = Math.round(clusterNow() - RECENT_MS)
  let checked = 0
  await queryAllNodes(signal, async (node, own) => {
    const led = byLeader.get(node) ?? []
    for (let from = 0; from < led.length; from += PARTITIONS_PER_REQUEST) {
      const entries = led.slice(from, from + PARTITIONS_PER_REQUEST).flatMap(({ topic, partition }) => [
        { topic, partition, timestampMs },
        { topic, partition, position: 'OFFSET_POSITION_LATEST' },
      ])
      const offsets = (await call('Log', 'listOffsets', { partitions: entries }, { node, signal: own })).partitions
      for (let at = 0; at < offsets.length; at += 2) {
        const [first, end] = [offsets[at], offsets[at + 1]]
        if (first === undefined || end === undefined || first.error || end.error) continue
        checked++
        if (first.found)
          counts.set(first.topic, (counts.get(first.topic) ?? 0) + countOffsets(end.gaps, numberOf(first.offset), numberOf(end.offset)))
      }
    }
  })
  if (checked < partitions.length) reportGap(signal, 'Dead letters are not counted in partitions whose leader is unavailable.')
  return counts
}
