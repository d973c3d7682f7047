/**
 * The metrics of the dead-letter partitions that this node leads. They are read from the logs, so they cover queues, webhooks and consumer
 * groups alike, and keep their values across restarts and failovers.
 */
import { truncatedCompanionSource } from '../../../protocol/jobs/companion-topics.ts'
import { deadLetterSources } from '../../../protocol/jobs/dead-letters.ts'
import { countOffsets, type Gaps } from '../../../protocol/records/offset-gaps.ts'
import { waitAtMost } from '../../../protocol/retry.ts'
import type { Partition } from '../../partitions/partition.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import { collected, type Family, labelled, type Metrics, type Scrape, unlabelled, worstRows } from '../../telemetry/metrics.ts'

/** How long a scrape waits for the logs. A partition that has not been read by then keeps its previous values. */
const READ_TIMEOUT_MS = 2000

interface DeadLetters {
  readonly topic: string
  readonly partition: number
  readonly highWatermark: number
  readonly gaps: Gaps
  readonly newestMs: number
}

const FAMILIES: readonly Family<DeadLetters>[] = [
  {
    name: 'tidemark_dead_letters_total',
    help: 'Dead letters written to a partition of a dead-letter topic, as its high watermark',
    note: 'It includes resolved letters, and the markers and aborted records of a transactional consumer.',
    type: 'counter',
    read: ({ gaps, highWatermark }) => countOffsets(gaps, 0, highWatermark),
  },
  {
    name: 'tidemark_dead_letter_last_timestamp_seconds',
    help: 'Unix time of the newest dead letter in a partition of a dead-letter topic; 0 if there is none',
    note: "A consumer group's dead letters have the time of the consumer's clock.",
    read: ({ newestMs }) => newestMs / 1000,
  },
]

export const METRICS: Metrics<PartitionServices> = [
  collected(snapshotOf, [
    unlabelled([
      {
        name: 'tidemark_dead_letter_partitions_unnamed',
        help: 'Partitions omitted from the dead-letter metrics because of limits.group_metrics',
        read: ({ unnamedCount }) => unnamedCount,
      },
    ]),
    labelled(({ named }) => named, ['topic', 'partition'], FAMILIES),
  ]),
]

/** The last result for each partition, so that a scrape reads only the logs that have grown. */
const results = new WeakMap<Partition, DeadLetters>()
/** The partitions with a read in progress. Reads must not pile up on a disk that hangs. */
const reads = new WeakMap<Partition, Promise<void>>()

async function snapshotOf(broker: PartitionServices, scrape: Scrape) {
  const { topics } = broker.view.image
  // The name of a dead-letter topic contains the name of its source.
  const sourcesOf = (topic: string): string[] => deadLetterSources(topic).filter((source) => topics.has(source))
  const targets = new Set(topics.values().map(({ config }) => config.deadLetterTopic))
  const partitions = broker.partitions
    .open()
    .filter(
      ({ isLeader, topic }) =>
        isLeader && (targets.has(topic) || sourcesOf(topic).length > 0 || truncatedCompanionSource(topic, ['dead']) !== undefined),
    )
  if (partitions.length === 0) return undefined
  await waitAtMost(broker.runtime.timers, READ_TIMEOUT_MS, Promise.all(partitions.map(refresh)))
  const rows = partitions.flatMap((partition) => results.get(partition) ?? []).filter(({ topic }) => sourcesOf(topic).every(scrape.isShown))
  return { named: worstRows(rows, scrape, ({ newestMs }) => newestMs), unnamedCount: Math.max(0, partitions.length - scrape.max) }
}

async function refresh(partition: Partition): Promise<void> {
  if (results.get(partition)?.highWatermark === partition.highWatermark) return
  const read = reads.get(partition) ?? readLog(partition).finally(() => reads.delete(partition))
  reads.set(partition, read)
  await read
}

async function readLog(replica: Partition): Promise<void> {
  const { topic, partition, highWatermark, gaps, log } = replica
  try {
    // A new leader's high watermark may be too low at first, which would look like a counter reset.
    replica.checkWatermarkKnown()
    const newest = await log.offsetOfMaxTimestamp(highWatermark)
    results.set(replica, { topic, partition, highWatermark, gaps, newestMs: newest?.timestampMs ?? 0 })
  } catch {
    // The next scrape tries again. Storage errors are reported by the health metrics.
    results.delete(replica)
  }
}
