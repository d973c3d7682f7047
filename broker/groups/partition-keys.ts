/** A topic id and a partition number as one string, for use as a key in maps and sets. Pure. */

/** Identifies a partition, in the form `<topic id>/<partition>`. */
export type PartitionKey = string

export const TOPIC_ID_LENGTH = 22

export function partitionKey(topicId: string, partition: number): PartitionKey {
  return `${topicId}/${partition}`
}

export function topicIdOf(key: PartitionKey): string {
  return key.slice(0, TOPIC_ID_LENGTH)
}

export function partitionOf(key: PartitionKey): number {
  return Number(key.slice(TOPIC_ID_LENGTH + 1))
}
