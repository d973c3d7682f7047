/** Keeps records out of an AMQP queue that an `if-empty` deletion may have found empty. See `../exchanges/queue/deletion.ts`. */
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import type { StoredQueue } from '../../protocol/gen/tidemark/v1/topology.ts'
import type { Partition } from '../partitions/partition.ts'
import { sealed } from '../partitions/partition-errors.ts'

export interface QueueDeletionDeps {
  readonly view: MetadataView
  readonly exchanges: { keepQueue(queue: StoredQueue): void }
}

/** Throws a retriable error while such a deletion is announced, and starts to cancel it. The append must follow synchronously. */
export function checkQueueDeletion({ view, exchanges }: QueueDeletionDeps, partition: Partition): void {
  const { queues } = view.image.topology
  const queue = queues.size === 0 ? undefined : queues.get(partition.topic)
  if (queue?.deletionCondition !== 'empty' || queue.id !== partition.topicId) return
  exchanges.keepQueue(queue)
  throw sealed(partition.name)
}
