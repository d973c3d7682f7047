/**
 * Selects the partitions of groups or queues that get their own series when there are more than `limits.group_metrics`.
 *
 * Alerts take the maximum over the partitions of a group in a topic, so every group that is behind gets its worst partition before any
 * group gets a second one. The selection reads no records: it needs one end offset per partition, however many groups read it.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { countOffsets } from '../../protocol/records/offset-gaps.ts'
import { type LogPositionsDeps, lookUpPositions, type PositionQuery } from './log-positions.ts'

export interface Candidate {
  readonly group: string
  readonly topic: string
  readonly partition: number
  /** The first offset that the group has not finished. */
  readonly startOffset: number
}

/** Scores one kind of problem. Higher is worse, and 0 means no problem. `backlog` is the number of offsets from `startOffset` on. */
export type Severity<Item> = (item: Item, backlog: number) => number

interface Scored<Item> {
  readonly item: Item
  readonly score: number
}

/** Returns at most `max` items. Those without a problem fill the remaining places in their given order, which keeps their series stable. */
export async function selectSeries<Item extends Candidate>(
  broker: LogPositionsDeps,
  items: readonly Item[],
  max: number,
  severities: readonly Severity<Item>[],
): Promise<readonly Item[]> {
  if (items.length <= max || max === 0) return items.slice(0, max)
  const backlogs = await backlogsOf(broker, items)
  const rankings = severities.map((severity) => rank(items, (item, at) => severity(item, backlogs[at] as number), max))
  const selected = new Set<Item>()
  for (const list of [interleave(rankings, Number.POSITIVE_INFINITY), items])
    for (const item of list) if (selected.size < max) selected.add(item)
  return [...selected]
}

/** The backlog of each item, or 0 if the partition leader did not respond. */
async function backlogsOf(broker: LogPositionsDeps, items: readonly Candidate[]): Promise<number[]> {
  const queries: PositionQuery[] = []
  const indexesByTopic = new Map<string, number[]>()
  const queryIndexes = items.map(({ topic, partition }) => {
    const indexes = indexesByTopic.get(topic) ?? []
    indexesByTopic.set(topic, indexes)
    return (indexes[partition] ??= queries.push({ topic, partition, target: { kind: 'latest' } }) - 1)
  })
  const ends = (await lookUpPositions(broker, queries)).map((end) => (TidemarkError.is(end) ? undefined : end))
  return items.map(({ startOffset }, at) => {
    const end = ends[queryIndexes[at] as number]
    return end === undefined ? 0 : countOffsets(end.gaps, Math.max(startOffset, end.logStartOffset), end.stableOffset)
  })
}

/** Orders the items that have a problem: the worst partition of each group and topic, then the second worst, and so on. */
function rank<Item extends Candidate>(items: readonly Item[], scoreOf: (item: Item, at: number) => number, max: number): Item[] {
  const scored: Scored<Item>[] = []
  items.forEach((item, at) => {
    const score = scoreOf(item, at)
    if (score > 0) scored.push({ item, score })
  })
  const lists = [...Map.groupBy(scored, ({ item }) => item.group).values()]
    .flatMap((ofGroup) => [...Map.groupBy(ofGroup, ({ item }) => item.topic).values()])
    .map((partitions) => partitions.sort((a, b) => b.score - a.score))
    .sort(([a], [b]) => (b?.score ?? 0) - (a?.score ?? 0))
  return interleave(lists, max).map(({ item }) => item)
}

/** Takes the first element of each list, then the second of each, and so on, up to `max` elements. */
function interleave<Element>(lists: readonly (readonly Element[])[], max: number): Element[] {
  const taken: Element[] = []
  for (let depth = 0, left = lists; left.length > 0 && taken.length < max; depth++) {
    left = left.filter(({ length }) => length > depth)
    for (const list of left) taken.push(list[depth] as Element)
  }
  return taken.slice(0, max)
}
