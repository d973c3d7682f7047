/** Adds the node's partitions and their budgets to the services that an operation can use. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { AccessServices } from '../access/services.ts'
import type { ByteBudget } from '../limits/backpressure.ts'
import type { Partition } from './partition.ts'
import type { PartitionRegistry } from './partition-registry.ts'
import type { Purgatory } from './purgatory.ts'

/** The replicas on this node in which corruption was detected. */
export interface DamageView {
  readonly foundCount: number
  list(): readonly { readonly topic: string; readonly partition: number; readonly error: TidemarkError }[]
  /** Called on the leader when a replica that should have all committed records is missing some. */
  lacksRecords(partition: Partition, replicaId: number): void
}

export interface PartitionServices extends AccessServices {
  readonly partitions: PartitionRegistry
  readonly purgatory: Purgatory
  readonly damage: () => DamageView | undefined
  /** Whether a consumer may read from this follower now. If so, the node keeps the partition's high watermark current for a while. */
  readonly servesAsFollower: (partition: Partition) => boolean
  /** The memory budget for all unacknowledged produce requests on this node. */
  readonly produceBudget: ByteBudget
  /** The memory budget for the unacknowledged produce requests of the connection from `peer`. */
  connectionBudget(peer: string): ByteBudget
}
