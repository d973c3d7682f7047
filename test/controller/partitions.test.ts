/**
 * ISR and leader changes when nodes are fenced, shut down or restart.
 */
import { describe, expect, it } from 'vitest'
import { alterPartitions } from '../../controller/metadata/alter-partitions.ts'
import type { MetadataImage, NodeMetadata, PartitionMetadata, TopicMetadata } from '../../controller/metadata/image.ts'
import { fenceNodes, startControlledShutdown, unfenceNode } from '../../controller/metadata/node-states.ts'
import { registerNode } from '../../controller/metadata/nodes.ts'
import { changePartition, nodeStates } from '../../controller/metadata/partition-change.ts'
import { distrustReplicas } from '../../controller/metadata/distrust-replicas.ts'
import { createTopics } from '../../controller/metadata/topics.ts'
import type { AlterPartitionResult } from '../../controller/requests/requests.ts'
import { clusterOf, commit, createContext, createRequest, idOf, requestOf, withElections } from './fixtures.ts'

/** Three nodes and topic `orders`, one partition on all of them. */
function threeReplicas(configs: Record<string, string> = {}): MetadataImage {
  const image = clusterOf(3)
  const [topic] = createRequest('orders').topics
  return commit(
    image,
    createTopics(
      image,
      { topics: [{ ...topic, name: 'orders', partitions: 1, replicas: 3, configs }], validateOnly: false },
      createContext(),
    ),
  )
}

function ordersOf(image: MetadataImage): TopicMetadata {
  return image.topics.get('orders') as TopicMetadata
}

function partitionOf(image: MetadataImage): PartitionMetadata {
  return ordersOf(image).partitions[0] as PartitionMetadata
}

function nodeOf(image: MetadataImage, nodeId: number): NodeMetadata {
  return image.nodes.get(nodeId) as NodeMetadata
}

function fence(image: MetadataImage, ...nodeIds: number[]): MetadataImage {
  return commit(image, { records: fenceNodes(image, nodeIds) })
}

function unfence(image: MetadataImage, nodeId: number): MetadataImage {
  return commit(image, { records: withElections(image, unfenceNode(image, nodeOf(image, nodeId))) })
}

function restart(image: MetadataImage, nodeId: number, changes: Parameters<typeof requestOf>[1] = {}): MetadataImage {
  return commit(
    image,
    registerNode(image, requestOf(nodeId, changes), () => false),
  )
}

/** Sends the leader's request to change the ISR to `isr`. All epochs are current, unless `changes` overrides them. */
function alter(
  image: MetadataImage,
  isr: readonly number[],
  changes: { leaderEpoch?: number; partitionEpoch?: number; nodeEpochs?: Record<number, number>; nodeId?: number } = {},
) {
  const { leader, leaderEpoch, partitionEpoch } = partitionOf(image)
  const nodeId = changes.nodeId ?? leader
  const decision = alterPartitions(image, {
    clusterId: '',
    nodeId,
    nodeEpoch: nodeOf(image, nodeId).nodeEpoch,
    partitions: [
      {
        topicId: ordersOf(image).topicId,
        partition: 0,
        leaderEpoch: changes.leaderEpoch ?? leaderEpoch,
        partitionEpoch: changes.partitionEpoch ?? partitionEpoch,
        isr: isr.map((id) => ({ nodeId: id, nodeEpoch: changes.nodeEpochs?.[id] ?? nodeOf(image, id).nodeEpoch })),
      },
    ],
  })
  return { image: commit(image, decision), result: decision.response.partitions[0] as AlterPartitionResult }
}

