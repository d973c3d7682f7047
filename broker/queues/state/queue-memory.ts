/** The estimated memory of the parts of a queue's state, for `limits.state_memory`. */
import type { ItemKind } from '../../limits/state-memory.ts'

/** A queue partition without jobs. */
export const QUEUE_BYTES = 5120

/** A block, without its jobs. */
export const BLOCK_BYTES = 640

/** A tracked job without a key, options or failure reason. */
export const JOB: ItemKind = { bytes: 256, isNeeded: false }

/** What a job needs in addition if it is ordered by key, can be superseded, or has options. */
export const JOB_PART_BYTES = 192

/** The memory for each stored byte of the errors of jobs. An error takes more as an object than in its block. */
export const ERROR_MEMORY_FACTOR = 8

/** The lookups of a job that waits for its dependencies. */
export const BLOCKED_JOB_BYTES = 1536

/** A queue needs the ids of its whole deduplication window. */
export const DEDUPE_ID: ItemKind = { bytes: 64, isNeeded: true }

/** A cancellation of a job that is not due yet, or the backlog of a key. */
export const ENTRY_BYTES = 128

/** A key that waits for its rate limit or its pause. */
export const KEY_HOLD_BYTES = 192

/** A job that has failed because of a dependency, and resumes if that is retried. */
export const FAILED_DEPENDENT: ItemKind = { bytes: 384, isNeeded: true }
