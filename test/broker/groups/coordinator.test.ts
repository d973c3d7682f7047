/** Tests the timers of a group coordinator, with a stub partition that accepts or rejects its writes. */
import { expect, it } from 'vitest'
import type { InternalTopic } from '../../../broker/coordinator/internal-topic.ts'
import { GroupCoordinator } from '../../../broker/groups/coordinator.ts'
import { FailingTasks } from '../../../broker/limits/failing-tasks.ts'
import type { Partition } from '../../../broker/partitions/partition.ts'
import type { PartitionRegistry } from '../../../broker/partitions/partition-registry.ts'
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { createTopics } from '../../../controller/metadata/topics.ts'
import type { MetadataView } from '../../../controller/metadata-view.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { CONSUMER_OFFSETS_TOPIC } from '../../../protocol/internal-topics.ts'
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
  return commit(image, createTopics(image, { topics: [wanted], validateOnly: false }, createContext()))
}

it('members that expire while the log is unwritable are removed and reported once writes succeed', async () => {
  const time = new VirtualTime()
  const partition = new OffsetsPartition()
  const removed: unknown[] = []
  const info = (event: string, fields?: Readonly<Record<string, unknown>>): void => {
    if (event === 'member.removed') removed.push(fields?.['memberId'])
  }
  const image = imageWithGroups()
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
    offsetsRetentionMs: 86_400_000,
    joinDelayMs: 0,
    membersMax: 1000,
    isUpToDate: () => true,
    graceMs: () => 0,
    inquire: () => Promise.reject(new Error('this test has no transactions')),
  })
  await time.advance(200)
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
