/** Records and offsets. */
import type { DescribeLogsRequest, DescribeLogsResponse } from '../../protocol/gen/tidemark/v1/log.ts'
import type { RequestContext } from '../access/request-context.ts'
import { topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import type { MethodTable } from '../records/method.ts'
import { deleteRecords, describeDiskUsage, describeLogs, listOffsets } from '../records/operations/logs.ts'
import { coded } from './coded.ts'
import {
  decodeDeleteRecordsRequest,
  decodeListOffsetsRequest,
  encodeDeleteRecordsResults,
  encodeListOffsetsResults,
  encodeLogDescriptions,
} from './log-codec.ts'

export const LOG_METHODS: MethodTable<Broker, 'Log'> = {
  'Log/Produce': { permissions: [topic('write')] },
  'Log/Fetch': { permissions: [topic('read')] },
  'Log/ProduceStream': { permissions: [topic('write')] },
  'Log/FetchStream': { permissions: [topic('read')] },
  'Log/ListOffsets': { permissions: [topic('describe')], run: coded(decodeListOffsetsRequest, listOffsets, encodeListOffsetsResults) },
  'Log/DeleteRecords': {
    permissions: [topic('delete')],
    run: coded(decodeDeleteRecordsRequest, deleteRecords, encodeDeleteRecordsResults),
  },
  'Log/DescribeLogs': { permissions: [topic('describe')], run: describeLogsOrDisk },
}

async function describeLogsOrDisk(context: RequestContext, broker: Broker, request: DescribeLogsRequest): Promise<DescribeLogsResponse> {
  if (request.diskUsageOnly === true) return { partitions: [], diskUsage: await describeDiskUsage(context, broker) }
  return encodeLogDescriptions(await describeLogs(context, broker, request.topics))
}
