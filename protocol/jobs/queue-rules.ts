/** How the settings of a topic apply to the leases of one of its queues. */
import type { TopicConfig } from '../settings/topic-config.ts'

/** The maximum number of jobs that a retired worker id can keep. */
export const RECEIVED_OFFSETS_MAX = 200_000

export interface LeaseRules {
  /** The last holder of a lease can settle or extend the job until it is leased again. */
  readonly allowsLateSettlement: boolean
  /** Every lease expiry is a failed attempt, and no job is delivered alone. */
  readonly countsEveryExpiry: boolean
  /** The current `maxReceiveCount`, or infinity without a redrive policy. Set only for the group of an SQS queue. */
  readonly sqsReceivesMax?: number
}

/** The group whose queue the SQS API serves. */
export function sqsGroupOf(topic: string): string {
  return `sqs.${topic}`
}

/** The group of an SQS queue always follows the rules of SQS, so marking an existing topic does not affect its other groups. */
export function leaseRulesOf(config: TopicConfig, topic: string, group: string): LeaseRules {
  if (config.sqsQueue !== 'none' && group === sqsGroupOf(topic))
    return { allowsLateSettlement: config.sqsQueue === 'standard', countsEveryExpiry: true, sqsReceivesMax: config.sqsReceivesMax }
  return { allowsLateSettlement: config.allowsLateSettlement, countsEveryExpiry: config.leaseExpiry === 'count' }
}
