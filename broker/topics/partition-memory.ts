/** Applies `limits.state_memory` to new partitions. The node that receives a request stands for all, because replicas are spread evenly. */
import { undrainedBrokers } from '../../controller/metadata/lookup.ts'
import type { TidemarkError } from '../../protocol/errors.ts'
import { PARTITION_BYTES, REPLICA_BYTES, TOPIC_BYTES } from '../limits/state-memory.ts'
import type { NodeServices } from '../membership/services.ts'

export interface AddedPartitions {
  readonly topic: string
  readonly count: number
  readonly replicas: number
}

/** Reserves memory for the partitions until the request ends. Returns the error if there is none. */
export type ReservePartitions = (added: AddedPartitions) => TidemarkError | undefined

export async function withPartitionMemory<Result>(
  { stateMemory, view }: Pick<NodeServices, 'stateMemory' | 'view'>,
  request: (reserve: ReservePartitions) => Promise<Result>,
): Promise<Result> {
  let reservedBytes = 0
  try {
    return await request(({ topic, count, replicas }) => {
      if (count <= 0) return undefined
      const localCount = count * Math.min(1, replicas / Math.max(1, undrainedBrokers(view.image).length))
      const bytes = Math.ceil(TOPIC_BYTES + count * PARTITION_BYTES + localCount * REPLICA_BYTES)
      const refusal = stateMemory.reserve(`create ${count === 1 ? 'a partition' : `${count} partitions`} of topic ${topic}`, bytes)
      if (refusal === undefined) reservedBytes += bytes
      return refusal
    })
  } finally {
    stateMemory.release(reservedBytes)
  }
}
