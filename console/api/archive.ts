/** The archive status, and totals over its partitions. */
import type { DescribeArchiveResponse, PartitionArchiveStatus } from '../../protocol/gen/tidemark/v1/archive.ts'
import { numberOf } from '../parts/format.ts'
import type { Json } from './call.ts'

export type ArchiveStatus = Json<DescribeArchiveResponse>
export type PartitionArchive = Json<PartitionArchiveStatus>

export function totalOf(
  partitions: readonly PartitionArchive[],
  read: (partition: PartitionArchive) => number | string | undefined,
): number {
  return partitions.reduce((sum, partition) => sum + numberOf(read(partition)), 0)
}

export function pendingBytesOf(partitions: readonly PartitionArchive[]): number {
  return totalOf(partitions, ({ progress }) => progress?.pendingBytes)
}

/** How long the oldest unarchived record has waited. */
export function lagMsOf(partitions: readonly PartitionArchive[]): number {
  return partitions.reduce((most, { progress }) => Math.max(most, numberOf(progress?.lagMs)), 0)
}

/** The error of the first partition that has one. */
export function errorOf(partitions: readonly PartitionArchive[]): { readonly code: string; readonly message: string } | undefined {
  return partitions.find(({ progress }) => progress?.error)?.progress?.error
}
