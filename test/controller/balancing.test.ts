/** Background tasks of the active controller: restoring preferred leaders, draining nodes and reassigning partitions to new nodes. */
import { describe, expect, it } from 'vitest'
import { alterNodes } from '../../controller/metadata/alter-nodes.ts'
import { alterPartitions } from '../../controller/metadata/alter-partitions.ts'
import { drainReplicas, ELECTIONS_MAX, fillNodes, preferLeaders } from '../../controller/metadata/balancing.ts'
import type { MetadataImage, NodeMetadata, TopicMetadata } from '../../controller/metadata/image.ts'
import { REASSIGNMENTS_MAX } from '../../controller/metadata/move-slots.ts'
import { fenceNodes, unfenceNode } from '../../controller/metadata/node-states.ts'
import { heartbeat } from '../../controller/metadata/nodes.ts'
import { raiseInternal } from '../../controller/metadata/raise-internal.ts'
import { listReassignments } from '../../controller/metadata/reassign.ts'
import { createTopics } from '../../controller/metadata/topics.ts'
import type { AlterNode } from '../../controller/requests/requests.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { CONSUMER_OFFSETS_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { clusterOf, commit, createContext, enter } from './fixtures.ts'

function withTopic(image: MetadataImage, partitions: number, replicas: number, name = 'orders'): MetadataImage {
  const topics = [{ name, partitions, replicas, configs: {} }]
  return commit(
    image,
    createTopics(image, { topics, validateOnly: false }, createContext({ partitions: 1, replicas: 1 }, image.version * 10_000)),
  )
}

function record(image: MetadataImage, records: MetadataRecord[]): MetadataImage {
  return commit(image, { records })
}

function fence(image: MetadataImage, ...nodeIds: number[]): MetadataImage {
  return record(image, fenceNodes(image, nodeIds))
}

function unfence(image: MetadataImage, nodeId: number): MetadataImage {
  return record(image, unfenceNode(image, image.nodes.get(nodeId) as NodeMetadata))
}

/** Adds every replica on a live node to the ISR, on behalf of the partition leaders. */
function catchUp(image: MetadataImage): MetadataImage {
  let after = image
  for (const topic of image.topics.values()) {
    for (const [partition, { leader, leaderEpoch, partitionEpoch, replicas, isr }] of topic.partitions.entries()) {
      const alive = replicas.filter((id) => image.nodes.get(id)?.fenced === false)
      if (leader < 0 || alive.every((id) => isr.includes(id))) continue
      const states = alive.map((nodeId) => ({ nodeId, nodeEpoch: image.nodes.get(nodeId)?.nodeEpoch ?? 0 }))
      const wanted = { topicId: topic.topicId, partition, leaderEpoch, partitionEpoch, isr: states }
      const nodeEpoch = image.nodes.get(leader)?.nodeEpoch ?? 0
      const decision = alterPartitions(after, { clusterId: '', nodeId: leader, nodeEpoch, partitions: [wanted] })
      expect(decision.response.partitions[0]?.error).toBeUndefined()
      after = commit(after, decision)
    }
  }
  return after
}

function act(image: MetadataImage, nodeId: number, action: AlterNode['action']): MetadataImage {
  const decision = alterNodes(image, { nodes: [{ nodeId, action }] })
  expect(decision.response.nodes[0]?.error).toBeUndefined()
  return commit(image, decision)
}

function counts(image: MetadataImage, pick: 'replicas' | 'leads'): Record<number, number> {
  const ids = [...image.topics.values()].flatMap(({ partitions }) =>
    partitions.flatMap(({ replicas, leader }) => (pick === 'replicas' ? replicas : [leader])),
  )
  return Object.fromEntries([...image.nodes.keys()].map((nodeId) => [nodeId, ids.filter((id) => id === nodeId).length]))
}

/** Runs rounds of all the controller's background tasks until nothing changes. Replicas catch up between rounds. */
function settle(start: MetadataImage, filling: number[] = []): { image: MetadataImage; rounds: number } {
  let image = start
  const toFill = new Set(filling)
  for (let rounds = 0; ; rounds++) {
    expect(rounds, 'the duties come to an end').toBeLessThan(200)
    const { version } = image
    image = record(image, preferLeaders(image))
    image = record(image, drainReplicas(image))
    const raised = toFill.size > 0 ? raiseInternal(image) : []
    image = record(image, raised)
    if (raised.length === 0) {
      const { records, filled } = fillNodes(image, toFill)
      image = record(image, records)
      for (const nodeId of filled) toFill.delete(nodeId)
    }
    expect(listReassignments(image).partitions.length).toBeLessThanOrEqual(REASSIGNMENTS_MAX)
    image = catchUp(image)
    if (image.version === version && toFill.size === 0) return { image, rounds }
  }
}

