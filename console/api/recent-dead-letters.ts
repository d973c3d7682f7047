/**
 * Counts recent dead letters from the offsets of the dead-letter topics, which needs only `describe` on them. For a user who may list the
 * letters, those that were redriven or dropped are left out.
 */
import type { TopicDescription } from '../../protocol/gen/tidemark/v1/cluster.ts'
import { numberOf } from '../parts/format.ts'
import { call, type Json } from './call.ts'
import { clusterNow } from './clock.ts'
import { countDeadLetters } from './dead-letters.ts'
import { reportGap } from './gaps.ts'
import { queryAllNodes } from './nodes.ts'
import { countOffsets } from './offsets.ts'
import { type Queue, queuesOf } from './queues.ts'
import { loadSession } from './session.ts'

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

/** The time per load for counting unresolved letters. The sources that it does not cover keep the number of written letters. */
const RECOUNT_MS = 2000

/** Counts the unresolved dead letters of the last hour, by dead-letter topic. A count of 0 means that all of them are resolved. */
export async function recentDeadLetters(
  topics: readonly Json<TopicDescription>[],
  signal: AbortSignal,
): Promise<ReadonlyMap<string, number>> {
  const [counts, queues] = await Promise.all([writtenLetters(topics, signal), queuesOf(signal)])
  const sinceMs = Math.round(clusterNow() - RECENT_MS)
  const deadlineMs = performance.now() + RECOUNT_MS
  for (const [name, { topic, group }] of sourcesToRecount(counts, queues, sinceMs)) {
    const { allowed } = await loadSession({ topic: name, group })
    if (performance.now() >= deadlineMs) break
    if (!allowed.topic.includes('read') || !allowed.group.includes('describe')) continue
    const source = { topic, group, filter: { sinceMs } }
    const unresolved = await countDeadLetters(source, signal, deadlineMs - performance.now()).catch(() => undefined)
    if (unresolved?.isComplete) counts.set(name, unresolved.count)
  }
  return counts
}

/**
 * The sources whose recent letters may be resolved, by the name of their dead-letter topic. Resolving a letter creates a queue on that
 * topic. A queue with recent letters but no such topic writes them to a dead-letter target.
 */
function sourcesToRecount(counts: ReadonlyMap<string, number>, queues: readonly Queue[], sinceMs: number): Map<string, Source> {
  const findQueue = sourceFinder(queues)
  const counted = new Set([...counts.keys()].map(findQueue))
  const sources = new Map<string, Source>()
  for (const queue of queues) {
    const { topic, group } = queue
    const suffix = `.${group}.dead`
    if (counts.has(topic)) {
      const source = findQueue(topic) ?? (topic.endsWith(suffix) ? { topic: topic.slice(0, -suffix.length), group } : undefined)
      if (source?.group === group) sources.set(topic, source)
    } else if (queue.lastDeadLetterMs >= sinceMs && !counted.has(queue)) sources.set(`${topic}${suffix}`.replaceAll(/[^\w.-]/g, '-'), queue)
  }
  return sources
}

/** Counts the dead letters that were written in the last hour, by dead-letter topic. Topics without any are omitted. */
async function writtenLetters(topics: readonly Json<TopicDescription>[], signal: AbortSignal): Promise<Map<string, number>> {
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
