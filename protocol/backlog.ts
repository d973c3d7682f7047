/** The rules of `backlog.max.records` that clients and nodes share. */

/** The topic settings of the backlog limit. They have no cluster-wide default, which would block every topic that has no queue. */
export function isBacklogSetting(key: string): boolean {
  return key === 'backlog.max.records' || key === 'backlog.groups'
}

/**
 * The number of records at which tidemark's writers end a batch. A leader accepts a whole batch while the backlog is below the limit, so
 * this is the amount by which they can exceed it.
 */
export function batchRecordsMax(backlogMaxRecords: number): number {
  return Math.ceil(backlogMaxRecords / 10)
}
