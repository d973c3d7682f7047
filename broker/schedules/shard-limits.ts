/** The limits of one partition of `__scheduled`. Monitoring reads them without loading the feature. */

/** The maximum number of undelivered records. */
export const PENDING_MAX = 10_000_000

/** The memory of an undelivered record: an entry of 24 bytes in each of two indexes, whose chunks are about two thirds full. */
export const PENDING_RECORD_BYTES = 72

export const SCHEDULES_MAX = 10_000
