/** Converts the status of the archive to and from its gRPC messages. */
import { fromErrorDetail, toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import type { DescribeArchiveResponse, PartitionArchiveProgress } from '../../protocol/gen/tidemark/v1/archive.ts'
import type { ReportArchiveResponse } from '../../protocol/gen/tidemark/v1/archive_reports.ts'
import type { ArchiveDescription } from '../archive/operations/describe.ts'
import type { NodeProgress, PartitionProgress } from '../archive/progress.ts'

export function encodeDescription({ topics, nodeErrors, point, ...description }: ArchiveDescription): DescribeArchiveResponse {
  return {
    ...description,
    point: point && { ...point, error: toErrorDetail(point.error) },
    topics: topics.map((topic) => ({ ...topic, partitions: topic.partitions.map(withEncodedProgress) })),
    nodeErrors: nodeErrors.map(({ nodeId, error }) => ({ nodeId, error: toErrorDetail(error) })),
  }
}

export function encodeReport({ partitions, error, point, coverage, ...report }: NodeProgress): ReportArchiveResponse {
  return {
    ...report,
    partitions: partitions.map(withEncodedProgress),
    error: toErrorDetail(error),
    point: point && { ...point, error: toErrorDetail(point.error) },
    coverage,
  }
}

export function decodeReport({ partitions, error, point, ...report }: ReportArchiveResponse): NodeProgress {
  return {
    ...report,
    partitions: partitions.map(({ progress, ...one }) => ({
      ...one,
      progress: progress && { ...progress, error: fromErrorDetail(progress.error) },
    })),
    error: fromErrorDetail(error),
    point: point && { ...point, error: fromErrorDetail(point.error) },
  }
}

function withEncodedProgress<Entry extends { readonly progress: PartitionProgress | undefined }>({
  progress,
  ...entry
}: Entry): Omit<Entry, 'progress'> & { readonly progress: PartitionArchiveProgress | undefined } {
  return { ...entry, progress: progress && { ...progress, error: toErrorDetail(progress.error) } }
}
