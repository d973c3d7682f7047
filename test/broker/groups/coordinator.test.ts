/** Tests the timers of a group coordinator, with a stub partition that accepts or rejects its writes. */
import { describe, expect, it } from 'vitest'
import type { InternalTopic } from '../../../broker/coordinator/internal-topic.ts'
import { type CoordinatorParts, GroupCoordinator } from '../../../broker/groups/coordinator.ts'
import { resetOffsets } from '../../../broker/groups/offsets.ts'
import { partitionKey } from '../../../broker/groups/partition-keys.ts'
import { FailingTasks } from '../../../broker/limits/failing-tasks.ts'
import type { Partition } from '../../../broker/partitions/partition.ts'
import type { PartitionRegistry } from '../../../broker/partitions/partition-registry.ts'
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { createTopics } from '../../../controller/metadata/topics.ts'
import type { MetadataView } from '../../../controller/feed/metadata-view.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { CONSUMER_OFFSETS_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { silentLog } from '../../../runtime/node.ts'
import { ownTime } from '../../../runtime/shared-time.ts'
import { clusterOf, commit, createContext } from '../../controller/fixtures.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'
import { beatOf } from './support.ts'

/** The partition that stores the groups. It is the only one on its node. */
class OffsetsPartition {
  readonly partition = 0
  readonly isLeader = true
  readonly isRetired = false
  readonly leaderEpoch = 1
  readonly log = { logStartOffset: 0, logEndOffset: 0, unwrittenBytes: 0 }
  readonly budget = { maxBytes: 1 }
  readonly config = { maxMessageBytes: 1024 ** 2 }
  hasEnoughReplicas = true
  refusedCount = 0

  checkLeadership(): void {}

  checkEnoughReplicas(): void {
    if (this.hasEnoughReplicas) return
    this.refusedCount++
    throw new TidemarkError('NOT_ENOUGH_REPLICAS')
  }

  append(): { lastOffset: number } {
    return { lastOffset: this.log.logEndOffset++ }
  }

  when(_what: string, _offset: number, _deadlineMs: number, reached: () => void): void {
    reached()
  }
}

function imageWithGroups(): MetadataImage {
  const image = clusterOf(1)
  const wanted = { name: CONSUMER_OFFSETS_TOPIC, partitions: 1, replicas: 1, configs: {} }
  return commit(image, createTopics(image, { topics: [wanted, { ...wanted, name: 'orders' }], validateOnly: false }, createContext()))
}

async function start(parts: Partial<CoordinatorParts> = {}, imageFields: Partial<MetadataImage> = {}) {
  const time = new VirtualTime()
  const partition = new OffsetsPartition()
  const removed: unknown[] = []
  const info = (event: string, fields?: Readonly<Record<string, unknown>>): void => {
    if (event === 'member.removed') removed.push(fields?.['memberId'])
  }
  const image = { ...imageWithGroups(), ...imageFields }
  const metadata = image.topics.get(CONSUMER_OFFSETS_TOPIC)
  const coordinator = new GroupCoordinator({
    nodeId: 1,
    failingTasks: new FailingTasks(time, 0),
    runtime: { clock: time, timers: time, log: { ...silentLog, info } },
    time: ownTime(time),
    view: { image, subscribe: () => () => {} } as unknown as MetadataView,
    partitions: { peekById: () => partition as unknown as Partition, opened: async () => {} } as unknown as PartitionRegistry,
    topic: {
      metadata,
      ensure: async () => false,
      partitionOf: () => ({ number: 0, metadata: metadata?.partitions[0] }),
    } as unknown as InternalTopic,
    offsetsRetentionMs: undefined,
    limits: { groupsMax: 10, groupOffsetsMax: 10, stateMemory: { maxBytes: 1e6, usedBytes: 0, usage: () => [] } },
    joinDelayMs: 0,
    membersMax: 1000,
    isUpToDate: () => true,
    graceMs: () => 0,
    inquire: () => Promise.reject(new Error('this test has no transactions')),
    ...parts,
  })
  await time.advance(200)
  return { time, partition, removed, coordinator }
}

