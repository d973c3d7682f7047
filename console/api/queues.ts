/** Queues, summed over their partitions. */
import type { QueueDescription, QueueWarning } from '../../protocol/gen/tidemark/v1/queues.ts'
import { numberOf } from '../parts/format.ts'
import { call, type Json } from './call.ts'
import { reportGap } from './gaps.ts'

export type QueueName = Pick<Queue, 'topic' | 'group'>
export type QueuePartition = Json<QueueDescription>

/**
 * A queue is one group of workers on one topic. Its counts are summed over the partitions, and are defined by `QueueDescription` in
 * queues.proto.
 */
export interface Queue {
  readonly topic: string
  readonly group: string
  readonly ready: number
  readonly delayed: number
  readonly leased: number
  readonly completed: number
  readonly failed: number
  readonly deadLettered: number
  readonly expired: number
  readonly compacted: number
  readonly purged: number
  readonly filtered: number
  readonly superseded: number
  /** The part of `ready` that has not been tested against the queue's filter yet. */
  readonly unchecked: number
  readonly cancelled: number
  /** The part of `ready` that is waiting for dependencies. */
  readonly blocked: number
  readonly duplicates: number
  readonly overdue: number
  readonly oldestAgeMs: number
  /** When a job was last completed, in milliseconds since 1970. 0 if none has been. */
  readonly lastCompletedMs: number
  /** When a job was last dead-lettered, in milliseconds since 1970. 0 if none has been. */
  readonly lastDeadLetterMs: number
  readonly isPaused: boolean
  /** One warning per code, taken from the first partition that has it. `others` is the number of further partitions with that code. */
  readonly warnings: readonly (QueueWarning & { readonly others: number })[]
}

/** Describes the partitions of the queue with the given topic and group, or of all queues if `name` is empty. */
export async function queuePartitionsOf(
  name: { readonly topic?: string; readonly group?: string },
  signal: AbortSignal,
): Promise<readonly QueuePartition[]> {
  const { queues } = await call('Queues', 'describeQueues', name, { signal })
  if (queues.some(({ error }) => error)) reportGap(signal, 'Ready jobs are not fully counted in partitions whose leader is unavailable.')
  return queues
}

/** The queues of one topic, or of all topics. */
export async function queuesOf(signal: AbortSignal, topic = ''): Promise<readonly Queue[]> {
  return [...Map.groupBy(await queuePartitionsOf({ topic }, signal), queueKey).values()].map(sumOf)
}

/** The number of undelivered delayed records by topic, for one topic or for all. */
export async function delayedCountsOf(signal: AbortSignal, topic = ''): Promise<ReadonlyMap<string, number>> {
  const { topics } = await call('Schedules', 'countDelayedRecords', { topic }, { signal })
  return new Map(topics.map((one) => [one.topic, numberOf(one.waiting) + numberOf(one.due)]))
}

/** Returns a key that identifies a queue. It is unique, because a topic name contains no space. */
export function queueKey({ topic, group }: { readonly topic: string; readonly group: string }): string {
  return `${topic} ${group}`
}

export function sumOf(partitions: readonly QueuePartition[]): Queue {
  type Field = keyof Queue & Exclude<keyof QueuePartition, 'warnings'>
  const sum = (field: Field): number => partitions.reduce((total, one) => total + numberOf(one[field]), 0)
  const max = (field: Field): number => partitions.reduce((most, one) => Math.max(most, numberOf(one[field])), 0)
  const byCode = Map.groupBy(
    partitions.flatMap(({ warnings }) => warnings),
    ({ code }) => code,
  )
  return {
    topic: partitions[0]?.topic ?? '',
    group: partitions[0]?.group ?? '',
    ready: sum('ready'),
    delayed: sum('delayed'),
    leased: sum('leased'),
    completed: sum('completed'),
    failed: sum('failed'),
    deadLettered: sum('deadLettered'),
    expired: sum('expired'),
    compacted: sum('compacted'),
    purged: sum('purged'),
    filtered: sum('filtered'),
    superseded: sum('superseded'),
    unchecked: sum('unchecked'),
    cancelled: sum('cancelled'),
    blocked: sum('blocked'),
    duplicates: sum('duplicates'),
    overdue: sum('overdue'),
    oldestAgeMs: max('oldestAgeMs'),
    lastCompletedMs: max('lastCompletedMs'),
    lastDeadLetterMs: max('lastDeadLetterMs'),
    isPaused: partitions.some(({ paused }) => paused),
    warnings: [...byCode].map(([code, all]) => ({ code, message: all[0]?.message ?? '', others: all.length - 1 })),
  }
}
