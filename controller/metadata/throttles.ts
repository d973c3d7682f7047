/**
 * Determines the replication throttle for a replica that is not in sync. Pure.
 *
 * There are two sources, and the lower rate applies:
 *
 * - Kafka's settings: a rate per node and direction, for the replicas that a topic lists. They apply until they are removed.
 * - The throttle of a reassignment, or of the node being drained or filled. It limits only the replicas being added, in both directions,
 *   and so ends with the reassignment.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataImage, PartitionMetadata, TopicMetadata } from './image.ts'
import { replicationThrottleOf } from './node-configs.ts'

/** `leader`: bytes that a node sends to followers. `follower`: bytes that it fetches from leaders. */
export type ThrottleDirection = 'leader' | 'follower'

export interface ReplicaLink {
  readonly topic: TopicMetadata
  readonly partition: number
  readonly leaderId: number
  readonly followerId: number
}

/** Returns the replication throttle on the leader's or the follower's side, in bytes per second. Undefined means unlimited. */
export function throttleRateOf(image: MetadataImage, link: ReplicaLink, direction: ThrottleDirection): number | undefined {
  const state = link.topic.partitions[link.partition]
  return lowest([configuredRate(image, link, direction), state && moveRate(image, state, link.followerId)])
}

/** The lowest throttle among the replicas that the reassignment is still copying. Undefined means unlimited. */
export function reassignmentRateOf(image: MetadataImage, topic: TopicMetadata, partition: number): number | undefined {
  const { addingReplicas, isr, leader: leaderId } = topic.partitions[partition] as PartitionMetadata
  const links = addingReplicas.filter((id) => !isr.includes(id)).map((followerId) => ({ topic, partition, leaderId, followerId }))
  return lowest(links.flatMap((link) => [throttleRateOf(image, link, 'leader'), throttleRateOf(image, link, 'follower')]))
}

/** Returns the throttle to store for a request. An undefined `requested` keeps `current`, and 0 removes it. */
export function nextMoveThrottle(current: number | undefined, requested: number | undefined): number | undefined {
  if (requested === undefined) return current
  if (requested === 0) return undefined
  if (!Number.isSafeInteger(requested) || requested < 0)
    throw new TidemarkError('INVALID_REQUEST', `the throttle must be a whole number of bytes per second, not ${requested}`)
  return requested
}

function moveRate({ nodes }: MetadataImage, state: PartitionMetadata, followerId: number): number | undefined {
  if (!state.addingReplicas.includes(followerId)) return undefined
  const drained = state.removingReplicas.map((id) => nodes.get(id)).filter((node) => node?.draining === true)
  return state.moveThrottle ?? lowest([nodes.get(followerId), ...drained].map((node) => node?.moveThrottle))
}

function configuredRate(image: MetadataImage, link: ReplicaLink, direction: ThrottleDirection): number | undefined {
  const nodeId = direction === 'leader' ? link.leaderId : link.followerId
  const listed = listsOf(link.topic)[direction]
  if (!listed.has('*') && !listed.has(`${link.partition}:${nodeId}`)) return undefined
  const { leaderBytesPerSecond, followerBytesPerSecond } = replicationThrottleOf(image, nodeId)
  return direction === 'leader' ? leaderBytesPerSecond : followerBytesPerSecond
}

type ThrottledReplicas = Readonly<Record<ThrottleDirection, ReadonlySet<string>>>

/** Caches each topic's parsed `*.replication.throttled.replicas` lists. They can name every replica and are read on every fetch. */
const parsedLists = new WeakMap<TopicMetadata['configs'], ThrottledReplicas>()

function listsOf({ configs }: TopicMetadata): ThrottledReplicas {
  const known = parsedLists.get(configs)
  if (known !== undefined) return known
  const parse = (direction: ThrottleDirection): Set<string> =>
    new Set(
      (configs[`${direction}.replication.throttled.replicas`] ?? '').split(',').map((entry) => entry.trim().replace(/\b0+(?=\d)/g, '')),
    )
  const lists = { leader: parse('leader'), follower: parse('follower') }
  parsedLists.set(configs, lists)
  return lists
}

function lowest(rates: readonly (number | undefined)[]): number | undefined {
  const least = Math.min(...rates.filter((rate) => rate !== undefined))
  return Number.isFinite(least) ? least : undefined
}
