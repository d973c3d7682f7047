/**
 * Combines the small writes that a caller makes at the same time, on different connections, into one batch. A write never waits for
 * another: only those that are ready in the same microtask are combined.
 */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { encodeCaller } from '../../access/forwarded-caller.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { append } from '../append.ts'
import type { NewRecord, TopicWriter, WrittenRecord } from '../topic-writer.ts'

const SHARED_BYTES_MAX = 64 * 1024

const NEVER_ABORTED = new AbortController().signal

export interface SharedWrite {
  readonly context: RequestContext
  readonly topic: TopicMetadata
  /** The writer of this context and topic. */
  readonly writer: Pick<TopicWriter, 'write'>
  readonly records: readonly NewRecord[]
  readonly retryMs: number
}

interface Group {
  readonly records: NewRecord[]
  bytes: number
  readonly written: Promise<WrittenRecord[]>
}

/** The groups that can still be joined on each node, by topic and caller. */
const openGroups = new WeakMap<object, Map<string, Group>>()

/** Like `TopicWriter.write`. The records must have passed the writer's checks, because a batch fails as a whole. */
export async function writeShared(node: object, write: SharedWrite): Promise<WrittenRecord[]> {
  const { context, topic, writer, records, retryMs } = write
  // A backlog limit or the limits of delayed records could refuse a group although some of its writes fit.
  if (Number.isFinite(topic.config.backlogMaxRecords) || records.some(({ due }) => due !== undefined))
    return writer.write(records, { retryMs })
  const bytes = records.reduce((sum, { key, value, headers }) => sum + BatchBuilder.sizeBoundBytes(key, value, headers), 0)
  const open = openGroups.getOrInsertComputed(node, () => new Map())
  // The caller's identity is all that authorization and quotas depend on.
  const key = topic.topicId + encodeCaller(context.access, context.clientId, 0)
  let group = open.get(key)
  if (group === undefined || group.bytes + bytes > SHARED_BYTES_MAX) {
    group = beginGroup(write, () => open.delete(key))
    open.set(key, group)
  }
  group.bytes += bytes
  const end = group.records.push(...records)
  return (await group.written).slice(end - records.length, end)
}

function beginGroup({ writer, records: first, retryMs }: SharedWrite, close: () => void): Group {
  const records: NewRecord[] = []
  const written = Promise.resolve().then(() => {
    close()
    return writer.write(records, records.length > first.length ? { retryMs, append: appendForAll } : { retryMs })
  })
  return { records, bytes: 0, written }
}

/** The first request of a group must not cancel the others when its client disconnects. */
const appendForAll: typeof append = (context, ...rest) => append({ ...context, budget: context.budget, signal: NEVER_ABORTED }, ...rest)
