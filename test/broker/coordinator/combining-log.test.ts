import { expect, it } from 'vitest'
import { PartitionShardLog } from '../../../broker/coordinator/shard-log.ts'
import { CombiningLog } from '../../../broker/journals/combining-log.ts'
import { readLog } from '../../../broker/partitions/log-reads.ts'
import type { Partition } from '../../../broker/partitions/partition.ts'
import { readRecordCount } from '../../../protocol/records/batch-header.ts'
import { ownTime } from '../../../runtime/shared-time.ts'
import { ReplicaCluster } from '../partitions/replication/replica-cluster.ts'

async function open() {
  const cluster = new ReplicaCluster(5, 1)
  await cluster.begin({ 'min.insync.replicas': '1' })
  const partition = cluster.nodes[0]?.partition as Partition
  const state = { rolledBack: 0, hasRoom: true }
  const inner = new PartitionShardLog(partition, cluster.runtime, ownTime(cluster.runtime.clock))
  const log = new CombiningLog(
    inner,
    () => partition.log.logEndOffset - state.rolledBack,
    () => state.hasRoom,
  )
  /** Resolves with the record's end offset, or the code of its error. */
  const write = (bytes: number) => {
    const offset = log.append([{ key: Buffer.alloc(0), value: Buffer.alloc(bytes) }])
    return new Promise((resolve) => log.whenCommitted(offset, (error) => resolve(error?.code ?? offset)))
  }
  const batches = async () =>
    (await cluster.run(readLog(partition.log, 0, partition.log.logEndOffset, 1e6))).map((one) => readRecordCount(one))
  return { cluster, state, write, batches }
}

it('combines the small changes after the first, up to 4 KiB, and keeps their order', async () => {
  const { cluster, write, batches } = await open()
  const sizes = [10, 2000, 2000, 2000, 10, 5000, 10]
  expect(await cluster.run(Promise.all(sizes.map(write)))).toEqual([1, 2, 3, 4, 5, 6, 7])
  expect(await batches()).toEqual([1, 2, 2, 1, 1])
})

it('lets the log itself decide about a change for which it may have no room', async () => {
  const { cluster, state, write, batches } = await open()
  state.hasRoom = false
  await cluster.run(Promise.all([10, 10, 10].map(write)))
  expect(await batches()).toEqual([1, 1, 1])
})

it('writes nothing more once the records before its own are rolled back', async () => {
  const { cluster, state, write, batches } = await open()
  const written = [10, 10, 10].map(write)
  state.rolledBack = 1
  expect(await cluster.run(Promise.all(written))).toEqual([1, 'STORAGE_FAILED', 'STORAGE_FAILED'])
  expect(() => write(10)).toThrow('rolled back')
  expect(await batches()).toEqual([1])
})
