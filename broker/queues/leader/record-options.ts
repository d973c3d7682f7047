/** Reads the job options of a record that the partition leader scans. Pure. */
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import { JOB_HEADERS, type JobHeaders, malformed, parseJobHeaders, tokenOf, validJobHeaders } from '../../../protocol/jobs/job-headers.ts'
import { type JobRef, parseJobId, queueOfId } from '../../../protocol/jobs/job-ids.ts'
import { murmur2 } from '../../../protocol/records/partitioner.ts'
import type { Partition } from '../../partitions/partition.ts'
import { claimOf } from '../deduplication/claim-table.ts'
import { idClaimOf } from '../deduplication/id-claims.ts'
import type { ScannedOptions } from '../state/option-decisions.ts'

/** The additional fields stay on the leader. */
export interface RecordOptions extends ScannedOptions {
  readonly claim?: Buffer | undefined
  /** True if `claim` is for a custom id. */
  readonly hasCustomId?: boolean | undefined
  /** One dependency for each queue that has any. */
  readonly dependencyQueues?: readonly JobRef[] | undefined
}

/** `advancedMs` is how far a test has advanced the clock. */
export function optionsOf(
  { headers, offset, timestampMs }: RecordView,
  partition: Pick<Partition, 'topic' | 'config'>,
  advancedMs = 0,
): RecordOptions | undefined {
  try {
    const parsed = parseJobHeaders(headers, partition.topic)
    if (parsed === undefined) return undefined
    const { dedupe, customId, expiresMs = 0, after, priority } = parsed
    const token = storedTokenOf(parsed, timestampMs)
    const claim = customId === undefined ? dedupe && claimOf(dedupe, offset, timestampMs, token) : idClaimOf(customId, offset, token)
    if (customId !== undefined && claim === undefined) throw malformed(JOB_HEADERS.customId, 'only tidemark sets it')
    return {
      token,
      expiresMs: expiresMs && Math.max(1, expiresMs - advancedMs),
      dropsOverdue: expiresMs > 0 && partition.config.overdueJobs === 'drop',
      hasDependencies: after.length > 0,
      duplicateOf: undefined,
      priority,
      claim,
      hasCustomId: customId !== undefined,
      dependencyQueues: after.length > 0 ? queuesOf(after) : undefined,
    }
  } catch (error) {
    return failingOptions({ headers, timestampMs }, partition.topic, (error as Error).message.toWellFormed())
  }
}

/** The options of a job that is dead-lettered without running. */
export function failingOptions(
  { headers, timestampMs }: Pick<RecordView, 'headers' | 'timestampMs'>,
  topic: string,
  problem: string,
): RecordOptions {
  const token = tokenOf(headers, topic) ?? storedTokenOf(validJobHeaders(headers, topic), timestampMs)
  return { token, expiresMs: 0, dropsOverdue: false, hasDependencies: false, duplicateOf: undefined, problem }
}

/**
 * The token that the queue stores for a job, or else empty. A job that has no id but can have duplicates, or is the redriven copy of a job
 * with an id, gets a token from its record. Such a token is not valid in an id, and is shorter than a timed one.
 */
export function storedTokenOf(headers: JobHeaders | undefined, timestampMs: number): string {
  const { token, originalToken, dedupe } = headers ?? {}
  if (originalToken !== undefined) return copyTokenOf(originalToken)
  return token ?? (dedupe === undefined ? '' : `x${(murmur2(dedupe) >>> 0).toString(36)}${timestampMs.toString(36).slice(-5)}`)
}

/** Whether the record is that of a job with this stored token. Earlier versions have stored none for a redriven copy. */
export function hasStoredToken(headers: JobHeaders | undefined, timestampMs: number, token: string): boolean {
  return storedTokenOf(headers, timestampMs) === token || (token === '' && headers?.originalToken !== undefined)
}

/** The token of a redriven copy of the job with this token, which can itself be a copy. */
export function copyTokenOf(token: string): string {
  return `x${token.slice(-12)}`
}

/** One of the jobs for each of their queues. */
export function queuesOf(ids: readonly string[]): JobRef[] {
  return Array.from(Map.groupBy(ids, queueOfId).values(), ([id]) => parseJobId(id))
}
