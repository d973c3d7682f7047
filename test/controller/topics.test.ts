import { describe, expect, it } from 'vitest'
import { alterConfigs } from '../../controller/metadata/configs.ts'
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { fenceNodes } from '../../controller/metadata/node-states.ts'
import { REMOVED_MAX } from '../../controller/metadata/removed-topics.ts'
import { imageFromSnapshot, imageToSnapshot } from '../../controller/metadata/snapshot.ts'
import { CLUSTER_PARTITIONS_MAX, createTopics, deleteTopics, growTopics, PARTITIONS_MAX } from '../../controller/metadata/topics.ts'
import type { CreateTopic } from '../../controller/requests/requests.ts'
import { applyRecords, clusterOf, commit, createContext, createRequest, idOf, nodeOf } from './fixtures.ts'

function create(
  image: MetadataImage,
  topics: readonly Partial<CreateTopic>[],
  validateOnly = false,
  defaults = { partitions: 1, replicas: 1 },
) {
  const whole = topics.map((topic) => ({ name: 'orders', configs: {}, ...topic }))
  const decision = createTopics(image, { topics: whole, validateOnly }, createContext(defaults, 10_000 * (image.version + 1)))
  return { image: commit(image, decision), records: decision.records, results: decision.response.topics }
}

function codes(results: readonly { readonly error: { readonly code: string } | undefined }[]): (string | undefined)[] {
  return results.map(({ error }) => error?.code)
}

