import { partitionForKey } from '../../protocol/records/partitioner.ts'

/** Appends a space and a number to `key`, so that it belongs to this one of `count` partitions of a new topic. */
export function keyIn(partition: number, count: number, key: string): string {
  for (let number = 0; ; number++)
    if (partitionForKey('murmur2', Buffer.from(`${key} ${number}`), count) === partition) return `${key} ${number}`
}