describe('preferLeaders', () => {
  it('returns leadership to a restarted node once it is in sync, a limited number of partitions at a time', () => {
    const image = withTopic(clusterOf(3), 3 * ELECTIONS_MAX + 30, 3)
    const { 1: led } = counts(image, 'leads')
    const back = unfence(fence(image, 1), 1)
    expect(preferLeaders(back)).toEqual([])
    const caughtUp = catchUp(back)
    const first = preferLeaders(caughtUp)
    expect(first).toHaveLength(ELECTIONS_MAX)
    const after = record(record(caughtUp, first), preferLeaders(record(caughtUp, first)))
    expect(counts(after, 'leads')[1]).toBe(led)
    expect(preferLeaders(after)).toEqual([])
  })
})

describe('drainReplicas', () => {
  it('reassigns the replicas of a node to the least loaded nodes, a few partitions at a time', () => {
    const image = withTopic(clusterOf(4), 40, 3)
    const draining = act(image, 2, 'drain')
    expect(drainReplicas(draining)).toHaveLength(REASSIGNMENTS_MAX)
    const { image: after } = settle(draining)
    expect(counts(after, 'replicas')).toEqual({ 1: 40, 2: 0, 3: 40, 4: 40 })
    const leads = counts(after, 'leads')
    expect(leads[2]).toBe(0)
    expect(Math.max(...[1, 3, 4].map((id) => leads[id] as number))).toBeLessThanOrEqual(16)
    expect(act(fence(after, 2), 2, 'remove').nodes.has(2)).toBe(false)
  })

  it('picks another target without waiting when the chosen node is gone', () => {
    const draining = act(withTopic(clusterOf(4), 2, 1), 1, 'drain')
    const begun = record(draining, drainReplicas(draining))
    const [move] = listReassignments(begun).partitions
    const place = move?.adding[0] as number
    const lost = fence(begun, place)
    const again = listReassignments(record(lost, drainReplicas(lost))).partitions.find(({ partition }) => partition === move?.partition)
    expect(again?.adding).toHaveLength(1)
    expect(again?.adding).not.toContain(place)
  })

  it('reassigns the replicas of a dead node', () => {
    const image = act(fence(withTopic(clusterOf(4), 8, 3), 4), 4, 'drain')
    const { image: after } = settle(image)
    expect(counts(after, 'replicas')[4]).toBe(0)
    expect([...(after.topics.get('orders')?.partitions ?? [])].every(({ isr }) => isr.length === 3)).toBe(true)
  })

  it('skips replicas that have no possible target, and continues with the rest', () => {
    const three = act(withTopic(withTopic(clusterOf(4), 4, 3, 'wide'), 4, 1, 'narrow'), 1, 'drain')
    const { image } = settle(fence(three, 2))
    const held = [...image.topics.values()].filter(({ partitions }) => partitions.some(({ replicas }) => replicas.includes(1)))
    expect(held.map(({ name }) => name)).toEqual(['wide'])
    expect(counts(settle(unfence(image, 2)).image, 'replicas')[1]).toBe(0)
  })
})

describe('fillNodes', () => {
  it.each([
    [3, 12, 3],
    [3, 100, 2],
    [2, 60, 1],
    [1, 9, 1],
  ])(
    'gives a node that joins %i others its share of %i partitions with %i replicas, and of their leaders',
    (nodes, partitions, replicas) => {
      const joined = enter(withTopic(clusterOf(nodes), partitions, replicas), nodes + 1)
      const { image } = settle(joined, [nodes + 1])
      for (const pick of ['replicas', 'leads'] as const) {
        const numbers = Object.values(counts(image, pick))
        expect(Math.max(...numbers) - Math.min(...numbers), `${pick}: ${numbers.join(', ')}`).toBeLessThanOrEqual(2)
      }
      expect(listReassignments(image).partitions).toEqual([])
    },
  )

  it('fills two nodes that join together, and a node whose drain was cancelled', () => {
    const joined = enter(enter(withTopic(clusterOf(3), 30, 3), 4), 5)
    const { image } = settle(joined, [4, 5])
    expect(Object.values(counts(image, 'replicas')).filter((count) => Math.abs(count - 18) > 1)).toEqual([])
    const emptied = settle(act(image, 1, 'drain')).image
    expect(counts(emptied, 'replicas')[1]).toBe(0)
    expect(counts(settle(act(emptied, 1, 'undrain'), [1]).image, 'replicas')[1]).toBeGreaterThanOrEqual(17)
  })

  it('does not put replicas from two racks on the same rack', () => {
    const racks = ['a', 'b', 'c']
    let image = clusterOf(0)
    for (const [index, rack] of racks.entries()) image = enter(image, index + 1, { rack })
    image = enter(withTopic(image, 12, 3), 4, { rack: 'a' })
    const after = settle(image, [4]).image
    for (const { replicas } of after.topics.get('orders')?.partitions ?? []) {
      expect(new Set(replicas.map((id) => after.nodes.get(id)?.rack)).size).toBe(3)
    }
    expect(counts(after, 'replicas')[4]).toBeGreaterThan(0)
  })

  it('changes nothing if the nodes are balanced', () => {
    const image = withTopic(clusterOf(3), 7, 2)
    expect(fillNodes(image, [1, 2, 3])).toEqual({ records: [], filled: [1, 2, 3] })
  })
})

