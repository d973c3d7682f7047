/**
 * Identifiers and their sentinel values.
 *
 * Offsets are `number` internally and `bigint` in the client API. A partition holds fewer than 2^53 records, which is 285 years at a
 * million records per second, and the codecs reject larger values.
 */

/** The upper bound on offsets. All offset arithmetic stays below it, so that a `number` holds the results exactly. */
export const OFFSET_MAX: number = Number.MAX_SAFE_INTEGER

/** The producer id, epoch and sequence in the batches of a non-idempotent producer. */
export const NO_PRODUCER_ID = -1
export const NO_PRODUCER_EPOCH = -1
export const NO_SEQUENCE = -1

/** The number of batches per producer that a partition tracks to detect duplicates. Also the producer's in-flight limit per partition. */
export const DUPLICATE_WINDOW = 16

/** Sent when the leader epoch is unknown. Disables the epoch check. */
export const NO_LEADER_EPOCH = -1

/** A partition, identified by topic name. Names can be reused; only the topic id is unique. */
export interface TopicPartition {
  readonly topic: string
  readonly partition: number
}

/** 128 random bits as 22 characters of URL-safe base64, the form of topic, cluster and directory ids. */
export function encodeUuid(bytes: Buffer): string {
  return bytes.toString('base64url')
}

/** Decodes the topic id of a request. Undefined if the request identifies the topic by name only. */
export function topicIdOf(bytes: Buffer): string | undefined {
  return bytes.length === 0 ? undefined : encodeUuid(bytes)
}

/** Whether `text` has the format of `encodeUuid`. */
export function isUuid(text: string): boolean {
  return /^[A-Za-z0-9_-]{22}$/.test(text)
}
