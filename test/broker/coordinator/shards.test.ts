import { describe, expect, it } from 'vitest'
import type { InternalTopic } from '../../../broker/coordinator/internal-topic.ts'
import type { Shard } from '../../../broker/coordinator/shard.ts'
import type { ShardLog } from '../../../broker/coordinator/shard-log.ts'
import { Shards } from '../../../broker/coordinator/shards.ts'
import { FailingTasks } from '../../../broker/limits/failing-tasks.ts'
import type { Partition } from '../../../broker/partitions/partition.ts'
import type { MetadataListener, MetadataView } from '../../../controller/feed/metadata-view.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { silentLog } from '../../../runtime/node.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'
import { type Counter, type CounterRecord, COUNTERS } from './counters.ts'

/** A log whose reads complete under the control of the test. */
class HeldLog implements ShardLog {
  readonly read: PromiseWithResolvers<void> = Promise.withResolvers<void>()
  readonly epoch: number
  isOver: () => boolean = () => false
  onCommitted: ((error: TidemarkError | undefined) => void) | undefined

  constructor(epoch: number) {
    this.epoch = epoch
  }

  append(): number {
    return 2
  }

  whenCommitted(_offset: number, reached: (error: TidemarkError | undefined) => void): void {
    this.onCommitted = reached
  }

  async replay(apply: (key: Buffer | null, value: Buffer | null) => void, isOver: () => boolean): Promise<number> {
    this.isOver = isOver
    await this.read.promise
    // Each epoch loads a different counter.
    apply(Buffer.from(`c${this.epoch}`), Buffer.from(String(this.epoch)))
    return 1
  }
}

/** Sets up a fake node with the only partition of the internal topic `__counters`. The test controls whether the node leads it. */
function setUp() {
  const time = new VirtualTime()
  const partition = { partition: 0, isLeader: true, isRetired: false, leaderEpoch: 1 }
  const metadata = { leader: 1, leaderEpoch: 1 }
  const topic = { name: '__counters', topicId: 'T', partitions: [metadata] }
  const logs: HeldLog[] = []
  const activated: unknown[] = []
  const ticked: unknown[] = []
  const listeners = new Set<MetadataListener>()
  const failingTasks = new FailingTasks(time, 0)
  let isUpToDate = true
  const shards = new Shards<Counter, CounterRecord>({
    kind: COUNTERS,
    nodeId: 1,
    failingTasks,
    runtime: { clock: time, timers: time, log: silentLog },
    view: {
      image: { nodes: new Map([[2, { host: 'two', port: 9000, alternatives: [] }]]) },
      subscribe: (listener: MetadataListener) => {
        listeners.add(listener)
        return () => listeners.delete(listener)
      },
    } as unknown as MetadataView,
    partitions: { peekById: () => partition as unknown as Partition, opened: async () => {} },
    topic: {
      name: topic.name,
      metadata: topic,
      ensure: async () => false,
      partitionOf: () => ({ number: 0, metadata }),
    } as unknown as InternalTopic,
    openLog: () => {
      const log = new HeldLog(partition.leaderEpoch)
      logs.push(log)
      return log
    },
    isUpToDate: () => isUpToDate,
    graceMs: () => 0,
    prepare: async () => {},
    activated: (shard) => void activated.push(shard),
    tick: (shard) => void ticked.push(shard),
  })
  return {
    time,
    partition,
    metadata,
    logs,
    activated,
    ticked,
    failingTasks,
    shards,
    /** Signals a change of the topic's metadata. */
    tell: (): void => {
      for (const listener of listeners) listener({} as never, { changedTopics: [topic], removedTopics: [] } as never)
    },
    isOutOfDate: (): void => {
      isUpToDate = false
    },
  }
}

type CounterShard = Shard<Counter, CounterRecord>

const keysOf = (shard: CounterShard | undefined): string[] => [...(shard?.entities.keys() ?? [])]
const add = (shard: CounterShard, key: string): Promise<number> => shard.change(key, (counter) => counter.add(1))

