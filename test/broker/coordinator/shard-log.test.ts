import { expect, it } from 'vitest'
import { PartitionShardLog } from '../../../broker/coordinator/shard-log.ts'
import type { Partition } from '../../../broker/partitions/partition.ts'
import { ownTime } from '../../../runtime/shared-time.ts'
import { ReplicaCluster } from '../partitions/replication/replica-cluster.ts'

it('loading a shard fails if the log rolls back records in the meantime, as on a full disk', async () => {
  const cluster = new ReplicaCluster(5, 1)
  await cluster.begin({ 'min.insync.replicas': '1' })
  const [node] = cluster.nodes
  const partition = node?.partition as Partition
  const log = new PartitionShardLog(partition, cluster.runtime, ownTime(cluster.runtime.clock))
  node?.files.inject({ operation: 'write', code: 'ENOSPC' })
  log.append([{ key: Buffer.from('a'), value: Buffer.from('1') }])
  let readCount = 0
  const read = log.replay(
    () => readCount++,
    () => false,
  )
  await expect(cluster.run(read)).rejects.toMatchObject({ code: 'STORAGE_FAILED' })
  expect(readCount).toBe(1)
})
