import { expect, it } from 'vitest'
import { participantsOf, resolveCuts } from '../../../broker/archive/points/point-cuts.ts'
import { demote } from '../../../controller/metadata/degradation.ts'
import { versionWithLevel } from '../../../controller/metadata/feature-levels.ts'
import type { MetadataImage, NodeMetadata } from '../../../controller/metadata/image.ts'
import { fenceNodes } from '../../../controller/metadata/node-states.ts'
import { createTopics } from '../../../controller/metadata/topics.ts'
import { nodeTimers } from '../../../runtime/node.ts'
import { clusterOf, commit, createContext, enter, idOf } from '../../controller/fixtures.ts'

const topicId = idOf(10_000)
const EMPTY = [1, 2, 3].reduce((image, id) => enter(image, id, { version: versionWithLevel('0.4.0') }), clusterOf(0))
const CREATED = commit(
  EMPTY,
  createTopics(EMPTY, { topics: [{ name: 't', configs: {}, places: [[1, 2, 3]] }], validateOnly: false }, createContext()),
)
const MOVED = commit(CREATED, { records: fenceNodes(CREATED, [1]) })
const MOVED_TWICE = commit(MOVED, { records: fenceNodes(MOVED, [2]) })

const NOTHING = { partitions: [], omittedTopicIds: [] }
const OMITTED = { ...NOTHING, omittedTopicIds: [topicId] }
const noted = (endOffset: number, leaderEpoch = 0) => ({
  ...NOTHING,
  partitions: [{ topicId, partition: 0, leaderEpoch, manifest: '', stableOffset: 0, endOffset }],
})

type Released = ReturnType<typeof noted> | typeof OMITTED

it.each<[string, MetadataImage, Released[], number[] | 'UNAVAILABLE']>([
  ['an unchanged leader', CREATED, [noted(5)], [5]],
  ['a new partition', CREATED, [NOTHING], [0]],
  ['a partition that was not archived or had failed', CREATED, [OMITTED], 'UNAVAILABLE'],
  ['a new partition whose leader has not held', CREATED, [], 'UNAVAILABLE'],
  ['the next leader', MOVED, [noted(5), NOTHING], [5]],
  ['a next leader that has not held', MOVED, [noted(5)], 'UNAVAILABLE'],
  ['a partition that neither leader has noted', MOVED, [NOTHING, NOTHING], 'UNAVAILABLE'],
  ['a partition that both leaders have noted', MOVED, [noted(5), noted(6, 1)], 'UNAVAILABLE'],
  ['an unknown leader in between', MOVED_TWICE, [noted(5), NOTHING, NOTHING], 'UNAVAILABLE'],
  ['a deleted topic with records', EMPTY, [noted(5)], 'UNAVAILABLE'],
  ['a deleted empty topic', EMPTY, [noted(0)], []],
])('the end offsets of a point with %s', async (_, image, released, expected) => {
  const cuts = resolveCuts(nodeTimers, image, new Map(released.map((response, at) => [at + 1, response])))
  expect(
    await cuts.then(
      (all) => [...all.values()].map(({ endOffset }) => endOffset),
      ({ code }) => code,
    ),
  ).toEqual(expected)
})

it('a degraded broker that leads nothing takes no part', () => {
  const records = demote(CREATED, CREATED.nodes.get(1) as NodeMetadata, { cause: 'unreachable', evidence: '' })
  expect(participantsOf(commit(CREATED, { records: records.slice(0, 1) }))).toEqual([1, 2, 3])
  expect(participantsOf(commit(CREATED, { records }))).toEqual([2, 3])
})
