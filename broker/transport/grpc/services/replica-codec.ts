/** Encodes the responses of the `Replica` service. Its requests need no conversion. */
import { toErrorDetail } from '../../../../protocol/grpc/error-wire.ts'
import type { ReplicaFetchResponseMessage } from '../../../../protocol/grpc/replica-codec.ts'
import type { ReplicaFetchResponse } from '../../../partitions/operations/replica-fetch.ts'

export function encodeReplicaFetchResponse(
  correlationId: number,
  { error, partitions, hasSession }: ReplicaFetchResponse,
): ReplicaFetchResponseMessage {
  return {
    correlationId,
    error: toErrorDetail(error),
    hasSession,
    partitions: partitions.map((result) => ({ ...result, error: toErrorDetail(result.error) })),
  }
}
