/** What the parts of the archive share on one node. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { ArchiveCommit } from '../../protocol/gen/tidemark/v1/controller.ts'
import type { Semaphore } from '../../runtime/semaphore.ts'
import type { Partition } from '../partitions/partition.ts'
import type { PartitionServices } from '../partitions/services.ts'
import type { Router } from '../records/router.ts'
import type { DownloadCache } from './download-cache.ts'
import type { PointName } from './layout.ts'
import type { Stores } from './stores.ts'

export type ArchiveDeps = Pick<PartitionServices, 'catchUp' | 'config' | 'controller' | 'partitions' | 'runtime' | 'time' | 'view'> & {
  readonly router: Router
}

export interface ArchiveServices {
  readonly node: ArchiveDeps
  readonly stores: Stores
  readonly sharedStore: { readonly isConfirmed: boolean }
  readonly diverged: { add(name: string, description: string, content?: Buffer): Promise<void> }
  readonly cache: DownloadCache
  /** Bounds the objects that are in memory for an upload. */
  readonly uploads: Semaphore
  readonly counters: { uploadedBytes: number; failureCount: number }
  /** Whether the node has an `archive.url`. */
  isActive(): boolean
  /** Whether a restored partition of this cluster still reads objects of the topic. */
  isLender(topicId: string): boolean
  /** Starts the partition's next step without waiting for the periodic check. */
  reviewSoon(partition: Partition): void
  /** The cluster's restore points, from a listing that the partitions share. The newest points may be missing. */
  recentPoints(): Promise<readonly PointName[]>
  /** Resolves once the controller has committed the change. After a rejection it may still take effect. */
  commit(commit: ArchiveCommit): Promise<void>
  /** Logs and counts the failure of a background operation. */
  failed(error: TidemarkError, fields: Readonly<Record<string, unknown>>): void
}

const HOUR_MS = 3_600_000

/** How long an object stays in the store after the manifest has stopped listing it. A restore may still have to copy it. */
export function sweepGraceMs({ archive }: ArchiveDeps['config']): number {
  return Math.min(archive.keptMs, HOUR_MS)
}

/** The interval at which deleted records and topics are purged. */
export function sweepPeriodMs(config: ArchiveDeps['config']): number {
  return Math.max(sweepGraceMs(config), Math.min(config.archive.everyMs, HOUR_MS))
}
