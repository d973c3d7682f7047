/** The `Log` service. The unary and streaming variants of produce and fetch share their handlers. */
import type { DescribeLogsRequest, DescribeLogsResponse } from '../../../../protocol/gen/tidemark/v1/log.ts'
import type { LogHandlers } from '../../../../protocol/grpc/log-codec.ts'
import type { RequestContext } from '../../../access/request-context.ts'
import type { Broker } from '../../../broker.ts'
import { deleteRecords, describeDiskUsage, describeLogs, listOffsets } from '../../../records/operations/logs.ts'
import { GrpcContext, handlersFor, same } from '../calls.ts'
import { FetchStream, handleUnaryFetch } from './fetch-calls.ts'
import {
  decodeDeleteRecordsRequest,
  decodeListOffsetsRequest,
  encodeDeleteRecordsResults,
  encodeListOffsetsResults,
  encodeLogDescriptions,
} from './log-codec.ts'
import { handleProduce, ProduceStream } from './produce-calls.ts'
import { statusOf } from '../status.ts'
import { streamCallOf } from '../stream-call.ts'

export function createLogService(broker: Broker): LogHandlers {
  const handle = handlersFor(broker)
  return {
    produce: (call, callback) => {
      handleProduce(
        new GrpcContext(call, broker),
        broker,
        call.request,
        (response) => callback(null, response),
        (error) => callback(statusOf(error)),
      )
    },
    fetch: (call, callback) => {
      const pending = handleUnaryFetch(
        new GrpcContext(call, broker),
        broker,
        call.request,
        (response) => callback(null, response),
        (error) => callback(statusOf(error)),
      )
      call.on('cancelled', () => pending?.cancel())
    },
    produceStream: (call) => new ProduceStream(broker, streamCallOf(call, broker)).start(),
    fetchStream: (call) => new FetchStream(broker, streamCallOf(call, broker)).start(),
    listOffsets: handle(decodeListOffsetsRequest, listOffsets, encodeListOffsetsResults),
    deleteRecords: handle(decodeDeleteRecordsRequest, deleteRecords, encodeDeleteRecordsResults),
    describeLogs: handle(same, describeLogsOrDisk, same),
  }
}

async function describeLogsOrDisk(context: RequestContext, broker: Broker, request: DescribeLogsRequest): Promise<DescribeLogsResponse> {
  if (request.diskUsageOnly === true) return { partitions: [], diskUsage: await describeDiskUsage(context, broker) }
  return encodeLogDescriptions(await describeLogs(context, broker, request.topics))
}
