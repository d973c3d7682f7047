/** `tidemark consume -g`: prints records as a member of a group, and commits what it has printed. */
import type { GroupBatch, GroupConsumer, Message, StartPosition, Tidemark } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { TopicPartition } from '../../protocol/ids.ts'
import { note } from '../terminal/output.ts'

export interface GroupReading {
  readonly group: string
  readonly topics: readonly string[] | RegExp
  readonly start: StartPosition | 'committed'
  /** Stop after this many records. */
  readonly most: number
  readonly signal: AbortSignal
  /** Print nothing but the records. */
  readonly isQuiet: boolean
  readonly print: (messages: readonly Message<Buffer, Buffer>[]) => Promise<void>
}

export async function consumeAsMember(tm: Tidemark, reading: GroupReading): Promise<void> {
  const { group, topics, start, most, signal, isQuiet, print } = reading
  let left = most
  if (left === 0) return
  // A batch counts as handled once the next one is asked for. Commits are under way while reading goes on.
  await using member = tm.consumer<Buffer, Buffer>(topics, { group, start, signal, commit: 'handled' })
  member.on('lost', ({ partitions }) => sayLost(partitions))
  if (!isQuiet) {
    sayOnceIdle(member, group)
    sayPaused(member, group)
  }
  for await (const batch of member.batches()) {
    const wanted = batch.messages.slice(0, left)
    await print(wanted)
    left -= wanted.length
    if (left > 0) continue
    await commitLast(member, batch, wanted)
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
    sayLost([last])
  }
}

function sayLost(partitions: readonly TopicPartition[]): void {
  const names = partitions.map(({ topic, partition }) => `${topic}-${partition}`).join(', ')
  note(`${names} moved to another member, or the group was reset: what was printed of it last may come again`)
}

function sayPaused(member: GroupConsumer<Buffer, Buffer>, group: string): void {
  member.on('paused', ({ isPaused }) => note(isPaused ? `group ${group} is paused: this member waits` : `group ${group} goes on`))
}

function sayOnceIdle(member: GroupConsumer<Buffer, Buffer>, group: string): void {
  const stop = member.on('idle', ({ isIdle }) => {
    if (!isIdle) return
    note(`group ${group} has more members than partitions: this one has none, and waits until it is needed`)
    stop()
  })
}
