/** The `Queues` service. The unary `Work` call and the worker streams share one handler. */
import type * as grpc from '@grpc/grpc-js'
import { checkAllNodesSupport } from '../../../../controller/metadata/feature-levels.ts'
import { TidemarkError } from '../../../../protocol/errors.ts'
import type {
  PurgeQueuesRequest,
  PurgeQueuesResponse,
  QueuesServer,
  WorkRequest,
  WorkResponse,
} from '../../../../protocol/gen/tidemark/v1/queues.ts'
import { audited } from '../../../access/audit/audited.ts'
import type { RequestContext } from '../../../access/request-context.ts'
import type { Broker } from '../../../broker.ts'
import { ReadLease } from '../../../limits/read-memory.ts'
import { invalidRequest } from '../../../limits/request-checks.ts'
import { ResponseShare } from '../../../limits/response-memory.ts'
import { COMPLETE_PURGE, QUEUE_DELETION, QUEUE_FILTER_CHANGE, QUEUE_PURGE, QUEUE_RESET } from '../../../queues/audit-changes.ts'
import { describeQueues, peekJobs } from '../../../queues/operations/describe-queues.ts'
import { freePurged } from '../../../queues/operations/free-dedupe.ts'
import { memoryOfJobs } from '../../../queues/operations/job-search.ts'
import { purgeQueues } from '../../../queues/operations/purge-queues.ts'
import { work } from '../../../queues/operations/queues.ts'
import { deleteQueue, resetQueue, setQueueFilter } from '../../../queues/operations/reset-queues.ts'
import type { StreamCall } from '../../stream-call.ts'
import { abortCall, GrpcContext, handlersFor, same, unary } from '../calls.ts'
import { LongPollStream, type RequestHandler } from '../long-poll-stream.ts'
import {
  decodeResetRequest,
  decodeWorkRequest,
  encodePeekedJobs,
  encodePurgeResults,
  encodeQueueDescriptions,
  encodeWorkResponse,
} from './queue-codec.ts'
import { statusOf } from '../status.ts'

/**
 * Handles a worker's request to lease and settle jobs. An error is returned in the response instead of failing the stream, so that the
 * stream's other requests continue.
 */
const handleWork: RequestHandler<WorkRequest, WorkResponse> = (context, broker, memory, message, { respond }) => {
  const { correlationId } = message
  try {
    return work(context, broker, memory, decodeWorkRequest(message), (result) =>
      TidemarkError.is(result)
        ? respond(encodeWorkResponse(correlationId, result), 0)
        : respond(encodeWorkResponse(correlationId, result), result.bytes, memoryOfJobs(result.jobs)),
    )
  } catch (error) {
    respond(encodeWorkResponse(correlationId, TidemarkError.from(error)), 0)
    return undefined
  }
}

/** Also ends the worker's leases early if it exits. Unary calls are exempt, because each may use a new connection. */
const handleStreamedWork: typeof handleWork = (context, broker, memory, message, responder) => {
  const pending = handleWork(context, broker, memory, message, responder)
  if (broker.disconnects === undefined || pending === undefined) return pending
  const { group, topic, partition, worker, leaving } = message
  const client = JSON.stringify([group, topic, partition, worker])
  // If this fails, the leases expire at their usual time.
  const expire = (): void => void broker.queues.expireLeases(group, { topic, partition }, worker).catch(() => {})
  if (leaving) broker.disconnects.forget(client)
  else broker.disconnects.watch(client, context.peer, expire)
  return pending
}

/**
 * Counts the decoded records of a unary response against `limits.read_memory` until the call has ended. grpc-js reports the end of a call
 * with the `cancelled` event.
 */
function holdUntilSent(
  { readMemory }: Broker,
  call: Pick<grpc.ServerUnaryCall<unknown, unknown>, 'cancelled' | 'once'>,
  bytes: number,
): void {
  if (call.cancelled) return
  const lease = new ReadLease(readMemory)
  lease.resize(bytes)
  lease.awaitClient(() => abortCall(call))
  call.once('cancelled', () => lease.resize(0))
}

async function purge(context: RequestContext, broker: Broker, request: PurgeQueuesRequest): Promise<PurgeQueuesResponse> {
  const { topic, group, freeDedupe } = request
  if (freeDedupe !== true) return purgeJobs(context, broker, request)
  checkAllNodesSupport(broker.view.image, 'job-retries')
  const response = await purgeJobs(context, broker, request)
  for (const { partition, error } of response.partitions) if (error === undefined) await freePurged(broker, { topic, group, partition })
  return { ...response, freeDedupe }
}

async function purgeJobs(context: RequestContext, broker: Broker, request: PurgeQueuesRequest): Promise<PurgeQueuesResponse> {
  if (request.complete !== true) return encodePurgeResults(await audited(purgeQueues, QUEUE_PURGE)(context, broker, request))
  if (request.partitions.length > 0) throw invalidRequest('a complete purge applies to all partitions, so partitions must be empty')
  const { purgeCompletely } = await import('../../../schedules/operations/complete-purge.ts')
  const result = await audited(purgeCompletely, COMPLETE_PURGE)(context, broker, request)
  return { ...result, ...encodePurgeResults(result.partitions) }
}

export function createQueueStreams(broker: Broker) {
  return {
    workStream: (call: StreamCall<WorkRequest, WorkResponse>): void => new LongPollStream(broker, call, handleStreamedWork).start(),
  }
}

export function createQueuesService(
  broker: Broker,
): Pick<QueuesServer, 'work' | 'describeQueues' | 'peekJobs' | 'purgeQueues' | 'resetQueue' | 'deleteQueue'> {
  const handle = handlersFor(broker)
  return {
    describeQueues: handle(same, describeQueues, encodeQueueDescriptions),
    peekJobs: unary(async (request, call) => {
      const jobs = await peekJobs(new GrpcContext(call, broker), broker, request).catch(TidemarkError.from)
      if (!TidemarkError.is(jobs)) holdUntilSent(broker, call, memoryOfJobs(jobs))
      return encodePeekedJobs(jobs)
    }),
    purgeQueues: handle(same, purge, same),
    resetQueue: handle(
      decodeResetRequest,
      (context, _, request) =>
        'filter' in request
          ? audited(setQueueFilter, QUEUE_FILTER_CHANGE)(context, broker, request).then(() => [])
          : audited(resetQueue, QUEUE_RESET)(context, broker, request),
      (partitions) => ({ partitions }),
    ),
    deleteQueue: handle(same, audited(deleteQueue, QUEUE_DELETION), () => ({})),
    work: (call, callback) => {
      const memory = new ResponseShare(broker.responseMemory, broker.config.limits.fetchBytesMax)
      const pending = handleWork(new GrpcContext(call, broker), broker, memory, call.request, {
        respond: (response, bytes, decodedBytes = 0) => {
          holdUntilSent(broker, call, decodedBytes)
          callback(null, response)
          memory.release(bytes)
        },
        fail: (error) => callback(statusOf(error)),
      })
      call.on('cancelled', () => pending?.cancel())
    },
  }
}
