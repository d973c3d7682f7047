/** The rules of `backlog.max.records` that clients and nodes share. */

/**
 * The number of records at which tidemark's writers end a batch. A leader accepts a whole batch while the backlog is below the limit, so
 * this is the amount by which they can exceed it.
 */
export function batchRecordsMax(backlogMaxRecords: number): number {
  return Math.ceil(backlogMaxRecords / 10)
}