describe('createTopics', () => {
  it('creates topics as requested, with defaults for omitted values', () => {
    const { image, results } = create(
      clusterOf(3),
      [{ name: 'a', partitions: 4, replicas: 2, configs: { 'retention.ms': '1h' } }, { name: 'b' }],
      false,
      { partitions: 6, replicas: 3 },
    )
    expect(results).toMatchObject([
      { name: 'a', error: undefined, partitions: 4, replicas: 2 },
      { name: 'b', error: undefined, partitions: 6, replicas: 3 },
    ])
    expect(results.map(({ topicId }) => topicId?.length)).toEqual([22, 22])
    expect(image.topics.get('a')).toMatchObject({
      topicId: results[0]?.topicId,
      configs: { 'retention.ms': '1h' },
      internal: false,
    })
    expect(image.topics.get('b')?.partitions).toHaveLength(6)
    for (const { replicas, isr, leader, leaderEpoch, partitionEpoch } of image.topics.get('a')?.partitions ?? []) {
      expect({ isr, leader, leaderEpoch, partitionEpoch }).toEqual({
        isr: replicas,
        leader: replicas[0],
        leaderEpoch: 0,
        partitionEpoch: 0,
      })
    }
  })

  it('marks the topics that tidemark uses itself as internal, with their own settings', () => {
    const { image, results } = create(clusterOf(3), [{ name: '__consumer_offsets', partitions: 12, replicas: 3 }])
    expect(codes(results)).toEqual([undefined])
    expect(image.topics.get('__consumer_offsets')).toMatchObject({
      internal: true,
      config: { cleanupPolicy: 'compact', durability: 'fsync', minInsyncReplicas: 2, retentionMs: Number.POSITIVE_INFINITY },
    })
    const refused = create(clusterOf(3), [{ name: '__consumer_offsets', configs: { durability: 'none' } }])
    expect(codes(refused.results)).toEqual(['INVALID_CONFIG'])
    expect(
      codes(
        growTopics(image, { topics: [{ name: '__consumer_offsets', partitions: 24 }], validateOnly: false, asOfVersion: 0 }).response
          .topics,
      ),
    ).toEqual(['INVALID_REQUEST'])
  })

  it('follows an explicit replica assignment exactly', () => {
    const places = [
      [3, 1],
      [2, 3],
    ]
    const { image, results } = create(clusterOf(3), [{ places }])
    expect(results).toMatchObject([{ error: undefined, partitions: 2, replicas: 2 }])
    const grown = growTopics(image, { topics: [{ name: 'orders', partitions: 3, places: [[1, 2]] }], validateOnly: false })
    const partitions = commit(image, grown).topics.get('orders')?.partitions
    expect(partitions?.map(({ replicas, leader }) => [replicas, leader])).toEqual([...places, [1, 2]].map((all) => [all, all[0]]))
  })

  it.each([
    ['a node that is not there', { places: [[1, 9]] }, 'INVALID_REPLICA_ASSIGNMENT'],
    ['one node twice', { places: [[1, 1]] }, 'INVALID_REPLICA_ASSIGNMENT'],
    ['partitions with more replicas than others', { places: [[1], [1, 2]] }, 'INVALID_REPLICA_ASSIGNMENT'],
    ['a partition without any', { places: [[]] }, 'INVALID_REPLICA_ASSIGNMENT'],
    ['a number of replicas besides', { places: [[1]], replicas: 1 }, 'INVALID_REQUEST'],
  ])('does not put replicas on %s', (_, topic, code) => {
    expect(codes(create(clusterOf(3), [topic]).results)).toEqual([code])
  })

  it('does not place a partition only on nodes that are down', () => {
    const image = clusterOf(3)
    const away = commit(image, { records: fenceNodes(image, [3]) })
    expect(codes(create(away, [{ places: [[3]] }, { name: 'b', places: [[3, 1]] }]).results)).toEqual([
      'INVALID_REPLICA_ASSIGNMENT',
      undefined,
    ])
  })

  it('spreads the leaders of many small topics', () => {
    const { image } = create(
      clusterOf(3),
      Array.from({ length: 9 }, (_, index) => ({ name: `topic-${index}` })),
    )
    const leaders = [...image.topics.values()].map(({ partitions }) => partitions[0]?.leader)
    expect([1, 2, 3].map((nodeId) => leaders.filter((leader) => leader === nodeId).length)).toEqual([3, 3, 3])
  })

  it('places replicas on brokers only', () => {
    const cluster = applyRecords(clusterOf(1), { record: { $case: 'registerNode', value: nodeOf(2, { roles: ['controller'] }) } }).image
    const { image, results } = create(cluster, [
      { name: 'a', partitions: 4 },
      { name: 'b', replicas: 2 },
    ])
    expect(image.topics.get('a')?.partitions.map(({ replicas }) => replicas)).toEqual([[1], [1], [1], [1]])
    expect(codes(results)).toEqual([undefined, 'INVALID_REPLICATION_FACTOR'])
  })

  it('rejects invalid entries individually and creates the rest', () => {
    const { image } = create(clusterOf(2), [{ name: 'present' }, { name: 'my.topic' }])
    const { results, image: after } = create(image, [
      { name: 'fine' },
      { name: 'present' },
      { name: 'no/slash' },
      { name: 'my_topic' },
      { name: 'twice' },
      { name: 'twice' },
      { name: 'new_one' },
      { name: 'new.one' },
      { name: 'wide', partitions: PARTITIONS_MAX + 1 },
      { name: 'copied', replicas: 3 },
      { name: 'odd', configs: { 'retention.msec': '1' } },
      { name: 'wrong', configs: { 'retention.ms': 'soon' } },
      { name: 'strict', replicas: 1, configs: { 'min.insync.replicas': '0' } },
      { name: 'wordy', configs: { 'retention.ms': `${'0'.repeat(300)}1h` } },
    ])
    expect(codes(results)).toEqual([
      undefined,
      'TOPIC_ALREADY_EXISTS',
      'INVALID_TOPIC_NAME',
      'INVALID_TOPIC_NAME',
      'INVALID_REQUEST',
      'INVALID_REQUEST',
      undefined,
      'INVALID_TOPIC_NAME',
      'INVALID_PARTITIONS',
      'INVALID_REPLICATION_FACTOR',
      'INVALID_CONFIG',
      'INVALID_CONFIG',
      'INVALID_CONFIG',
      'INVALID_CONFIG',
    ])
    expect(new Set(after.topics.keys())).toEqual(new Set(['present', 'my.topic', 'fine', 'new_one']))
  })

  it('includes the offending values in its errors', () => {
    const { image } = create(clusterOf(1), [{ name: 'my.topic' }])
    const { results } = create(image, [
      { name: 'my_topic' },
      { name: 'b', partitions: 20_000 },
      { name: 'c', replicas: 3 },
      { name: 'e', configs: { 'retention.mss': '1' } },
    ])
    expect(results.map(({ error }) => error?.message)).toEqual([
      'topic name my_topic differs from my.topic only in dots and underscores',
      '20000 partitions were requested, but a topic can have at most 10000',
      '3 replicas need as many nodes, but only 1 can host replicas',
      'unknown topic setting "retention.mss"; did you mean retention.ms?',
    ])
  })

  it('accepts the largest topic and rejects one that exceeds the cluster limit', () => {
    const wide = Array.from({ length: 11 }, (_, index) => ({ name: `wide-${index}`, partitions: PARTITIONS_MAX }))
    const { results, image } = create(clusterOf(1), wide)
    expect(codes(results)).toEqual([...Array(10).fill(undefined), 'INVALID_PARTITIONS'])
    expect(results[10]?.error?.message).toContain(`${CLUSTER_PARTITIONS_MAX + PARTITIONS_MAX}`)
    expect(codes(create(image, [{ name: 'one' }]).results)).toEqual(['INVALID_PARTITIONS'])
    expect(codes(create(image, [{ name: '__consumer_offsets' }, { name: '__transaction_state' }]).results)).toEqual([undefined, undefined])
  })

  it('validates everything and creates nothing with validateOnly', () => {
    const { records, results } = create(clusterOf(1), [{ name: 'fine', partitions: 3 }, { name: '..' }], true)
    expect(records).toEqual([])
    expect(results).toMatchObject([{ error: undefined, partitions: 3, replicas: 1 }, { error: { code: 'INVALID_TOPIC_NAME' } }])
  })

  it('places a replica on a node that is down if necessary, and uses other leaders until the node returns', () => {
    const three = clusterOf(3)
    const image = commit(three, { records: fenceNodes(three, [2]) })
    const { image: after, results } = create(image, [{ partitions: 6 }, { name: 'few', partitions: 6, replicas: 2 }], false, {
      partitions: 1,
      replicas: 0,
    })
    expect(results).toMatchObject([{ error: undefined, replicas: 3 }, { error: undefined }])
    const partitions = after.topics.get('orders')?.partitions ?? []
    expect(partitions.map(({ isr }) => new Set(isr))).toEqual(Array(6).fill(new Set([1, 3])))
    expect(partitions.every(({ leader, isr }) => leader === isr[0])).toBe(true)
    expect(partitions.filter(({ replicas }) => replicas[0] === 2)).toHaveLength(2)
    expect(after.topics.get('few')?.partitions.flatMap(({ replicas }) => replicas)).not.toContain(2)
    const nobody = commit(image, { records: fenceNodes(image, [1, 3]) })
    expect(codes(create(nobody, [{}]).results)).toEqual(['INVALID_REPLICATION_FACTOR'])
  })

  it('refuses everything while no node is registered', () => {
    expect(codes(create(clusterOf(0), [{}]).results)).toEqual(['INVALID_REPLICATION_FACTOR'])
  })
})