describe('a topic of three replicas', () => {
  it('requires two in-sync replicas by default', () => {
    expect(ordersOf(threeReplicas()).config.minInsyncReplicas).toBe(2)
    expect(ordersOf(threeReplicas({ 'min.insync.replicas': '1' })).config.minInsyncReplicas).toBe(1)
  })

  it('fails over to the next in-sync replica, in replica order, when its leader is fenced', () => {
    const image = threeReplicas()
    const { leader, replicas, leaderEpoch } = partitionOf(image)
    const after = partitionOf(fence(image, leader))
    expect(after).toMatchObject({ leader: replicas[1], leaderEpoch: leaderEpoch + 1, isr: replicas.slice(1), elr: [] })
  })

  it('keeps a replica eligible if it leaves an ISR below the minimum, and lets it lead alone', () => {
    const image = threeReplicas()
    const [first, second, third] = partitionOf(image).replicas as [number, number, number]
    const one = fence(image, first, second)
    expect(partitionOf(one)).toMatchObject({ leader: third, isr: [third], elr: [first, second] })
    const none = fence(one, third)
    expect(partitionOf(none)).toMatchObject({ leader: -1, isr: [], elr: [first, second, third], lastKnownLeader: third })
    const back = unfence(none, second)
    expect(partitionOf(back)).toMatchObject({ leader: second, isr: [second], elr: [first, third], lastKnownLeader: -1 })
  })

  it('stays leaderless while no complete replica is alive', () => {
    const image = threeReplicas()
    const [first, second, third] = partitionOf(image).replicas as [number, number, number]
    const shrunk = alter(alter(image, [first, second]).image, [first, second])
    expect(shrunk.result.error).toBeUndefined()
    // The third replica left the ISR while two others were in sync, so it may lack records that were committed since.
    const offline = fence(shrunk.image, first, second)
    expect(partitionOf(offline)).toMatchObject({ leader: -1, isr: [], elr: [first, second] })
    expect(partitionOf(unfence(fence(offline, third), third)).leader).toBe(-1)
    expect(partitionOf(unfence(offline, first)).leader).toBe(first)
  })

  it('has an unclean election only on request, which elects the last leader', () => {
    const image = threeReplicas({ 'min.insync.replicas': '1' })
    const [first, second, third] = partitionOf(image).replicas as [number, number, number]
    const offline = fence(alter(fence(image, second, third), [first]).image, first)
    const back = unfence(offline, third)
    expect(partitionOf(back)).toMatchObject({ leader: -1, lastKnownLeader: first })
    const record = changePartition(ordersOf(back), 0, { election: 'unclean' }, nodeStates(back))
    expect(record?.record?.value).toMatchObject({ leader: third, isr: [third], elr: [] })
  })

  it('clears the ELR when the ISR meets the minimum again', () => {
    const image = threeReplicas()
    const [first, second, third] = partitionOf(image).replicas as [number, number, number]
    const one = fence(image, second, third)
    const grown = alter(unfence(one, second), [first, second])
    expect(partitionOf(grown.image)).toMatchObject({ isr: [first, second], elr: [] })
  })

  it('moves leadership off a node that shuts down, unless no other replica can take over', () => {
    const image = threeReplicas()
    const [first, second] = partitionOf(image).replicas as [number, number]
    const retired = commit(image, { records: startControlledShutdown(image, nodeOf(image, first)) })
    expect(partitionOf(retired)).toMatchObject({ leader: second, isr: expect.not.arrayContaining([first]) })
    const alone = fence(image, ...partitionOf(image).replicas.slice(1))
    expect(partitionOf(commit(alone, { records: startControlledShutdown(alone, nodeOf(alone, first)) }))).toMatchObject({
      leader: first,
      isr: [first],
    })
  })
})

describe('ISR changes', () => {
  const image = threeReplicas()
  const [first, second, third] = partitionOf(image).replicas as [number, number, number]

  it('are rejected for a stale leader epoch, a stale partition epoch or a non-leader', () => {
    const shrunk = alter(image, [first, second]).image
    expect(alter(shrunk, [first], { partitionEpoch: 0 }).result.error?.code).toBe('INVALID_UPDATE_VERSION')
    const moved = fence(shrunk, first)
    expect(alter(unfence(moved, first), [second], { nodeId: first, leaderEpoch: 0 }).result.error?.code).toBe('FENCED_LEADER_EPOCH')
    expect(alter(shrunk, [second, first], { nodeId: second }).result.error?.code).toBe('FENCED_LEADER_EPOCH')
  })

  it('with an epoch newer than this controller has must go to another controller', () => {
    expect(alter(image, [first], { leaderEpoch: 9 }).result.error?.code).toBe('NOT_CONTROLLER')
  })

  it('do not add a replica that is fenced, is shutting down or has restarted since', () => {
    const shrunk = alter(image, [first, second]).image
    expect(alter(fence(shrunk, third), [first, second, third]).result.error?.code).toBe('INELIGIBLE_REPLICA')
    const retired = commit(shrunk, { records: startControlledShutdown(shrunk, nodeOf(shrunk, third)) })
    expect(alter(retired, [first, second, third]).result.error?.code).toBe('INELIGIBLE_REPLICA')
    const old = nodeOf(shrunk, third).nodeEpoch
    const again = unfence(restart(shrunk, third), third)
    expect(alter(again, [first, second, third], { nodeEpochs: { [third]: old } }).result.error?.code).toBe('INELIGIBLE_REPLICA')
    expect(alter(again, [first, second, third]).result.error).toBeUndefined()
  })

  it('must list only replicas of the partition, each once, including the leader', () => {
    for (const isr of [[second], [first, first], [first, 1234], []]) {
      const wanted = isr.map((nodeId) => ({ nodeId, nodeEpoch: 0 }))
      const { leaderEpoch, partitionEpoch } = partitionOf(image)
      const partitions = [{ topicId: ordersOf(image).topicId, partition: 0, leaderEpoch, partitionEpoch, isr: wanted }]
      const request = { clusterId: '', nodeId: first, nodeEpoch: nodeOf(image, first).nodeEpoch, partitions }
      expect(alterPartitions(image, request).response.partitions[0]?.error?.code).toBe('INVALID_REQUEST')
    }
  })
})

