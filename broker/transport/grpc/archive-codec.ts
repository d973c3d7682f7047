/** Converts the status of the archive to and from its gRPC messages. */
import { fromErrorDetail, toErrorDetail } from '../../../protocol/error-wire.ts'
import type { DescribeArchiveResponse, PartitionArchiveProgress } from '../../../protocol/gen/tidemark/v1/archive.ts'
import type { ReportArchiveResponse } from '../../../protocol/gen/tidemark/v1/archive_reports.ts'
import type { ArchiveDescription } from '../../archive/operations/describe.ts'
import type { NodeProgress, PartitionProgress } from '../../archive/progress.ts'

export function encodeDescription({ topics, nodeErrors, ...description }: ArchiveDescription): DescribeArchiveResponse {
  return {
    ...description,
    topics: topics.map((topic) => ({ ...topic, partitions: topic.partitions.map(withEncodedProgress) })),
    nodeErrors: nodeErrors.map(({ nodeId, error }) => ({ nodeId, error: toErrorDetail(error) })),
  }
}

export function encodeReport({ partitions, error, ...report }: NodeProgress): ReportArchiveResponse {
  return { ...report, partitions: partitions.map(withEncodedProgress), error: toErrorDetail(error) }
}

export function decodeReport({ partitions, error, ...report }: ReportArchiveResponse): NodeProgress {
  return {
    ...report,
    partitions: partitions.map(({ progress, ...one }) => ({
      ...one,
      progress: progress && { ...progress, error: fromErrorDetail(progress.error) },
    })),
    error: fromErrorDetail(error),
  }
}

function withEncodedProgress<Entry extends { readonly progress: PartitionProgress | undefined }>({
  progress,
  ...entry
}: Entry): Omit<Entry, 'progress'> & { readonly progress: PartitionArchiveProgress | undefined } {
  return { ...entry, progress: progress && { ...progress, error: toErrorDetail(progress.error) } }
}
