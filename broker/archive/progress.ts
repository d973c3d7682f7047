/** What a node reports about its archiving, and when that needs an operator's attention. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { PointCoverage } from './points/steps.ts'

/** How long records may wait beyond `archive.every`, which leaves time for the upload. */
const LAG_MARGIN_MS = 60_000

export interface PartitionProgress {
  /** Records can be archived up to this offset. */
  readonly stableOffset: number
  /** Above `stableOffset` while records wait for an open transaction to end. They count as pending. */
  readonly highWatermark: number
  readonly pendingBytes: number
  /** How long the oldest pending record has waited under this leader. */
  readonly lagMs: number
  /** True while a new leader looks for later records in the archive, or loads its log from there. */
  readonly loading: boolean
  readonly error: TidemarkError | undefined
}

export interface MetadataProgress {
  /** When the last snapshot was written, or 0 if this node has written none. */
  readonly archivedMs: number
  /** True if the metadata has changed since. */
  readonly pending: boolean
}

/** `RestorePointStatus` in archive.proto describes the fields. */
export interface PointProgress {
  readonly number: number
  readonly timeMs: number
  readonly currentMs: number
  readonly ageMs: number
  readonly behind: boolean
  readonly error: TidemarkError | undefined
}

export interface PointStatus extends PointProgress {
  readonly pending: boolean
}

export interface PartitionReport {
  readonly topic: string
  readonly partition: number
  readonly progress: PartitionProgress | undefined
  readonly logStartOffset?: number | undefined
}

export interface NodeProgress {
  readonly partitions: readonly PartitionReport[]
  /** Undefined unless this node archives the metadata. */
  readonly metadata: MetadataProgress | undefined
  /** Undefined unless this node takes the restore points. `pending` refers only to the metadata. */
  readonly point?: PointStatus | undefined
  readonly coverage?: PointCoverage | undefined
  /** An error that does not belong to one partition. */
  readonly error: TidemarkError | undefined
  /** The node's `archive.every`. Undefined if it has no `archive.url`. */
  readonly everyMs?: number | undefined
}

export function isBehind(progress: PartitionProgress | undefined, everyMs: number): boolean {
  return progress !== undefined && (progress.error !== undefined || progress.lagMs > everyMs + LAG_MARGIN_MS)
}

/** One interval passes between two points, and the next one may take another to upload. */
export function isPointBehind(ageMs: number, everyMs: number): boolean {
  return ageMs > 2 * everyMs + LAG_MARGIN_MS
}
