/**
 * Over gRPC, a node that does not lead a partition responds with a leader hint. An HTTP client may not be able to reach the leader, so over
 * HTTP the node routes these calls itself.
 */
import type * as grpc from '@grpc/grpc-js'
import { TidemarkError } from '../../../protocol/errors.ts'
import { QueuesService, type WorkRequest } from '../../../protocol/gen/tidemark/v1/queues.ts'
import { logService } from '../../../protocol/log-codec.ts'
import type { Broker } from '../../broker.ts'
import { listOffsetsAtLeaders, peekJobsAtLeader, workAtLeader } from '../../queues/operations/at-leader.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { JobResponse } from '../../queues/partition-queue.ts'
import { handlersFor, same } from '../grpc/calls.ts'
import { decodeListOffsetsRequest, encodeListOffsetsResults } from '../grpc/log-codec.ts'
import { decodeWorkRequest, encodePeekedJobs, encodeWorkResponse } from '../grpc/queue-codec.ts'
import { decodable } from '../grpc/requests.ts'
import type { ServiceHost } from '../grpc/services.ts'

/** Replaces the handlers that `addServices` has registered for these calls. */
export function addRoutedCalls(host: ServiceHost, broker: Broker): void {
  const handle = handlersFor(broker)
  const handlers: grpc.UntypedServiceImplementation = {
    listOffsets: handle(decodeListOffsetsRequest, listOffsetsAtLeaders, encodeListOffsetsResults),
    peekJobs: handle(same, (...call) => peekJobsAtLeader(...call).catch(TidemarkError.from), encodePeekedJobs),
    work: handle(
      same<WorkRequest>,
      (context, _, message) => runWork(context, broker, message).catch(TidemarkError.from),
      (result, { correlationId }) => encodeWorkResponse(correlationId, result),
    ),
  }
  const { peekJobs, work } = QueuesService
  host.addService(decodable({ listOffsets: logService.listOffsets, peekJobs, work }), handlers)
}

/** Async, so that a decoding error also becomes a rejection. As over gRPC, the error is returned in the response. */
async function runWork(context: RequestContext, broker: Broker, message: WorkRequest): Promise<JobResponse> {
  return workAtLeader(context, broker, decodeWorkRequest(message))
}