describe('a request based on stale topic metadata', () => {
  const { image: created } = create(clusterOf(3), [{ name: 'a' }, { name: 'b' }])
  const grown = commit(created, growTopics(created, { topics: [{ name: 'a', partitions: 2 }], validateOnly: false, asOfVersion: 0 }))

  it('is rejected for the changed topics, and applied to the others', () => {
    const deletion = deleteTopics(grown, { names: ['a', 'b'], asOfVersion: created.version })
    expect(codes(deletion.response.topics)).toEqual(['INVALID_UPDATE_VERSION', undefined])
    const topics = ['a', 'b'].map((name) => ({ name, partitions: 3 }))
    const growth = growTopics(grown, { topics, validateOnly: false, asOfVersion: created.version })
    expect(codes(growth.response.topics)).toEqual(['INVALID_UPDATE_VERSION', undefined])
    const resources = ['a', 'b'].map((name) => ({ resource: { scope: 'topic' as const, name }, set: { 'retention.ms': '1h' }, reset: [] }))
    const change = alterConfigs(grown, { resources, validateOnly: false, asOfVersion: created.version })
    expect(codes(change.response.resources)).toEqual(['INVALID_UPDATE_VERSION', undefined])
  })

  it('is applied if it includes the last change, even after a restore from a snapshot', () => {
    const restored = imageFromSnapshot(imageToSnapshot(grown))
    for (const [image, asOfVersion, code] of [
      [grown, grown.version, undefined],
      [restored, grown.version, undefined],
      [restored, created.version, 'INVALID_UPDATE_VERSION'],
    ] as const)
      expect(codes(deleteTopics(image, { names: ['a'], asOfVersion }).response.topics)).toEqual([code])
  })

  it('is applied if only leaders and ISRs have changed', () => {
    const fenced = commit(grown, { records: fenceNodes(grown, [1]) })
    expect(fenced.topics.get('a')).not.toBe(grown.topics.get('a'))
    expect(codes(deleteTopics(fenced, { names: ['a', 'b'], asOfVersion: grown.version }).response.topics)).toEqual([undefined, undefined])
  })
})

