/**
 * Maps transactional ids and producer ids to partitions of `__transaction_state`. Pure.
 *
 * A Kafka producer's transactional id hashes to its partition. Its producer id is chosen so that the id modulo the partition count is the
 * same partition, which lets a participant find the coordinator from a batch. A producer of the client library is named after its id.
 */
import { partitionForKey } from '../../protocol/records/partitioner.ts'
import { checkLength, invalidRequest } from '../limits/request-checks.ts'

const LIBRARY_PREFIX = '__tidemark-'
const LIBRARY_ID = /^__tidemark-(0|[1-9]\d{0,14})$/

export const TRANSACTIONAL_ID_MAX_LENGTH = 1024

export function libraryId(producerId: number): string {
  return `${LIBRARY_PREFIX}${producerId}`
}

export function shardOfProducer(producerId: number, partitionCount: number): number {
  return producerId % partitionCount
}

export function shardOfId(id: string, partitionCount: number): number {
  const producerId = LIBRARY_ID.exec(id)?.[1]
  return producerId === undefined
    ? partitionForKey('murmur3', Buffer.from(id), partitionCount)
    : shardOfProducer(Number(producerId), partitionCount)
}

/** Throws `INVALID_REQUEST` unless a Kafka producer may use the id. */
export function checkTransactionalId(id: string): void {
  if (id === '') throw invalidRequest('the transactional id is empty')
  checkLength('the transactional id', id, TRANSACTIONAL_ID_MAX_LENGTH)
  if (id.startsWith(LIBRARY_PREFIX)) throw invalidRequest(`transactional ids that start with ${LIBRARY_PREFIX} are reserved`)
}
