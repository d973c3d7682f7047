import { describe, expect, it } from 'vitest'
import { alterConfigs } from '../../controller/metadata/configs.ts'
import { alterPartitions } from '../../controller/metadata/alter-partitions.ts'
import type { MetadataImage, PartitionMetadata } from '../../controller/metadata/image.ts'
import { imageFromSnapshot, imageToSnapshot } from '../../controller/metadata/snapshot.ts'
import { createTopics } from '../../controller/metadata/topics.ts'
import type { AlterConfig } from '../../controller/requests/requests.ts'
import { applyRecords, clusterOf, commit, createContext, idOf } from './fixtures.ts'

const IMAGE: MetadataImage = (() => {
  const cluster = clusterOf(2)
  const topics = [
    { name: 'a', partitions: 1, replicas: 2, configs: { 'retention.ms': '1h', 'segment.ms': '1d' } },
    { name: 'b', partitions: 1, replicas: 1, configs: {} },
  ]
  return commit(cluster, createTopics(cluster, { topics, validateOnly: false }, createContext()))
})()

function change(
  name: string,
  set: Record<string, string>,
  reset: string[] = [],
  scope: AlterConfig['resource'] = { scope: 'topic', name },
): AlterConfig {
  return { resource: scope, set, reset }
}

function alter(resources: AlterConfig[], image = IMAGE) {
  const decision = alterConfigs(image, { resources, validateOnly: false, asOfVersion: 0 })
  return { image: commit(image, decision), records: decision.records, results: decision.response.resources }
}