describe('a node whose disk is full', () => {
  /** Reports the missing disk space in a heartbeat of the node. */
  function lacking(image: MetadataImage, nodeId: number, diskMissingBytes: number | undefined): MetadataImage {
    const nodeEpoch = image.nodes.get(nodeId)?.nodeEpoch ?? 0
    const beat = {
      clusterId: '',
      nodeId,
      nodeEpoch,
      metadataVersion: image.version,
      wantFence: false,
      wantShutdown: false,
      diskMissingBytes,
    }
    return commit(image, heartbeat(image, beat))
  }

  it('gives up leadership, and regains it when space is available', () => {
    const before = withTopic(clusterOf(3), 6, 3)
    expect(counts(before, 'leads')).toEqual({ 1: 2, 2: 2, 3: 2 })
    const full = lacking(before, 3, 5_000_000)
    expect(counts(full, 'leads')[3] ?? 0).toBe(0)
    expect(preferLeaders(full)).toEqual([])
    const roomy = lacking(full, 3, undefined)
    expect(counts(record(roomy, preferLeaders(roomy)), 'leads')).toEqual({ 1: 2, 2: 2, 3: 2 })
  })

  it('is recorded again only when the missing space changes substantially', () => {
    const full = lacking(clusterOf(3), 3, 5_000_000)
    expect(full.nodes.get(3)?.diskMissingBytes).toBe(2 ** 23)
    for (const missing of [2 ** 23, 2 ** 21 + 1]) expect(lacking(full, 3, missing)).toBe(full)
    expect(lacking(full, 3, 2 ** 23 + 1).nodes.get(3)?.diskMissingBytes).toBe(2 ** 24)
    expect(lacking(full, 3, 1).nodes.get(3)?.diskMissingBytes).toBe(2 ** 20)
  })

  it('gets replicas only if there are too few other nodes, and then starts outside the ISR', () => {
    const full = lacking(clusterOf(3), 3, 1)
    const topicOf = (image: MetadataImage) => image.topics.get('orders') as TopicMetadata
    for (const { replicas } of topicOf(withTopic(full, 6, 2)).partitions) expect(new Set(replicas)).toEqual(new Set([1, 2]))
    for (const { isr } of topicOf(withTopic(full, 6, 3)).partitions) expect(new Set(isr)).toEqual(new Set([1, 2]))
    const allFull = lacking(lacking(full, 1, 1), 2, 1)
    for (const { isr } of topicOf(withTopic(allFull, 6, 3)).partitions) expect(isr).toHaveLength(3)
    expect(fillNodes(withTopic(full, 6, 2), [3])).toEqual({ records: [], filled: [] })
  })
})

describe('raiseInternal', () => {
  const made = (partitions: number): MetadataImage => withTopic(withTopic(clusterOf(1), partitions, 1, CONSUMER_OFFSETS_TOPIC), 3, 1)
  const topicOf = (image: MetadataImage, name: string) => image.topics.get(name) as TopicMetadata

  it('raises only internal topics from one replica to three when two nodes join, a limited number of partitions at a time', () => {
    const grown = enter(enter(made(REASSIGNMENTS_MAX + 4), 2), 3)
    expect(raiseInternal(grown)).toHaveLength(REASSIGNMENTS_MAX)
    const { image } = settle(grown, [2, 3])
    const { partitions, configs } = topicOf(image, CONSUMER_OFFSETS_TOPIC)
    expect(new Set(partitions.map(({ replicas }) => replicas.toSorted((a, b) => a - b).join()))).toEqual(new Set(['1,2,3']))
    expect(partitions.every(({ isr }) => isr.length === 3)).toBe(true)
    expect(configs['min.insync.replicas']).toBe('2')
    expect(topicOf(image, 'orders').partitions.map(({ replicas }) => replicas.length)).toEqual([1, 1, 1])
    expect(topicOf(image, 'orders').configs).toEqual({ partitioner: 'murmur2' })
    expect(Object.values(counts(image, 'leads')).every((leads) => leads >= Math.floor((REASSIGNMENTS_MAX + 7) / 3))).toBe(true)
    expect(raiseInternal(image)).toEqual([])
  })

  it('requires two in-sync replicas only once every partition has three replicas', () => {
    const grown = enter(enter(made(2), 2), 3)
    const moving = record(grown, raiseInternal(grown))
    expect(raiseInternal(moving)).toEqual([])
    expect(topicOf(moving, CONSUMER_OFFSETS_TOPIC).configs['min.insync.replicas']).toBeUndefined()
    const whole = catchUp(moving)
    expect(topicOf(record(whole, raiseInternal(whole)), CONSUMER_OFFSETS_TOPIC).configs['min.insync.replicas']).toBe('2')
  })

  it('does nothing with two nodes, and does not count a drained node', () => {
    const two = enter(made(2), 2)
    expect(raiseInternal(two)).toEqual([])
    expect(raiseInternal(act(enter(two, 3), 3, 'drain'))).toEqual([])
  })
})