describe('the shards of a node', () => {
  it('report a failing periodic task until it succeeds or the shard closes', async () => {
    const { shards, logs, time, partition, failingTasks } = setUp()
    shards.review()
    logs[0]?.read.resolve()
    await time.advance(100)
    const fail = (): Promise<void> => shards.runTask('offset-expiry', 'failed', () => Promise.reject(new Error('no space')))
    await fail()
    expect(failingTasks.list()).toMatchObject([{ task: 'offset-expiry', subject: { name: '__counters-0' } }])
    await shards.runTask('offset-expiry', 'failed', async () => {})
    expect(failingTasks.list()).toEqual([])
    await fail()
    partition.isLeader = false
    shards.review()
    expect(failingTasks.list()).toEqual([])
  })

  it('are opened for the partitions it leads, and are usable once their log is loaded', async () => {
    const { shards, logs, time, activated, ticked } = setUp()
    const shard = shards.existingShardOf('c')
    expect(() => shard.checkActive()).toThrow(expect.objectContaining({ code: 'COORDINATOR_LOAD_IN_PROGRESS', retriable: true }))
    expect(shards.loading()).toEqual([0])
    await time.advance(100)
    expect(ticked).toEqual([])
    logs[0]?.read.resolve()
    await time.advance(100)
    expect(shards.active()).toEqual([shard])
    expect(activated).toEqual([shard])
    expect(ticked).toEqual([shard])
    expect(keysOf(shard)).toEqual(['c1'])
  })

  it('follow metadata changes without a request', async () => {
    const { shards, partition, metadata, time, logs, tell } = setUp()
    partition.isLeader = false
    await time.advance(0)
    expect(logs).toHaveLength(0)
    partition.isLeader = true
    tell()
    await time.advance(0)
    expect(shards.loading()).toEqual([0])
    partition.isLeader = false
    metadata.leader = 2
    tell()
    await time.advance(0)
    expect(shards.loading()).toEqual([])
  })

  it('name the correct node in response to a misdirected request', () => {
    const { shards, partition, metadata } = setUp()
    partition.isLeader = false
    expect(() => shards.existingShardOf('c')).toThrow(expect.objectContaining({ code: 'COORDINATOR_LOAD_IN_PROGRESS' }))
    metadata.leader = 2
    const hint = { nodeId: 2, leaderEpoch: 1, host: 'two', port: 9000 }
    expect(() => shards.existingShardOf('c')).toThrow(expect.objectContaining({ code: 'NOT_COORDINATOR', leader: hint }))
    metadata.leader = -1
    expect(() => shards.existingShardOf('c')).toThrow(expect.objectContaining({ code: 'COORDINATOR_NOT_AVAILABLE' }))
  })

  it('are not served by a node that may have been deposed unnoticed', () => {
    const { shards, isOutOfDate } = setUp()
    shards.existingShardOf('c')
    isOutOfDate()
    expect(() => shards.existingShardOf('c')).toThrow(expect.objectContaining({ code: 'COORDINATOR_NOT_AVAILABLE' }))
  })

  it('keep the state loaded for the latest leader epoch, even if an older load finishes later', async () => {
    const { shards, logs, partition, activated, time } = setUp()
    shards.review()
    const first = shards.existingShardOf('c')
    // The leader epoch changes twice while the shard is loading, and each change starts a new load.
    partition.leaderEpoch = 2
    shards.review()
    partition.leaderEpoch = 3
    shards.review()
    expect(logs.map(({ epoch }) => epoch)).toEqual([1, 2, 3])
    expect(logs.map(({ isOver }) => isOver())).toEqual([true, true, false])
    logs[2]?.read.resolve()
    await time.advance(0)
    const present = shards.existingShardOf('c')
    expect(keysOf(present)).toEqual(['c3'])
    // The results of the earlier loads are discarded.
    logs[0]?.read.resolve()
    logs[1]?.read.resolve()
    await time.advance(0)
    expect(shards.existingShardOf('c')).toBe(present)
    expect(keysOf(present)).toEqual(['c3'])
    expect(activated).toEqual([present])
    expect(() => first.checkActive()).toThrow(expect.objectContaining({ code: 'NOT_COORDINATOR' }))
  })

  it('are dropped with their waiting requests when leadership is lost', async () => {
    const { shards, logs, partition, metadata, time } = setUp()
    const shard = shards.existingShardOf('c')
    logs[0]?.read.resolve()
    await time.advance(0)
    const change = add(shard, 'c1')
    partition.isLeader = false
    metadata.leader = 2
    expect(() => shards.existingShardOf('c')).toThrow(expect.objectContaining({ code: 'NOT_COORDINATOR' }))
    logs[0]?.onCommitted?.(new TidemarkError('NOT_LEADER'))
    await expect(change).rejects.toMatchObject({ code: 'NOT_COORDINATOR' })
    await expect(add(shard, 'c1')).rejects.toMatchObject({ code: 'NOT_COORDINATOR' })
    expect(shards.active()).toEqual([])
  })

  it('are reloaded after a rolled-back write, but not after a write with an unknown outcome', async () => {
    const { shards, logs, time } = setUp()
    const shard = shards.existingShardOf('c')
    logs[0]?.read.resolve()
    await time.advance(0)
    const slow = add(shard, 'c1')
    logs[0]?.onCommitted?.(new TidemarkError('REQUEST_TIMED_OUT'))
    await expect(slow).rejects.toMatchObject({ code: 'REQUEST_TIMED_OUT' })
    expect(shard.isActive).toBe(true)
    expect(shard.entities.get('c1')?.value).toBe(2)
    const undone = add(shard, 'c1')
    logs[0]?.onCommitted?.(new TidemarkError('DISK_FULL'))
    await expect(undone).rejects.toMatchObject({ code: 'COORDINATOR_LOAD_IN_PROGRESS' })
    expect(shard.isActive).toBe(false)
    shards.review()
    const next = shards.existingShardOf('c')
    expect(next).not.toBe(shard)
    logs[1]?.read.resolve()
    await time.advance(0)
    // The reloaded shard has the value that is stored in the log.
    expect(next.entities.get('c1')?.value).toBe(1)
  })

  it('are reloaded after a rolled-back write that no request waits for', async () => {
    const { shards, logs, time } = setUp()
    const shard = shards.existingShardOf('c')
    logs[0]?.read.resolve()
    await time.advance(0)
    const slow = add(shard, 'c1')
    for (const code of ['REQUEST_TIMED_OUT', 'REQUEST_TIMED_OUT', 'DISK_FULL'] as const) {
      expect(shard.isActive).toBe(true)
      logs[0]?.onCommitted?.(new TidemarkError(code))
    }
    await expect(slow).rejects.toMatchObject({ code: 'REQUEST_TIMED_OUT' })
    expect(shard.isActive).toBe(false)
  })

  it('are reloaded after a delay if the log could not be read', async () => {
    const { shards, logs, time } = setUp()
    const shard = shards.existingShardOf('c')
    logs[0]?.read.reject(new TidemarkError('CORRUPT_LOG'))
    await time.advance(0)
    expect(() => shard.checkActive()).toThrow(expect.objectContaining({ code: 'COORDINATOR_LOAD_IN_PROGRESS' }))
    await time.advance(900)
    expect(logs).toHaveLength(1)
    await time.advance(200)
    expect(logs).toHaveLength(2)
    logs[1]?.read.resolve()
    await time.advance(0)
    expect(keysOf(shards.existingShardOf('c'))).toEqual(['c1'])
  })

  it('are all closed on shutdown, and none is opened afterwards', async () => {
    const { shards, logs, time } = setUp()
    const shard = shards.existingShardOf('c')
    logs[0]?.read.resolve()
    await time.advance(0)
    shards.close(new TidemarkError('SHUTTING_DOWN'))
    expect(() => shard.checkActive()).toThrow(expect.objectContaining({ code: 'SHUTTING_DOWN' }))
    expect(() => shards.existingShardOf('c')).toThrow(expect.objectContaining({ code: 'COORDINATOR_LOAD_IN_PROGRESS' }))
    expect(logs).toHaveLength(1)
  })
})
