/**
 * Computes the target assignment from the subscriptions (`computeTargets`), and moves the current assignment towards it (`reconcile`).
 * Pure.
 *
 * A partition is assigned only when it has no owner. A partition that is not in its owner's target is revoked first, and stays owned until
 * the member releases it or is removed. A partition therefore never has two owners, and a rebalance does not interrupt members that keep
 * their partitions.
 */
import { activeFilters, mustWait } from './active-filters.ts'
import { assign, mostRequested } from './assignor.ts'
import type { Subscriber } from './assignor-types.ts'
import { type Held, type Member, nameOf, ownersOf } from './group-state.ts'
import type { MembersDraft } from './members-draft.ts'
import type { PartitionKey } from './partition-keys.ts'
import { type KnownTopic, subscriptionResolver, type TopicView } from './topic-view.ts'

/** Recomputes the target assignment of every member. */
export function computeTargets(draft: MembersDraft, topics: TopicView): void {
  const partitionCounts = new Map<string, number>()
  const resolve = subscriptionResolver(topics)
  const active = activeFilters(draft.membersBefore, draft.members, topics)
  const idSets = new Map<readonly KnownTopic[], ReadonlySet<string>>()
  const subscribers = [...draft.members.values()].map((member): Subscriber => {
    const subscribed = resolve(member)
    let topicIds = idSets.get(subscribed)
    if (topicIds === undefined) {
      for (const { topicId, partitionCount } of subscribed) partitionCounts.set(topicId, partitionCount)
      topicIds = new Set(subscribed.map(({ topicId }) => topicId))
      idSets.set(subscribed, topicIds)
    }
    const awaited = active.size === 0 ? [] : subscribed.filter((topic) => mustWait(member, topic, active))
    if (awaited.length > 0) topicIds = topicIds.difference(new Set(awaited.map(({ topicId }) => topicId)))
    return { memberId: member.memberId, name: nameOf(member), topicIds, target: member.target }
  })
  const assignment = assign(groupAssignor(draft.members.values()), subscribers, partitionCounts)
  for (const member of draft.members.values()) {
    const target = assignment.get(member.memberId) ?? new Set()
    if (!isSame(target, member.target)) draft.set({ ...member, target })
  }
}

export function groupAssignor(members: Iterable<Member>): Member['assignor'] {
  return mostRequested([...members].map(({ assignor }) => assignor))
}

/** Revokes partitions outside their owner's target, and assigns unowned partitions to their target members. */
export function reconcile(draft: MembersDraft): void {
  for (const member of draft.members.values()) revokeSurplus(draft, member)
  const owners = ownersOf(draft.members.values())
  for (const member of draft.members.values()) assignAvailable(draft, member, owners)
}

/** Assigns partitions that `releaser` no longer holds to their target members. Unlike `reconcile`, it does not copy the whole group. */
export function handOver(draft: MembersDraft, members: Iterable<Member>, releaser: string, released: readonly PartitionKey[]): void {
  if (released.length === 0) return
  for (const member of members) {
    const keys = member.memberId === releaser ? [] : released.filter((key) => member.target.has(key))
    if (keys.length > 0) assignPartitions(draft, member, keys)
  }
}

function revokeSurplus(draft: MembersDraft, member: Member): void {
  const surplus = [...member.held].filter(([key, { revoked }]) => !member.target.has(key) && (member.away || revoked === 0))
  if (surplus.length === 0) return
  const held = new Map(member.held)
  for (const [key, { assigned }] of surplus) {
    // A static member that has left temporarily has no running process, so the partition is released immediately.
    if (member.away) held.delete(key)
    else held.set(key, { assigned, revoked: draft.epoch })
  }
  draft.set({ ...member, held, epoch: draft.epoch })
}

function assignAvailable(draft: MembersDraft, member: Member, owners: Map<PartitionKey, string>): void {
  const available = [...member.target].filter((key) => {
    const present = member.held.get(key)
    // A revoked partition that is back in the member's target is assigned again with a new epoch, because the member may already have
    // stopped consuming it.
    return present === undefined ? !owners.has(key) : present.revoked !== 0
  })
  for (const key of available) owners.set(key, member.memberId)
  if (available.length > 0) assignPartitions(draft, member, available)
}

function assignPartitions(draft: MembersDraft, member: Member, keys: readonly PartitionKey[]): void {
  const held = new Map<PartitionKey, Held>(member.held)
  for (const key of keys) held.set(key, { assigned: draft.epoch, revoked: 0 })
  draft.set({ ...member, held, epoch: draft.epoch })
}

function isSame<T>(a: ReadonlySet<T>, b: ReadonlySet<T>): boolean {
  return a.size === b.size && [...a].every((value) => b.has(value))
}
