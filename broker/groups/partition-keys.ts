/** A topic id and a partition number as one string, for use as a key in maps and sets. Pure. */
import { TidemarkError } from '../../protocol/errors.ts'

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

/** Converts the topic id of a request to text. Throws `INVALID_REQUEST` unless it has 16 bytes. */
export function decodeTopicId(topicId: Buffer): string {
  if (topicId.length !== 16) throw new TidemarkError('INVALID_REQUEST', `a topic id must have 16 bytes, not ${topicId.length}`)
  return topicId.toString('base64url')
}

/** An empty id becomes undefined, which matches any topic with the given name. */
export function decodeOptionalTopicId(topicId: Buffer): string | undefined {
  return topicId.length === 0 ? undefined : decodeTopicId(topicId)
}

export function encodeTopicId(topicId = ''): Buffer {
  return Buffer.from(topicId, 'base64url')
}
