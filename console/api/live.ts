/**
 * The live view of a topic, which long-polls for new records. It keeps its offsets across failed requests, so that a retry neither loses
 * nor repeats a record.
 */
import { numberOf, plural } from '../parts/format.ts'
import { backoffMs, isOutOfRange, type Retries, sleep, withRetries } from './failures.ts'
import { countOffsets } from './offsets.ts'
import { type Message, readPage } from './records.ts'
import { type Topic, topicNamed } from './topics.ts'

const PAGE_RECORDS = 200
/**
 * After this many consecutive full pages of records, the live view skips to the end of the topic. Together with `PAUSE_MS`, this bounds the
 * load on the node.
 */
const FULL_PAGES_MAX = 5
const PAUSE_MS = 500

export interface LiveSource {
  readonly topic: string
  /** The next offset of each partition. It is advanced in place, so a view that is switched off and on continues where it stopped. */
  readonly cursor: Map<number, number>
  /** Whether to also read the partitions that are not in `cursor`, such as those added later. They are read from their first record. */
  readonly followsGrowth: boolean
  /** Maximum number of bytes read from each value. */
  readonly valueBytes: number
  readonly filter: readonly string[]
}

export interface LiveListener extends Retries {
  /** Called with each batch of new messages, the oldest first. */
  readonly onMessages: (messages: readonly Message[]) => void
  /** Called with the reason when records were skipped. */
  readonly onSkip: (reason: string) => void
}

/** Polls for new records and passes them to `listener`, until the signal aborts. Rejects if an error occurs that a retry cannot fix. */
export async function followRecords(source: LiveSource, listener: LiveListener): Promise<void> {
  const { signal, onMessages, onSkip } = listener
  for (let fullPages = 0; !signal.aborted; await sleep(PAUSE_MS)) {
    const isBehind = fullPages >= FULL_PAGES_MAX
    if (isBehind) onSkip('Some messages were skipped, because they arrived faster than the live view shows them.')
    try {
      // A retry does not wait for records, so that the error disappears as soon as the cluster has recovered.
      const { messages, cursor } = await withRetries(listener, (limited, isRetry) =>
        readPage(source.topic, queryOf(source, isBehind, !isBehind && !isRetry), limited, source.filter),
      )
      if (signal.aborted) return
      for (const [partition, offset] of cursor) source.cursor.set(partition, offset)
      fullPages = messages.length < PAGE_RECORDS ? 0 : fullPages + 1
      if (messages.length > 0) onMessages(messages)
    } catch (error) {
      if (!isOutOfRange(error)) throw error
      const topic = await withRetries(listener, (limited) => topicNamed(source.topic, limited))
      if (!signal.aborted && !moveIntoRange(source, topic, onSkip)) await sleep(backoffMs(1))
    }
  }
}

function queryOf({ cursor, followsGrowth, valueBytes }: LiveSource, fromEnd: boolean, mayWait: boolean): Record<string, string> {
  return {
    partition: followsGrowth ? 'all' : [...cursor.keys()].join(),
    from: fromEnd ? 'latest' : [...cursor].map((position) => position.join(':')).join(),
    limit: String(PAGE_RECORDS),
    wait: mayWait ? '20s' : '0s',
    preview: String(valueBytes),
  }
}

/**
 * Moves each out-of-range offset of the cursor to the nearest offset that exists. Returns false if no offset has moved, which happens if
 * the leader of the affected partition has not responded.
 */
function moveIntoRange({ cursor, followsGrowth }: LiveSource, { partitions }: Topic, onSkip: LiveListener['onSkip']): boolean {
  let hasMoved = false
  for (const { about, log } of partitions) {
    const partition = numberOf(about.partition)
    const offset = cursor.get(partition) ?? (followsGrowth ? 0 : undefined)
    if (log === undefined || offset === undefined) continue
    const valid = Math.min(Math.max(offset, numberOf(log.logStartOffset)), numberOf(log.highWatermark))
    if (valid === offset) continue
    cursor.set(partition, valid)
    hasMoved = true
    onSkip(
      valid > offset
        ? `The live view missed ${plural(countOffsets(log.gaps, offset, valid), 'deleted message')} of partition ${partition}.`
        : `Partition ${partition} was truncated to offset ${valid}.`,
    )
  }
  return hasMoved
}
