/** The names of the files of a partition. */
import { createHash } from 'node:crypto'

export const LOG_SUFFIX = '.log'
export const OFFSET_INDEX_SUFFIX = '.index'
export const TIME_INDEX_SUFFIX = '.timeindex'
export const SNAPSHOT_SUFFIX = '.snapshot'
/** A compacted segment that is still being written. It is not part of the log. */
export const CLEANED_SUFFIX = '.cleaned'
/** A deleted file that may still be read. It is removed later, or at the next start. */
export const DELETED_SUFFIX = '.deleted'
/** The directory of an earlier topic with the same name. */
export const STRAY_SUFFIX = '.stray'

/** Names are cut to this length before a label and a suffix are added, so that they stay legal. */
const ASIDE_NAME_MAX_LENGTH = 200

/** The new name of a directory that has to make room. `label` tells it from others that had the same name. */
export function asideName(name: string, label: string, suffix: string): string {
  return `${name.slice(0, ASIDE_NAME_MAX_LENGTH)}.${label}${suffix}`
}

/** The files of a segment. The indexes can be rebuilt from the first. */
export const SEGMENT_SUFFIXES: readonly string[] = [LOG_SUFFIX, OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX]

export const PARTITION_FILE = 'partition.json'
export const CHECKPOINT_FILE = 'checkpoint.json'
export const LEADER_EPOCHS_FILE = 'leader-epoch-checkpoint'

/** An offset with twenty digits and a suffix. Such names sort like their offsets. */
export function offsetName(offset: number, suffix: string): string {
  return `${String(offset).padStart(20, '0')}${suffix}`
}

/** The offset in a name that `offsetName` made. Undefined for other names. */
export function offsetOfName(name: string, suffix: string): number | undefined {
  if (!name.endsWith(suffix)) return undefined
  const digits = name.slice(0, -suffix.length)
  return /^\d{20}$/.test(digits) ? Number(digits) : undefined
}

/** Which segment a file belongs to. */
export interface SegmentId {
  readonly baseOffset: number
  /** How often compaction has written the segment. Because of it no two files of a log ever have the same name and different bytes. */
  readonly generation: number
}

/** `<offset>.log`, and from the first compaction on `<offset>.<generation>.log`. */
export function segmentName({ baseOffset, generation }: SegmentId, suffix: string): string {
  return offsetName(baseOffset, generation === 0 ? suffix : `.${generation}${suffix}`)
}

/** The segment in a name that `segmentName` made. Undefined for other names. */
export function segmentOfName(name: string, suffix: string): SegmentId | undefined {
  if (!name.endsWith(suffix)) return undefined
  const match = /^(\d{20})(?:\.([1-9]\d{0,14}))?$/.exec(name.slice(0, -suffix.length))
  return match === null ? undefined : { baseOffset: Number(match[1]), generation: Number(match[2] ?? 0) }
}

export function partitionDirectoryName(topic: string, partition: number): string {
  return `${topic}-${partition}`
}

/** Occurs in no topic name, so an alternate directory name is never the plain name of another partition. */
export const ALTERNATE_MARK = '~'

/** A directory name that differs from that of every other partition even if case is ignored. */
export function alternateDirectoryName(topic: string, partition: number): string {
  const digest = createHash('sha256').update(topic).digest('hex').slice(0, 16)
  return `${topic.slice(0, ASIDE_NAME_MAX_LENGTH).toLowerCase()}${ALTERNATE_MARK}${digest}-${partition}`
}
