/** `tidemark consume -g`: prints records as a member of a consumer group and commits their offsets. */
import { ALL_CONDITIONS } from '../../client/group/settings.ts'
import type { GroupBatch, GroupConsumer, Message, StartPosition, Tidemark } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { TopicPartition } from '../../protocol/naming/ids.ts'
import { note } from '../terminal/output.ts'
import type { Printer } from './consume-print.ts'

export interface GroupConsumeOptions extends Printer {
  readonly group: string
  readonly topics: readonly string[] | RegExp
  readonly start: StartPosition | 'committed'
  /** The conditions of `--filter`, including those that `print` applies. */
  readonly conditions: readonly string[]
  /** Stop after this many records. */
  readonly most: number
  readonly signal: AbortSignal
  /** Print nothing but the records. */
  readonly isQuiet: boolean
}

export async function consumeAsMember(tm: Tidemark, options: GroupConsumeOptions): Promise<void> {
  const { group, topics, start, filter, conditions, most, signal, isQuiet, print } = options
  let left = most
  if (left === 0) return
  const selection = { filter, [ALL_CONDITIONS]: conditions }
  // A batch counts as handled when the next one is requested. Commits run concurrently with reading.
  await using member = tm.consumer<Buffer, Buffer>(topics, { group, start, ...selection, signal, commit: 'handled' })
  member.on('lost', ({ partitions }) => reportLostPartitions(partitions))
  if (!isQuiet) {
    reportFirstIdle(member, group)
    reportPauses(member, group)
  }
  for await (const batch of member.batches()) {
    const printed = await print(batch.messages, left)
    left -= printed.length
    if (left > 0) continue
    await commitLast(member, batch, printed)
    return
  }
}

/** Commits only those records of the last batch that were printed. */
async function commitLast(
  member: GroupConsumer<Buffer, Buffer>,
  batch: GroupBatch<Buffer, Buffer>,
  printed: readonly Message<Buffer, Buffer>[],
): Promise<void> {
  const last = printed.at(-1)
  if (last === undefined) return
  const { topic, partition, offset } = last
  try {
    await (printed.length === batch.messages.length ? batch.commit() : member.commit([{ topic, partition, offset: offset + 1n }]))
  } catch (error) {
    if (!TidemarkError.is(error) || error.code !== 'STALE_MEMBER_EPOCH') throw error
    reportLostPartitions([last])
  }
}

function reportLostPartitions(partitions: readonly TopicPartition[]): void {
  const names = partitions.map(({ topic, partition }) => `${topic}-${partition}`).join(', ')
  note(`lost ${names} to another member or to a group reset: the last records printed may be redelivered`)
}

function reportPauses(member: GroupConsumer<Buffer, Buffer>, group: string): void {
  member.on('paused', ({ isPaused }) => note(isPaused ? `group ${group} is paused; waiting for it to resume` : `group ${group} resumed`))
}

function reportFirstIdle(member: GroupConsumer<Buffer, Buffer>, group: string): void {
  const stop = member.on('idle', ({ isIdle }) => {
    if (!isIdle) return
    note(`group ${group} has more members than partitions, or members with another filter; this member is idle until it is assigned one`)
    stop()
  })
}
