/** The answers of the `Replica` service on the wire. Requests are what the operation takes. */
import { toErrorDetail } from '../../../protocol/error-wire.ts'
import type { ReplicaFetchResponseMessage } from '../../../protocol/replica-codec.ts'
import type { ReplicaFetchAnswer } from '../../partitions/operations/replica-fetch.ts'

export function encodeReplicaFetchAnswer(correlationId: number, { error, partitions }: ReplicaFetchAnswer): ReplicaFetchResponseMessage {
  return {
    correlationId,
    error: toErrorDetail(error),
    partitions: partitions.map((result) => ({ ...result, error: toErrorDetail(result.error) })),
  }
}