it('members that expire while the log is unwritable are removed and reported once writes succeed', async () => {
  const { time, partition, removed, coordinator } = await start()
  const shard = await coordinator.shardOf('billing')
  const context = { nowMs: time.now(), monotonicMs: time.monotonic(), topics: coordinator.topics, membersMax: 10, peer: '' }
  for (const memberId of ['a', 'b']) await shard.change('billing', (group) => group.heartbeat(beatOf({ memberId }), context))

  partition.hasEnoughReplicas = false
  await time.advance(40_000)
  expect(removed).toEqual([])
  expect(partition.refusedCount, 'in a hundred ticks since their sessions ended').toBeLessThan(20)

  partition.hasEnoughReplicas = true
  await time.advance(2000)
  expect(removed).toEqual(['a', 'b'])
  expect(shard.entities.get('billing')?.state.members.size).toBe(0)
  coordinator.close(new TidemarkError('SHUTTING_DOWN'))
})

describe('unused offsets', () => {
  const DAY_MS = 86_400_000
  const ROOMY = { groupsMax: 1000, groupOffsetsMax: 1000, stateMemory: { maxBytes: 1e6, usedBytes: 0, usage: () => [] } }
  /** A node whose budget is full. Its ten groups count `groupBytes`. */
  const memoryOf = (groupBytes: number) => ({
    stateMemory: { maxBytes: 1000, usedBytes: 1000, usage: () => [{ kind: 'groups' as const, bytes: groupBytes }] },
  })

  /** Commits to the groups 9 down to 0, one per day. Returns those that are left `days` later, after one check. */
  async function keptAfter(days: number, ...setup: Parameters<typeof start>): Promise<string> {
    const { time, coordinator } = await start(...setup)
    const shard = await coordinator.shardOf('0')
    const { topics } = coordinator
    const key = partitionKey(topics.byName('orders')?.topicId ?? '', 0)
    const offsets = new Map([[key, { topic: 'orders', offset: 1 }]])
    for (const group of '0123456789') {
      const nowMs = time.now() - Number(group) * DAY_MS
      await shard.change(group, ({ state }) => ({ records: resetOffsets(state, offsets, { nowMs, topics }), respond() {} }))
    }
    time.nowMs += days * DAY_MS
    await time.advance(1000)
    const kept = shard.entities.values().flatMap(({ state }) => (state.offsets.size > 0 ? [state.group] : []))
    const names = [...kept].join('')
    coordinator.close(new TidemarkError('SHUTTING_DOWN'))
    return names
  }

  it.each([
    ['no limit is near', {}, '0123456789'],
    ['limits.groups is full', { groupsMax: 10 }, '01234567'],
    ['limits.group_offsets is exceeded', { groupOffsetsMax: 5 }, '0123'],
    ['groups fill the memory', memoryOf(800), '0123456'],
    ['other state fills the memory', memoryOf(100), '0123456789'],
  ])('are evicted oldest first, and only to make room: %s', async (_, limits, kept) => {
    expect(await keptAfter(365, { limits: { ...ROOMY, ...limits } })).toBe(kept)
  })

  it('are not evicted within seven days, or from a paused group', async () => {
    const groupConfigs = clusterOf(1).groupConfigs.with([], [['9', { paused: 'true' }]])
    expect(await keptAfter(1.5, { limits: { ...ROOMY, groupsMax: 1 } }, { groupConfigs })).toBe('0123459')
  })

  it('last exactly as long as an explicit retention', async () => {
    expect(await keptAfter(21.5, { limits: { ...ROOMY, groupsMax: 1 }, offsetsRetentionMs: 30 * DAY_MS })).toBe('012345678')
  })
})