describe('alterConfigs', () => {
  it('sets and resets settings, and leaves the others', () => {
    const { image, results } = alter([change('a', { 'retention.ms': '2h', 'max.message.bytes': '2MiB' }, ['segment.ms'])])
    expect(results).toEqual([{ resource: { scope: 'topic', name: 'a' }, error: undefined }])
    expect(image.topics.get('a')?.configs).toEqual({ partitioner: 'murmur2', 'retention.ms': '2h', 'max.message.bytes': '2MiB' })
    expect(image.topics.get('a')?.config.retentionMs).toBe(7_200_000)
  })

  it('stores a Kafka-only setting, also in snapshots', () => {
    const { image } = alter([change('b', { 'flush.ms': '1000' })])
    expect(image.topics.get('b')?.configs).toEqual({ partitioner: 'murmur2', 'flush.ms': '1000' })
    expect(imageFromSnapshot(imageToSnapshot(image)).topics.get('b')?.configs).toEqual({ partitioner: 'murmur2', 'flush.ms': '1000' })
    expect(alter([change('b', {}, ['flush.ms'])], image).image.topics.get('b')?.configs).toEqual({ partitioner: 'murmur2' })
  })

  it('records the reset of an unset setting once, so that a delayed request to set it is stale', () => {
    const { records, image } = alter([change('b', {}, ['retention.ms', 'retention.ms'])])
    expect(records).toHaveLength(1)
    expect(image.topics.get('b')).toMatchObject({ configs: {}, changedVersion: image.version })
  })

  it('rejects invalid changes with a reason, and applies the rest', () => {
    const { image, results } = alter([
      change('unknown', { 'retention.ms': '1h' }),
      change('a', { partitioner: 'murmur2' }),
      change('b', { 'retention.ms': '3h' }),
      change('', { anything: '1' }, [], { scope: 'node', name: '1' }),
      { resource: undefined, set: {}, reset: [] },
    ])
    expect(results.map(({ error }) => error?.code)).toEqual([
      'UNKNOWN_TOPIC',
      'INVALID_CONFIG',
      undefined,
      'INVALID_REQUEST',
      'INVALID_REQUEST',
    ])
    expect(results[1]?.error?.message).toBe('partitioner is fixed when a topic is created')
    expect(results[3]?.error?.message).toContain('configuration file')
    expect(image.topics.get('b')?.configs).toEqual({ partitioner: 'murmur2', 'retention.ms': '3h' })
    expect(image.topics.get('a')).toBe(IMAGE.topics.get('a'))
  })

  const refusals: readonly (readonly [string, Record<string, string>, string[], string])[] = [
    ['an unknown setting', { 'retention.millis': '1' }, [], 'INVALID_CONFIG'],
    ['a reset of an unknown setting', {}, ['retention.millis'], 'INVALID_CONFIG'],
    ['a reset of a fixed setting', {}, ['partitioner'], 'INVALID_CONFIG'],
    ['a value out of range', { 'segment.bytes': '1' }, [], 'INVALID_CONFIG'],
    ['a value longer than any that makes sense', { 'retention.ms': `${'0'.repeat(1000)}1` }, [], 'INVALID_CONFIG'],
    ['setting and resetting the same', { 'retention.ms': '1h' }, ['retention.ms'], 'INVALID_REQUEST'],
  ]
  it.each(refusals)('rejects %s, and leaves that topic unchanged', (_what, set, reset, code) => {
    const { records, results } = alter([change('a', { 'index.interval.bytes': '8KiB', ...set }, reset)])
    expect(results[0]?.error?.code).toBe(code)
    expect(records).toEqual([])
  })

  it('rejects a topic that occurs more than once in the request', () => {
    const { records, results } = alter([change('a', { 'retention.ms': '1h' }), change('a', {}, ['retention.ms'])])
    expect(results.map(({ error }) => error?.code)).toEqual(['INVALID_REQUEST', 'INVALID_REQUEST'])
    expect(records).toEqual([])
  })

  it('stores settings for groups, which need not exist, and restores them from a snapshot', () => {
    const group = { scope: 'group', name: 'g' } as const
    const limit = 'share.delivery.count.limit'
    const { image, results } = alter([change('', { 'share.auto.offset.reset': 'earliest', [limit]: '3' }, [], group)])
    expect(results).toEqual([{ resource: group, error: undefined }])
    expect(imageFromSnapshot(imageToSnapshot(image)).groupConfigs.get('g')).toEqual({ 'share.auto.offset.reset': 'earliest', [limit]: '3' })
    const later = alter([change('', { 'share.auto.offset.reset': 'latest' }, [limit], group)], image).image
    expect(later.groupConfigs.get('g')).toEqual({ 'share.auto.offset.reset': 'latest' })
    expect(alter([change('', {}, ['share.auto.offset.reset'], group)], later).image.groupConfigs.size).toBe(0)
  })

  it.each([
    [{ 'share.auto.ofset.reset': 'latest' }, 'did you mean share.auto.offset.reset?'],
    [{ 'retention.ms': '1h' }, 'unknown group setting'],
    [{ 'share.record.lock.duration.ms': '1ms' }, 'expected 1s to 12h'],
  ])('refuses %j for a group', (set, message) => {
    const { records, results } = alter([change('', set, [], { scope: 'group', name: 'g' })])
    expect(results[0]?.error?.message).toContain(message)
    expect(records).toEqual([])
  })

  it('refuses an internal topic', () => {
    const { image } = applyRecords(IMAGE, {
      record: { $case: 'topic', value: { name: '__internal', topicId: idOf(99), internal: true, changedVersion: 0 } },
    })
    expect(alter([change('__internal', { 'retention.ms': '1h' })], image).results[0]?.error?.message).toContain('is an internal topic')
  })

  it('reports errors but changes nothing with validateOnly', () => {
    const resources = [change('a', { 'retention.ms': '5h' }), change('b', { 'segment.bytes': '1' })]
    const { records, response } = alterConfigs(IMAGE, { resources, validateOnly: true, asOfVersion: 0 })
    expect(records).toEqual([])
    expect(response.resources.map(({ error }) => error?.code)).toEqual([undefined, 'INVALID_CONFIG'])
  })

  it('rejects leaders that still use the previous minimum, which could commit records that a newly eligible replica lacks', () => {
    const { image: before } = alter([change('a', { 'min.insync.replicas': '1' })])
    const { image } = alter([change('a', { 'min.insync.replicas': '2' })], before)
    const known = before.topics.get('a')?.partitions[0] as PartitionMetadata
    const { leader, leaderEpoch } = known
    const shrink = ({ partitionEpoch }: PartitionMetadata) => {
      const isr = [{ nodeId: leader, nodeEpoch: image.nodes.get(leader)?.nodeEpoch ?? 0 }]
      const partitions = [{ topicId: image.topics.get('a')?.topicId ?? '', partition: 0, leaderEpoch, partitionEpoch, isr }]
      const { nodeEpoch = 0 } = image.nodes.get(leader) ?? {}
      return alterPartitions(image, { clusterId: '', nodeId: leader, nodeEpoch, partitions })
    }
    expect(shrink(known).response.partitions[0]?.error?.code).toBe('INVALID_UPDATE_VERSION')
    const now = image.topics.get('a')?.partitions[0] as PartitionMetadata
    expect(now).toEqual({ ...known, partitionEpoch: known.partitionEpoch + 1, changedVersion: image.version })
    const after = commit(image, shrink(now)).topics.get('a')?.partitions[0]
    expect(after).toMatchObject({ isr: [leader], elr: known.replicas.filter((id) => id !== leader) })
  })
})