describe('deleteTopics', () => {
  const image = applyRecords(create(clusterOf(1), [{ name: 'a' }, { name: 'b' }]).image, {
    record: { $case: 'topic', value: { name: '__internal', topicId: idOf(99), internal: true, changedVersion: 0 } },
  }).image

  it('deletes existing topics and reports unknown ones', () => {
    const decision = deleteTopics(image, { names: ['a', 'unknown', '__internal', 'b', 'b'], asOfVersion: 0 })
    expect(codes(decision.response.topics)).toEqual([undefined, 'UNKNOWN_TOPIC', 'INVALID_REQUEST', 'INVALID_REQUEST', 'INVALID_REQUEST'])
    expect(new Set(commit(image, decision).topics.keys())).toEqual(new Set(['b', '__internal']))
  })

  it('allows a new topic with the same name and a different id', () => {
    const gone = commit(image, deleteTopics(image, { names: ['a'], asOfVersion: 0 }))
    const context = { ...createContext(), newTopicId: () => idOf(77) }
    const again = commit(gone, createTopics(gone, createRequest('a'), context))
    expect(again.topics.get('a')?.topicId).toBe(idOf(77))
    expect(again.topicNamesById.has(image.topics.get('a')?.topicId as string)).toBe(false)
  })
})

describe('growTopics', () => {
  const image = create(clusterOf(3), [{ name: 'a', partitions: 3, replicas: 2 }, { name: 'b' }]).image
  const grow = (topics: readonly { name: string; partitions: number }[], validateOnly = false) =>
    growTopics(image, { topics: [...topics], validateOnly, asOfVersion: 0 })

  it('adds partitions with the replication factor of the topic, and leaves existing ones unchanged', () => {
    const decision = grow([{ name: 'a', partitions: 5 }])
    const partitions = commit(image, decision).topics.get('a')?.partitions ?? []
    expect(partitions.slice(0, 3)).toEqual(image.topics.get('a')?.partitions)
    expect(partitions.map(({ replicas }) => replicas.length)).toEqual([2, 2, 2, 2, 2])
  })

  it('rejects a count that is not higher, and reports both counts', () => {
    const { response, records } = grow([
      { name: 'a', partitions: 3 },
      { name: 'b', partitions: 0 },
    ])
    expect(response.topics.map(({ error }) => error?.message)).toEqual([
      'topic a has 3 partitions and can only grow, but 3 were requested',
      'topic b has 1 partitions and can only grow, but 0 were requested',
    ])
    expect(records).toEqual([])
  })

  it('refuses unknown topics, repeated ones and too many partitions, and grows the rest', () => {
    const { response, records } = grow([
      { name: 'x', partitions: 3 },
      { name: 'a', partitions: 10_001 },
      { name: 'b', partitions: 2 },
    ])
    expect(codes(response.topics)).toEqual(['UNKNOWN_TOPIC', 'INVALID_PARTITIONS', undefined])
    expect(records).toHaveLength(1)
    const repeated = grow([
      { name: 'a', partitions: 4 },
      { name: 'a', partitions: 5 },
    ])
    expect(codes(repeated.response.topics)).toEqual(['INVALID_REQUEST', 'INVALID_REQUEST'])
  })

  it('counts the partitions added by earlier entries against the cluster limit', () => {
    const full = create(
      clusterOf(1),
      Array.from({ length: 11 }, (_, index) => ({ name: `t${index}`, partitions: index < 9 ? PARTITIONS_MAX : 1 })),
    ).image
    const { response } = growTopics(full, {
      topics: [
        { name: 't9', partitions: 9_000 },
        { name: 't10', partitions: 2_000 },
      ],
      validateOnly: false,
      asOfVersion: 0,
    })
    expect(codes(response.topics)).toEqual([undefined, 'INVALID_PARTITIONS'])
  })

  it('changes nothing with validateOnly', () => {
    expect(grow([{ name: 'a', partitions: 9 }], true)).toEqual({ records: [], response: { topics: [{ name: 'a', error: undefined }] } })
  })
})

