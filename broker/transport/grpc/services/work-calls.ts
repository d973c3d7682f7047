/** The calls that return jobs. The unary `Work` call and the worker streams share one handler. */
import type * as grpc from '@grpc/grpc-js'
import { TidemarkError } from '../../../../protocol/errors.ts'
import type { PeekJobsRequest, WorkRequest, WorkResponse } from '../../../../protocol/gen/tidemark/v1/queues.ts'
import type { Broker } from '../../../broker.ts'
import { ReadLease } from '../../../limits/read-memory.ts'
import { ResponseShare } from '../../../limits/response-memory.ts'
import { peekJobs } from '../../../queues/operations/peek-jobs.ts'
import { memoryOfJobs } from '../../../queues/operations/job-search.ts'
import { work } from '../../../queues/operations/queues.ts'
import { decodeWorkRequest, encodePeekedJobs, encodeWorkResponse } from '../../../queues/operations/work-codec.ts'
import type { StreamCall } from '../../stream-call.ts'
import { abortCall, GrpcContext } from '../calls.ts'
import { LongPollStream, type RequestHandler } from '../long-poll-stream.ts'
import { statusOf } from '../status.ts'

/**
 * Handles a worker's request to lease and settle jobs. An error is returned in the response instead of failing the stream, so that the
 * stream's other requests continue.
 */
export const handleWork: RequestHandler<WorkRequest, WorkResponse> = (context, broker, memory, message, { respond }) => {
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

export function serveWork(broker: Broker, call: StreamCall<WorkRequest, WorkResponse>): void {
  new LongPollStream(broker, call, handleStreamedWork).start()
}

export function workOnce(
  broker: Broker,
  call: grpc.ServerUnaryCall<WorkRequest, WorkResponse>,
  callback: grpc.sendUnaryData<WorkResponse>,
): void {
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
}

export async function peek(broker: Broker, call: grpc.ServerUnaryCall<PeekJobsRequest, unknown>): Promise<unknown> {
  const jobs = await peekJobs(new GrpcContext(call, broker), broker, call.request).catch(TidemarkError.from)
  if (!TidemarkError.is(jobs)) holdUntilSent(broker, call, memoryOfJobs(jobs))
  return encodePeekedJobs(jobs)
}
