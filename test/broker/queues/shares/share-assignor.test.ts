import { describe, expect, it } from 'vitest'
import { partitionKey } from '../../../../broker/groups/partition-keys.ts'
import type { KnownTopic } from '../../../../broker/groups/topic-view.ts'
import { assignShares, type Subscriber } from '../../../../broker/queues/shares/share-assignor.ts'

function topic(name: string, partitionCount: number): KnownTopic {
  return { name, topicId: name.padEnd(22, '_'), partitionCount }
}

function member(memberId: string, topics: readonly KnownTopic[], assigned: ReadonlySet<string> = new Set()): Subscriber {
  return { memberId, topics, assigned }
}

/** Counts the partitions of each member, and the members of each partition. */
function countsOf(assignment: ReadonlyMap<string, ReadonlySet<string>>): { members: number[]; partitions: number[] } {
  const takers = new Map<string, number>()
  for (const keys of assignment.values()) for (const key of keys) takers.set(key, (takers.get(key) ?? 0) + 1)
  return { members: [...assignment.values()].map(({ size }) => size), partitions: [...takers.values()] }
}

describe('assignShares', () => {
  it.each([
    [1, 3, [3], [1, 1, 1]],
    [2, 3, [2, 1], [1, 1, 1]],
    [3, 3, [1, 1, 1], [1, 1, 1]],
    [5, 2, [1, 1, 1, 1, 1], [3, 2]],
  ])('gives %i members of %i partitions %j, so that partitions have %j', (members, partitions, each, takers) => {
    const topics = [topic('a', partitions)]
    const counts = countsOf(assignShares(Array.from({ length: members }, (_, at) => member(`m${at}`, topics))))
    expect(counts.members.toSorted((a, b) => b - a)).toEqual(each)
    expect(counts.partitions.toSorted((a, b) => b - a)).toEqual(takers)
  })

  it('divides many small topics as evenly as a large one', () => {
    const topics = Array.from({ length: 9 }, (_, at) => topic(`t${at}`, 1))
    expect(countsOf(assignShares(['a', 'b', 'c'].map((id) => member(id, topics)))).members).toEqual([3, 3, 3])
  })

  it('keeps existing assignments as far as balance allows', () => {
    const topics = [topic('a', 4)]
    const alone = assignShares([member('a', topics)]).get('a') ?? new Set()
    const both = assignShares([member('a', topics, alone), member('b', topics)])
    expect(both.get('a')?.isSubsetOf(alone)).toBe(true)
    expect([...both.values()].map(({ size }) => size)).toEqual([2, 2])
    expect(assignShares([member('a', topics, both.get('a')), member('b', topics, both.get('b'))])).toEqual(both)
  })

  it('assigns a partition only to subscribers of its topic, and covers every topic', () => {
    const [a, b] = [topic('a', 2), topic('b', 3)]
    const assignment = assignShares([member('both', [a, b]), member('only-b', [b]), member('none', [])])
    expect(assignment.get('both')?.isSupersetOf(new Set([partitionKey(a.topicId, 0), partitionKey(a.topicId, 1)]))).toBe(true)
    expect([...(assignment.get('only-b') ?? [])].every((key) => key.startsWith('b'))).toBe(true)
    expect(assignment.get('none')?.size).toBe(0)
    expect(countsOf(assignment).partitions).toEqual([1, 1, 1, 1, 1])
  })
})
