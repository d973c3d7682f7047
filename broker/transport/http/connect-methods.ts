/** The gRPC methods that have a different handler over HTTP. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { WorkRequest } from '../../../protocol/gen/tidemark/v1/queues.ts'
import type {
  FetchRequestMessage,
  FetchResponseMessage,
  ProduceRequestMessage,
  ProduceResponseMessage,
} from '../../../protocol/grpc/log-codec.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Broker } from '../../broker.ts'
import type { JobResponse } from '../../queues/leader/job-request.ts'
import { listOffsetsAtLeaders, type PeekRequest, peekJobsAtLeader, workAtLeader } from '../../queues/operations/at-leader.ts'
import { handlersFor, same } from '../grpc/calls.ts'
import { handleUnaryFetch } from '../grpc/services/fetch-calls.ts'
import { decodeListOffsetsRequest, encodeListOffsetsResults } from '../grpc/services/log-codec.ts'
import { handleProduce } from '../grpc/services/produce-calls.ts'
import { decodeWorkRequest, encodePeekedJobs, encodeWorkResponse } from '../grpc/services/queue-codec.ts'

/** Returns the handlers that replace the gRPC ones over HTTP, keyed by service and method, such as `Log/Produce`. */
export function httpMethods(broker: Broker): Readonly<Record<string, unknown>> {
  const handle = handlersFor(broker)
  return {
    // The gRPC handlers of Produce and Fetch use callbacks, because the streams share them. These wrappers return promises instead.
    'Log/Produce': handle(same<ProduceRequestMessage>, produceOnce, same),
    'Log/Fetch': handle(same<FetchRequestMessage>, fetchOnce, same),
    // Over gRPC, a non-leader responds with a leader hint. An HTTP client may be unable to reach the leader, so the node forwards the
    // following calls to the leader itself.
    'Log/ListOffsets': handle(decodeListOffsetsRequest, listOffsetsAtLeaders, encodeListOffsetsResults),
    'Queues/PeekJobs': handle(same<PeekRequest>, (...call) => peekJobsAtLeader(...call).catch(TidemarkError.from), encodePeekedJobs),
    'Queues/Work': handle(
      same<WorkRequest>,
      (context, _, message) => runWork(context, broker, message).catch(TidemarkError.from),
      (result, { correlationId }) => encodeWorkResponse(correlationId, result),
    ),
  }
}

function produceOnce(context: RequestContext, broker: Broker, message: ProduceRequestMessage): Promise<ProduceResponseMessage> {
  return new Promise((resolve, reject) => handleProduce(context, broker, message, resolve, reject))
}

function fetchOnce(context: RequestContext, broker: Broker, message: FetchRequestMessage): Promise<FetchResponseMessage> {
  return new Promise((resolve, reject) => {
    const cancel = (): void => pending?.cancel()
    const respond = (response: FetchResponseMessage): void => {
      context.signal.removeEventListener('abort', cancel)
      resolve(response)
    }
    context.signal.addEventListener('abort', cancel, { once: true })
    const pending = handleUnaryFetch(context, broker, message, respond, reject)
  })
}

/**
 * Runs a queue worker's request on the partition leader. The function is async so that a decoding error also becomes a rejection, which the
 * caller returns in the response, as over gRPC.
 */
async function runWork(context: RequestContext, broker: Broker, message: WorkRequest): Promise<JobResponse> {
  return workAtLeader(context, broker, decodeWorkRequest(message))
}
