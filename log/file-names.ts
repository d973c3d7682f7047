/** The names of the files of a partition. */
import { createHash } from 'node:crypto'

export const LOG_SUFFIX = '.log'
export const OFFSET_INDEX_SUFFIX = '.index'
export const TIME_INDEX_SUFFIX = '.timeindex'
export const SNAPSHOT_SUFFIX = '.snapshot'
export const ABORTED_SUFFIX = '.aborted'
/** Suffix of a compacted segment that is still being written. Such a file is not part of the log. */
export const CLEANED_SUFFIX = '.cleaned'
/** Suffix of a deleted file that may still have readers. The file is removed later, or at the next start. */
export const DELETED_SUFFIX = '.deleted'
/** Suffix added to the directory of a deleted topic when a new topic with the same name needs its path. */
export const STRAY_SUFFIX = '.stray'

/** Names are shortened to this length before a label and suffix are added, to stay within the file name limit. */
const ASIDE_NAME_MAX_LENGTH = 200

/** The name to which a deleted or stray directory is renamed. `label` distinguishes it from earlier directories with the same name. */
export function asideName(name: string, label: string, suffix: string): string {
  return `${name.slice(0, ASIDE_NAME_MAX_LENGTH)}.${label}${suffix}`
}

/** The last component of a directory's path. */
export function directoryName(path: string): string {
  return path.slice(path.lastIndexOf('/') + 1)
}

/** The files of a segment. The indexes can be rebuilt from the `.log` file. */
export const SEGMENT_SUFFIXES: readonly string[] = [LOG_SUFFIX, OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX]

export const PARTITION_FILE = 'partition.json'
export const CHECKPOINT_FILE = 'checkpoint.json'
export const LEADER_EPOCHS_FILE = 'leader-epoch-checkpoint'

/** Returns a file name made of an offset and a suffix. The offset is padded to 20 digits, so that names sort by offset. */
export function offsetName(offset: number, suffix: string): string {
  return `${String(offset).padStart(20, '0')}${suffix}`
}

/** The inverse of `offsetName`. Returns undefined for other names. */
export function offsetOfName(name: string, suffix: string): number | undefined {
  if (!name.endsWith(suffix)) return undefined
  const digits = name.slice(0, -suffix.length)
  return /^\d{20}$/.test(digits) ? Number(digits) : undefined
}

export interface SegmentId {
  readonly baseOffset: number
  /** Number of times compaction has rewritten the segment. It ensures that a file name is never reused for different contents. */
  readonly generation: number
}

/** Returns a segment's file name: `<offset><suffix>`, or `<offset>.<generation><suffix>` once the segment has been compacted. */
export function segmentName({ baseOffset, generation }: SegmentId, suffix: string): string {
  return offsetName(baseOffset, generation === 0 ? suffix : `.${generation}${suffix}`)
}

/** The inverse of `segmentName`. Returns undefined for other names. */
export function segmentOfName(name: string, suffix: string): SegmentId | undefined {
  if (!name.endsWith(suffix)) return undefined
  const match = /^(\d{20})(?:\.([1-9]\d{0,14}))?$/.exec(name.slice(0, -suffix.length))
  return match === null ? undefined : { baseOffset: Number(match[1]), generation: Number(match[2] ?? 0) }
}

export function partitionDirectoryName(topic: string, partition: number): string {
  return `${topic}-${partition}`
}

/**
 * Marks the names from `alternateDirectoryName`. Topic names cannot contain it, so those names never collide with `<topic>-<partition>`.
 */
export const ALTERNATE_MARK = '~'

/** A directory name that differs from that of every other partition even if case is ignored. */
export function alternateDirectoryName(topic: string, partition: number): string {
  const digest = createHash('sha256').update(topic).digest('hex').slice(0, 16)
  return `${topic.slice(0, ASIDE_NAME_MAX_LENGTH).toLowerCase()}${ALTERNATE_MARK}${digest}-${partition}`
}

/** The folder of a data directory that holds the data directories of the machine's additional nodes, named by node id. */
export const ADDITIONAL_NODES_DIRECTORY = 'nodes'
