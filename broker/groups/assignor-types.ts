/** The input and output of an assignor. */
import type { PartitionKey } from './partition-keys.ts'

/** A member, as input to an assignor. */
export interface Subscriber {
  readonly memberId: string
  /** The sort key of the member. For a static member it is the instance id, which survives a restart. */
  readonly name: string
  /** Ids of the topics to which the member subscribes. */
  readonly topicIds: ReadonlySet<string>
  /** The previous target assignment. It may include deleted partitions, or overlap with the targets of other members. */
  readonly target: ReadonlySet<PartitionKey>
}

/** The partitions assigned to each member, by member id. */
export type Assignment = ReadonlyMap<string, ReadonlySet<PartitionKey>>
