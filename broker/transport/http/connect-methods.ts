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
import { coded } from '../../api/coded.ts'
import type { Broker } from '../../broker.ts'
import type { JobResponse } from '../../queues/leader/job-request.ts'
import { listOffsetsAtLeaders, peekJobsAtLeader, workAtLeader } from '../../queues/operations/at-leader.ts'
import type { Method, MethodName } from '../../records/method.ts'
import { handleUnaryFetch } from '../grpc/services/fetch-calls.ts'
import { decodeListOffsetsRequest, encodeListOffsetsResults } from '../../api/log-codec.ts'
import { handleProduce } from '../grpc/services/produce-calls.ts'
import { decodeWorkRequest, encodePeekedJobs, encodeWorkResponse } from '../../queues/operations/work-codec.ts'

/** The operations that replace those of `../../api/` over HTTP. */
export const HTTP_METHODS: Readonly<Partial<Record<MethodName, Method<Broker, never, unknown>>>> = {
  // The gRPC handlers of Produce and Fetch use callbacks, because the streams share them. These wrappers return promises instead.
  'Log/Produce': { run: produceOnce },
  'Log/Fetch': { run: fetchOnce },
  // Over gRPC, a non-leader responds with a leader hint. An HTTP client may be unable to reach the leader, so the node forwards the
  // following calls to the leader itself.
  'Log/ListOffsets': { run: coded(decodeListOffsetsRequest, listOffsetsAtLeaders, encodeListOffsetsResults) },
  'Queues/PeekJobs': {
    run: (...call) =>
      peekJobsAtLeader(...call)
        .catch(TidemarkError.from)
        .then(encodePeekedJobs),
  },
  'Queues/Work': {
    run: async (context, broker, message: WorkRequest) =>
      encodeWorkResponse(message.correlationId, await runWork(context, broker, message).catch(TidemarkError.from)),
  },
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