describe('a corrupt or incomplete replica', () => {
  const image = threeReplicas()
  const [first, second, third] = partitionOf(image).replicas as [number, number, number]

  function distrust(before: MetadataImage, replicaId: number, from: { nodeId?: number; leaderEpoch?: number } = {}) {
    const { leaderEpoch } = partitionOf(before)
    const nodeId = from.nodeId ?? replicaId
    const { nodeEpoch } = nodeOf(before, nodeId)
    const replica = { topicId: ordersOf(before).topicId, partition: 0, replicaId, leaderEpoch: from.leaderEpoch ?? leaderEpoch }
    const decision = distrustReplicas(before, { clusterId: '', nodeId, nodeEpoch, replicas: [replica] })
    return { image: commit(before, decision), code: decision.response.replicas[0]?.error?.code }
  }

  it('is no longer trusted, and another replica leads', () => {
    const leaders = partitionOf(distrust(image, first).image)
    expect(leaders).toMatchObject({ leader: second, isr: [second, third], elr: [] })
    const eligible = fence(image, second, third)
    expect(partitionOf(eligible)).toMatchObject({ leader: first, isr: [first], elr: [second, third] })
    expect(partitionOf(distrust(eligible, second).image)).toMatchObject({ leader: first, isr: [first], elr: [third] })
  })

  it('restarts in a new leader epoch, which invalidates its earlier reports', () => {
    const { leaderEpoch } = partitionOf(image)
    expect(partitionOf(distrust(image, third).image)).toMatchObject({ leader: first, isr: [first, second], leaderEpoch: leaderEpoch + 1 })
  })

  it('is kept if no other complete replica is alive', () => {
    const alone = fence(image, second, third)
    const { code, image: after } = distrust(alone, first)
    expect(code).toBe('ELIGIBLE_LEADERS_NOT_AVAILABLE')
    expect(after).toBe(alone)
    expect(distrust(unfence(alone, third), first)).toMatchObject({ code: undefined })
  })

  it('can be reported by its own node, or by the leader of the current epoch', () => {
    const eligible = fence(image, second, third)
    expect(distrust(eligible, second, { nodeId: first }).code).toBeUndefined()
    expect(distrust(eligible, second, { nodeId: third }).code).toBe('FENCED_LEADER_EPOCH')
    expect(distrust(eligible, second, { nodeId: first, leaderEpoch: 7 }).code).toBe('FENCED_LEADER_EPOCH')
    expect(() => distrustReplicas(image, { clusterId: '', nodeId: first, nodeEpoch: 999, replicas: [] })).toThrow(
      expect.objectContaining({ code: 'FENCED_NODE_EPOCH' }),
    )
  })

  it('that is already untrusted starts a new epoch once, so that its earlier reports cannot add it to the ISR', () => {
    const shrunk = alter(image, [first, second]).image
    const { leaderEpoch } = partitionOf(shrunk)
    const { code, image: after } = distrust(shrunk, third)
    expect(code).toBeUndefined()
    expect(partitionOf(after)).toMatchObject({ leader: first, isr: [first, second], leaderEpoch: leaderEpoch + 1 })
    expect(distrust(after, third, { leaderEpoch })).toMatchObject({ code: undefined, image: after })
    expect(distrust(after, third, { nodeId: first })).toMatchObject({ code: undefined, image: after })
  })
})

