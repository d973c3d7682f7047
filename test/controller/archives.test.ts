/** Archive states and restores in the metadata. */
import { expect, it } from 'vitest'
import { type ArchiveState, commitArchives, EMPTY_ARCHIVE } from '../../controller/metadata/archives.ts'
import { alterConfigs } from '../../controller/metadata/configs.ts'
import { versionWithLevel } from '../../controller/metadata/feature-levels.ts'
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { REMOVED_MAX } from '../../controller/metadata/removed-topics.ts'
import { restoreMetadata } from '../../controller/metadata/restore.ts'
import { compareImages, imageFromSnapshot, imageToSnapshot } from '../../controller/metadata/snapshot.ts'
import { createTopics, deleteTopics } from '../../controller/metadata/topics.ts'
import type { ArchiveCommit } from '../../protocol/gen/tidemark/v1/controller.ts'
import { clusterOf, commit, createContext, createRequest, enter, idOf } from './fixtures.ts'

const ONE_NODE = enter(clusterOf(0), 1, { version: versionWithLevel('0.1.0') })
const WITH_TOPIC = commit(ONE_NODE, createTopics(ONE_NODE, createRequest('orders'), createContext()))

const stateOf = (image: MetadataImage) => image.topics.get('orders')?.archives?.get(0)

function change(state: Partial<ArchiveState> | undefined, others: Partial<ArchiveCommit> = {}): ArchiveCommit {
  const topicId = WITH_TOPIC.topics.get('orders')?.topicId as string
  return { topicId, partition: 0, leaderEpoch: 0, state: state && { ...EMPTY_ARCHIVE, ...state }, ...others }
}

function decide(image: MetadataImage, ...commits: ArchiveCommit[]) {
  const decision = commitArchives(image, { nodeId: 1, commits })
  return { image: commit(image, decision), codes: decision.response.results.map(({ error }) => error?.code) }
}

const FIRST = change({ manifest: 'first', endOffset: 10 }, { replacedManifest: '' })

it('stores a manifest in snapshots, and accepts a retry', () => {
  const { image, codes } = decide(WITH_TOPIC, FIRST, FIRST)
  expect(codes).toEqual([undefined, undefined])
  expect(stateOf(imageFromSnapshot(imageToSnapshot(image)))).toEqual(FIRST.state)
  expect(decide(image, change(undefined)).image.topics.get('orders')).toEqual(WITH_TOPIC.topics.get('orders'))
})

it('never lowers a start offset, also if a manifest from before a deletion is committed after it', () => {
  const { image } = decide(WITH_TOPIC, change({ startOffset: 4 }), FIRST, change({ localStartOffset: 8 }), change({}))
  expect(stateOf(image)).toMatchObject({ startOffset: 4, localStartOffset: 8, manifest: 'first', endOffset: 10 })
})

it('rejects another leader epoch, a stale manifest, and changes that would lose records', () => {
  const { image } = decide(WITH_TOPIC, FIRST, change({ localStartOffset: 10 }))
  const rejected = decide(
    image,
    change({ startOffset: 1 }, { leaderEpoch: 1 }),
    change({ manifest: 'other', endOffset: 20 }, { replacedManifest: '' }),
    change({ localStartOffset: 11 }),
    change({ manifest: 'shorter', endOffset: 9 }, { replacedManifest: 'first' }),
    change(undefined),
  )
  expect(rejected.codes).toEqual(['NOT_LEADER', ...Array(4).fill('INVALID_UPDATE_VERSION')])
  expect(stateOf(rejected.image)).toEqual(stateOf(image))
})

it('a restored topic that stores no partitioner keeps murmur3 in a cluster with another default', () => {
  const resources = [{ resource: { scope: 'cluster' as const, name: '' }, set: { partitioner: 'murmur2' }, reset: [] }]
  const image = commit(ONE_NODE, alterConfigs(ONE_NODE, { resources, validateOnly: false }))
  const topic = { name: 'orders', topicId: idOf(7), replicas: 1, configs: {}, partitions: [{ leaderEpoch: 9, archive: FIRST.state }] }
  const request = { topics: [topic], records: [], nextProducerId: 5000 }
  const restored = commit(image, restoreMetadata(image, request))
  expect(restored.topics.get('orders')).toMatchObject({
    topicId: idOf(7),
    config: { partitioner: 'murmur3' },
    partitions: [{ leaderEpoch: 9 }],
  })
  expect([stateOf(restored), restored.nextProducerId]).toEqual([FIRST.state, 5000])
  expect(restoreMetadata(restored, request).records).toEqual([])
})

function deleteSealed(image: MetadataImage, leaderEpochs: number[]): MetadataImage {
  const topics = [{ topicId: image.topics.get('orders')?.topicId as string, leaderEpochs }]
  return commit(image, deleteTopics(image, { names: ['orders'], finalUploads: { untilMs: 5000, topics } }))
}

function restoreAs(image: MetadataImage, topicId: string): MetadataImage {
  const topic = {
    name: 'orders',
    topicId,
    restoreId: 'request',
    replicas: 1,
    configs: {},
    partitions: [{ leaderEpoch: 9, archive: undefined }],
  }
  return commit(image, restoreMetadata(image, { topics: [topic], records: [], nextProducerId: 0 }))
}

it('a deleted topic is complete only if every partition still has the epoch of its seal', () => {
  const image = restoreAs(ONE_NODE, idOf(7))
  expect([[9], [8], []].map((epochs) => deleteSealed(image, epochs).restorableTopics.get(idOf(7))?.complete)).toEqual([true, false, false])
})

it('a snapshot that spans a deletion and an undeletion replaces the topic', () => {
  const before = restoreAs(ONE_NODE, idOf(7))
  const deleted = deleteSealed(before, [9])
  expect(imageFromSnapshot(imageToSnapshot(deleted)).restorableTopics).toEqual(deleted.restorableTopics)
  const after = imageFromSnapshot(imageToSnapshot(restoreAs(deleted, idOf(7))))
  expect([after.restorableTopics.size, after.topics.get('orders')?.restoreId]).toEqual([0, 'request'])
  expect(compareImages(before, after)).toMatchObject({ removedTopics: [{ name: 'orders' }], createdTopics: [{ name: 'orders' }] })
  expect(compareImages(after, after)).toMatchObject({ removedTopics: [], createdTopics: [] })
})

it('only the most recent deletions stay restorable', () => {
  let image = ONE_NODE
  for (let number = 1; number <= REMOVED_MAX + 1; number++) image = deleteSealed(restoreAs(image, idOf(number)), [9])
  expect([image.restorableTopics.size, image.restorableTopics.keys().next().value]).toEqual([REMOVED_MAX, idOf(2)])
})
