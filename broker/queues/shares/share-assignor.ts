/**
 * Which partitions the members of a share group take records from. Every partition has at least one member, and every member at least one
 * partition: where there are more members than partitions, some share one. Whoever had a partition keeps it where that is fair. Pure.
 */
import { type PartitionKey, partitionKey } from '../../groups/partition-keys.ts'
import type { KnownTopic } from '../../groups/topic-view.ts'

export interface Subscriber {
  readonly memberId: string
  /** Those that exist. */
  readonly topics: readonly KnownTopic[]
  /** What it has now. */
  readonly assigned: ReadonlySet<PartitionKey>
}

interface Taker {
  readonly subscriber: Subscriber
  /** How many partitions are its fair part: not always a whole number. */
  part: number
  readonly partitions: Set<PartitionKey>
}

/** By member id. The order of the members decides where several would do. */
export function assignShares(subscribers: readonly Subscriber[]): Map<string, ReadonlySet<PartitionKey>> {
  const takers = subscribers.map((subscriber): Taker => ({ subscriber, part: 0, partitions: new Set() }))
  const topics = new Map<KnownTopic['topicId'], { readonly topic: KnownTopic; readonly takers: Taker[] }>()
  for (const taker of takers)
    for (const topic of taker.subscriber.topics) {
      const known = topics.get(topic.topicId) ?? { topic, takers: [] }
      topics.set(topic.topicId, known)
      known.takers.push(taker)
    }
  for (const { topic, takers: ofTopic } of topics.values()) for (const taker of ofTopic) taker.part += topic.partitionCount / ofTopic.length
  for (const { topic, takers: ofTopic } of topics.values()) divide(partitionsOf(topic), ofTopic)
  share(takers)
  return new Map(takers.map(({ subscriber, partitions }) => [subscriber.memberId, partitions]))
}

function partitionsOf({ topicId, partitionCount }: KnownTopic): PartitionKey[] {
  return Array.from({ length: partitionCount }, (_, partition) => partitionKey(topicId, partition))
}

/** Gives each partition of a topic to one of those that subscribe to it. */
function divide(partitions: readonly PartitionKey[], takers: readonly Taker[]): void {
  const left = new Set(partitions)
  for (const taker of takers)
    for (const key of taker.subscriber.assigned) if (!isServed(taker) && left.delete(key)) taker.partitions.add(key)
  let next = 0
  for (const key of left) {
    while (next < takers.length && isServed(takers[next] as Taker)) next++
    // All have their part: the rest goes round.
    const taker = takers[next] ?? (takers[left.size % takers.length] as Taker)
    taker.partitions.add(key)
  }
}

/** Parts are sums of fractions, which are a little off. */
const ROUNDING = 1e-6

function isServed({ partitions, part }: Taker): boolean {
  return partitions.size + ROUNDING >= part
}

/** Members without a partition join others at theirs, as few as possible at each. */
function share(takers: readonly Taker[]): void {
  const idle = takers.filter(({ partitions, subscriber }) => partitions.size === 0 && subscriber.topics.length > 0)
  if (idle.length === 0) return
  const counts = new Map<PartitionKey, number>()
  for (const { partitions } of takers) for (const key of partitions) counts.set(key, 1)
  for (const { subscriber, partitions } of idle) {
    const possible = subscriber.topics.flatMap(partitionsOf)
    const least = possible.reduce((min, key) => Math.min(min, counts.get(key) ?? 0), Number.POSITIVE_INFINITY)
    const isFair = (key: PartitionKey): boolean => (counts.get(key) ?? 0) === least
    const key = possible.find((one) => isFair(one) && subscriber.assigned.has(one)) ?? possible.find(isFair)
    if (key === undefined) continue
    partitions.add(key)
    counts.set(key, least + 1)
  }
}
