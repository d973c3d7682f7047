/** Records and offsets. */
import type { DescribeLogsRequest, DescribeLogsResponse } from '../../protocol/gen/tidemark/v1/log.ts'
import type { Internal } from '../../protocol/grpc/entry-errors.ts'
import type { RequestContext } from '../access/request-context.ts'
import { topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import type { MethodTable } from '../records/method.ts'
import { deleteRecords, describeDiskUsage, describeLogs, listOffsets } from '../records/operations/logs.ts'
import { withErrorDetails } from './error-details.ts'
import { decodeListOffsetsRequest, encodeListOffsetsResults } from './log-codec.ts'

export const LOG_METHODS: MethodTable<Broker, 'Log'> = {
  'Log/Produce': { permissions: [topic('write')] },
  'Log/Fetch': { permissions: [topic('read')] },
  'Log/ProduceStream': { permissions: [topic('write')] },
  'Log/FetchStream': { permissions: [topic('read')] },
  'Log/ListOffsets': {
    permissions: [topic('describe')],
    run: async (context, broker, request) => {
      const { partitions } = encodeListOffsetsResults(await listOffsets(context, broker, decodeListOffsetsRequest(request)))
      const advancedMs = broker.queues.testClock?.offsetMs
      return { partitions: advancedMs === undefined ? partitions : partitions.map((result) => ({ ...result, advancedMs })) }
    },
  },
  'Log/DeleteRecords': { permissions: [topic('delete')], run: withErrorDetails(deleteRecords) },
  'Log/DescribeLogs': { permissions: [topic('describe')], run: withErrorDetails(describeLogsOrDisk) },
}

async function describeLogsOrDisk(
  context: RequestContext,
  broker: Broker,
  request: DescribeLogsRequest,
): Promise<Internal<DescribeLogsResponse>> {
  if (request.diskUsageOnly === true) return { partitions: [], diskUsage: await describeDiskUsage(context, broker) }
  return { partitions: await describeLogs(context, broker, request.topics), diskUsage: undefined }
}
