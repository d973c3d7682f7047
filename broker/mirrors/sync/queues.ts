/** Copies the start offsets of the source's queues and share groups at a planned promotion, so that their finished jobs do not run again. */
import type { MirrorTopic } from '../../../controller/metadata/mirror-state.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import { findQueue, type ResetQueuesDeps, resetPartitions } from '../../queues/operations/reset-queues.ts'
import { nodeContext } from '../../records/node-context.ts'
import type { Link } from '../services.ts'
import { sourceError } from '../source.ts'
import { listSourceGroups } from './groups.ts'

/** The copies must be complete. A local queue is only moved forward. Returns the errors. */
export async function copyQueues(broker: ResetQueuesDeps, link: Link, topics: readonly MirrorTopic[]): Promise<string[]> {
  const { groups, errors: problems } = await listSourceGroups(link)
  const names = new Set(topics.map(({ name }) => name))
  const context = nodeContext(link.broker, 'mirrors', { signal: link.signal })
  const copy = async (group: string, brokerId: number): Promise<void> => {
    const offsets = (await (await link.source.broker(brokerId)).queueOffsets(group)).filter(({ topic }) => names.has(topic))
    const error = offsets.find((one) => one.error !== undefined)?.error
    if (error !== undefined) throw sourceError(`the source returned ${error}`)
    for (const [topic, partitions] of Map.groupBy(offsets, (one) => one.topic)) {
      const queue = await findQueue(context, broker, { group, topic }, [])
      const starts = new Map(queue.queues.map(({ partition, startOffset }) => [partition, startOffset]))
      const ahead = partitions.filter(({ partition, offset }) => offset > (starts.get(partition) ?? -1))
      await resetPartitions(context, broker, queue, ahead)
    }
  }
  // Every broker that coordinates a part of a queue lists it.
  const shares = new Map(groups.flatMap(({ group, protocol, brokerId }) => (protocol === 'share' ? [[group, brokerId]] : [])))
  await mapConcurrently([...shares], 8, ([group, brokerId]) =>
    copy(group, brokerId).catch((error: unknown) => problems.push(`cannot copy queue ${group}: ${TidemarkError.from(error).message}`)),
  )
  return problems
}
