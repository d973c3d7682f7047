/** The services that the data directory provides to a log and its components. */
import type { Runtime } from '../runtime/runtime.ts'
import type { SharedTime } from '../runtime/shared-time.ts'
import type { AppendDecompressor } from './append-decompressor.ts'
import type { DirectoryHealth } from './directory/directory-health.ts'
import type { Journal } from './journal/journal.ts'
import type { SegmentParts } from './segments/segment.ts'
import type { LogTail } from './tail-cache.ts'
import type { Trash } from './directory/trash.ts'

export interface LogParts extends SegmentParts {
  readonly runtime: Runtime
  readonly time: SharedTime
  readonly decompressor: AppendDecompressor
  readonly health: DirectoryHealth
  readonly journal: Journal
  /** Identifies the log in its journal records. See `directory/partition-directory.ts`. */
  readonly logId: string
  readonly tail: LogTail
  readonly trash: Trash
}