describe('a restarted node', () => {
  it('with a different disk is not trusted as before, and no records on other replicas are lost', () => {
    const image = threeReplicas()
    const [first, second, third] = partitionOf(image).replicas as [number, number, number]
    const after = partitionOf(restart(fence(image, second, third), third, { directoryId: idOf(5) }))
    expect(after).toMatchObject({ leader: first, isr: [first], elr: [second] })
    const last = fence(image, second, third)
    const wiped = restart(last, second, { directoryId: idOf(6) })
    expect(() => restart(fence(restart(wiped, third, { directoryId: idOf(7) }), first), first, { directoryId: idOf(8) })).toThrow(
      expect.objectContaining({ code: 'DATA_DIR_INVALID' }),
    )
  })

  it('with an older disk image is not trusted as before, and no records are lost', () => {
    const counted = (image: MetadataImage, nodeId: number, starts: number, run: number, changes: object = {}): MetadataImage =>
      restart(image, nodeId, { starts, incarnationId: idOf(100 * nodeId + run), ...changes })
    const made = threeReplicas()
    const [first, second, third] = partitionOf(made).replicas as [number, number, number]
    // The node starts for the third time, and again after a crash during that start.
    let image = counted(fence(made, second, third), second, 3, 3)
    expect(nodeOf(image, second).starts).toBe(3)
    expect(() => counted(image, second, 3, 3), 'its answer was lost, it asks again').not.toThrow()
    image = counted(image, second, 4, 4)
    expect(partitionOf(image).elr).toContain(second)
    for (const starts of [1, 3, 4])
      expect(() => counted(image, second, starts, 9)).toThrow(expect.objectContaining({ code: 'DATA_DIR_OUTDATED', retriable: false }))
    expect(() => counted(image, second, 0, 9), 'one that does not count').not.toThrow()
    // The node returns with a new directory id, so it is removed from the ISR and the ELR. Its previous directory id is no longer trusted
    // either.
    const renewed = counted(image, second, 5, 9, { directoryId: idOf(77), imageOf: nodeOf(image, second).directoryId })
    expect(partitionOf(renewed)).toMatchObject({ leader: first, isr: [first], elr: [third] })
    const former = counted(renewed, second, 5, 10, { directoryId: nodeOf(image, second).directoryId })
    expect(partitionOf(former).elr).toEqual([third])
  })

  it('with an older image of the only replica leaves the partition leaderless until an operator intervenes', () => {
    const image = unfence(restart(clusterOf(1), 1, { starts: 4, incarnationId: idOf(4) }), 1)
    const created = commit(image, createTopics(image, createRequest('orders'), createContext()))
    expect(partitionOf(created).leader).toBe(1)
    const { directoryId } = nodeOf(created, 1)
    const renewed = unfence(restart(fence(created, 1), 1, { directoryId: idOf(77), imageOf: directoryId, starts: 3 }), 1)
    expect(partitionOf(renewed)).toMatchObject({ leader: -1, isr: [], elr: [], lastKnownLeader: 1 })
    const record = changePartition(ordersOf(renewed), 0, { election: 'unclean' }, nodeStates(renewed))
    expect(record?.record?.value).toMatchObject({ leader: 1, isr: [1] })
    expect(() => restart(fence(created, 1), 1, { directoryId: idOf(78) })).toThrow(expect.objectContaining({ code: 'DATA_DIR_INVALID' }))
  })

  it('after an unclean shutdown stays eligible only where no data depended on the page cache', () => {
    for (const [durability, elr] of [
      ['fsync', 2],
      ['replicated', 1],
    ] as const) {
      const image = threeReplicas({ durability })
      const [, second, third] = partitionOf(image).replicas as [number, number, number]
      expect(partitionOf(restart(fence(image, second, third), second)).elr).toHaveLength(elr)
      const { nodeEpoch } = nodeOf(image, second)
      expect(partitionOf(restart(fence(image, second, third), second, { cleanShutdownEpoch: nodeEpoch })).elr).toHaveLength(2)
    }
  })

  it('with a different disk waits while the previous incarnation may be alive', () => {
    const image = clusterOf(1)
    expect(() => registerNode(image, requestOf(1, { directoryId: idOf(5) }), () => true)).toThrow(
      expect.objectContaining({ code: 'DUPLICATE_NODE', retriable: true }),
    )
    expect(() => registerNode(image, requestOf(1), () => true)).not.toThrow()
  })

  it('with the only replica leads again once it is unfenced', () => {
    const image = clusterOf(1)
    const created = commit(image, createTopics(image, createRequest('orders'), createContext()))
    const registered = restart(created, 1)
    expect(partitionOf(registered)).toMatchObject({ leader: -1, isr: [], elr: [1] })
    const { leader, isr, leaderEpoch } = partitionOf(unfence(registered, 1))
    expect({ leader, isr, leaderEpoch }).toEqual({ leader: 1, isr: [1], leaderEpoch: 2 })
  })
})