describe('a deleted topic', () => {
  const createAt = (image: MetadataImage, name: string, asOfVersion: number) => {
    const topics = [{ name, partitions: 1, replicas: 1, configs: {} }]
    return codes(createTopics(image, { topics, validateOnly: false, asOfVersion }, createContext()).response.topics)
  }
  const remove = (image: MetadataImage, ...names: string[]) => commit(image, deleteTopics(image, { names, asOfVersion: 0 }))

  it('is not recreated by a request that predates the deletion, even after a restore from a snapshot', () => {
    const { image } = create(clusterOf(1), [{ name: 'a' }, { name: 'b' }])
    const removed = remove(image, 'a')
    for (const present of [removed, imageFromSnapshot(imageToSnapshot(removed))]) {
      expect(createAt(present, 'a', image.version)).toEqual(['INVALID_UPDATE_VERSION'])
      expect(createAt(present, 'c', image.version)).toEqual([undefined])
      expect(createAt(present, 'a', removed.version)).toEqual([undefined])
      expect(createAt(present, 'a', 0)).toEqual([undefined])
    }
  })

  it('could have had any name once the deletion history is trimmed, so an older request must refresh its metadata', () => {
    const names = Array.from({ length: REMOVED_MAX + 1 }, (_, number) => `t${number}`)
    const { image } = create(
      clusterOf(1),
      names.map((name) => ({ name })),
    )
    const first = remove(image, 't0')
    const all = remove(first, ...names.slice(1))
    expect(all.removedTopics.versions.size).toBe(REMOVED_MAX)
    expect(createAt(all, 'other', image.version)).toEqual(['INVALID_UPDATE_VERSION'])
    expect(createAt(all, 'other', first.version)).toEqual([undefined])
    const { removedTopics: _unknown, ...ofOlderNode } = imageToSnapshot(all)
    expect(createAt(imageFromSnapshot(ofOlderNode), 'other', first.version)).toEqual(['INVALID_UPDATE_VERSION'])
  })
})
