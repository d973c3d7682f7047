/**
 * Assigns partitions to the members of a share group. Every partition gets at least one member and every member at least one partition, so
 * members share a partition if they outnumber the partitions. The assignment is sticky as far as balance allows. Pure.
 */
import { type PartitionKey, partitionKey } from '../../groups/partition-keys.ts'
import type { KnownTopic } from '../../groups/topic-view.ts'

export interface Subscriber {
  readonly memberId: string
  /** The subscribed topics that exist. */
  readonly topics: readonly KnownTopic[]
  /** The current assignment. */
  readonly assigned: ReadonlySet<PartitionKey>
}

interface Assignee {
  readonly subscriber: Subscriber
  /** The member's fair share of partitions, which may be fractional. */
  part: number
  readonly partitions: Set<PartitionKey>
}

/** Returns the assignment by member id. Ties are broken by the order of `subscribers`. */
export function assignShares(subscribers: readonly Subscriber[]): Map<string, ReadonlySet<PartitionKey>> {
  const assignees = subscribers.map((subscriber): Assignee => ({ subscriber, part: 0, partitions: new Set() }))
  const topics = new Map<KnownTopic['topicId'], { readonly topic: KnownTopic; readonly assignees: Assignee[] }>()
  for (const assignee of assignees)
    for (const topic of assignee.subscriber.topics) {
      const known = topics.get(topic.topicId) ?? { topic, assignees: [] }
      topics.set(topic.topicId, known)
      known.assignees.push(assignee)
    }
  for (const { topic, assignees: ofTopic } of topics.values())
    for (const assignee of ofTopic) assignee.part += topic.partitionCount / ofTopic.length
  for (const { topic, assignees: ofTopic } of topics.values()) assignTopic(partitionsOf(topic), ofTopic)
  assignIdleMembers(assignees)
  return new Map(assignees.map(({ subscriber, partitions }) => [subscriber.memberId, partitions]))
}

function partitionsOf({ topicId, partitionCount }: KnownTopic): PartitionKey[] {
  return Array.from({ length: partitionCount }, (_, partition) => partitionKey(topicId, partition))
}

/** Assigns each partition of a topic to one of its subscribers. */
function assignTopic(partitions: readonly PartitionKey[], assignees: readonly Assignee[]): void {
  const left = new Set(partitions)
  for (const assignee of assignees)
    for (const key of assignee.subscriber.assigned) if (!hasFairShare(assignee) && left.delete(key)) assignee.partitions.add(key)
  let next = 0
  for (const key of left) {
    while (next < assignees.length && hasFairShare(assignees[next] as Assignee)) next++
    // If all subscribers already have their fair share, one of them gets the leftover partition.
    const assignee = assignees[next] ?? (assignees[left.size % assignees.length] as Assignee)
    assignee.partitions.add(key)
  }
}

/** Tolerance for the floating-point error in sums of fractional shares. */
const ROUNDING = 1e-6

function hasFairShare({ partitions, part }: Assignee): boolean {
  return partitions.size + ROUNDING >= part
}

/** Gives each member that has no partition yet one to share, choosing among the partitions that have the fewest members. */
function assignIdleMembers(assignees: readonly Assignee[]): void {
  const idle = assignees.filter(({ partitions, subscriber }) => partitions.size === 0 && subscriber.topics.length > 0)
  if (idle.length === 0) return
  const counts = new Map<PartitionKey, number>()
  for (const { partitions } of assignees) for (const key of partitions) counts.set(key, 1)
  const partitionLists = new Map<readonly KnownTopic[], readonly PartitionKey[]>()
  for (const { subscriber, partitions } of idle) {
    const possible = partitionLists.get(subscriber.topics) ?? subscriber.topics.flatMap(partitionsOf)
    partitionLists.set(subscriber.topics, possible)
    const least = possible.reduce((min, key) => Math.min(min, counts.get(key) ?? 0), Number.POSITIVE_INFINITY)
    const isFair = (key: PartitionKey): boolean => (counts.get(key) ?? 0) === least
    const key = possible.find((one) => subscriber.assigned.has(one) && isFair(one)) ?? possible.find(isFair)
    if (key === undefined) continue
    partitions.add(key)
    counts.set(key, least + 1)
  }
}
