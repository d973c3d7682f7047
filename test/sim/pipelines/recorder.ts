/** Records the history of a topic. It reads each committed record from the leader's log at once, before compaction can remove it. */
import type { Partition } from '../../../broker/partitions/partition.ts'
import { readLocalBatches } from '../../../broker/records/read-batches.ts'
import { readLastOffset } from '../../../protocol/records/batch-header.ts'
import { readRecords } from '../../../protocol/records/batch-reader.ts'
import type { SimCluster } from '../cluster.ts'
import type { Entry, Offsets } from './outcome.ts'

export class Recorder {
  readonly history: Entry[] = []
  /** The offsets that were deleted before they could be read. Retention does not wait for open transactions. */
  readonly unread: { readonly partition: number; readonly from: number; readonly upTo: number }[] = []
  readonly #cluster: SimCluster
  readonly #topic: string
  readonly #positions: number[] = []
  /** The replicas with a read in progress. A read never ends if its node is killed, so it must not block reads from other replicas. */
  readonly #reading = new WeakSet<Partition>()

  constructor(cluster: SimCluster, topic: string) {
    this.#cluster = cluster
    this.#topic = topic
  }

  /** The offsets up to which the history is complete. They are at most the last stable offsets. */
  get positions(): Offsets {
    return [...this.#positions]
  }

  /** The highest high watermarks so far. */
  get highWatermarks(): Offsets {
    const { image, oracles } = this.#cluster
    const topic = image.topics.get(this.#topic)
    return topic?.partitions.map((_, number) => oracles.committed(topic.topicId, number)) ?? []
  }

  /** Whether the history has reached the end of every log, which implies that no transaction is open. */
  get isComplete(): boolean {
    return this.highWatermarks.every((_, number) => {
      const leader = this.#cluster.leaderOf(this.#topic, number)
      return leader && this.#cluster.partitionOf(leader, this.#topic, number)?.log.logEndOffset === (this.#positions[number] ?? 0)
    })
  }

  /** Must be called for each leader of the topic after every event of its node. */
  follow(leader: Partition): void {
    if (leader.stableOffset <= (this.#positions[leader.partition] ?? 0) || this.#reading.has(leader)) return
    this.#reading.add(leader)
    // A read fails if its replica closes. The next leader is then read from the same offset.
    const done = (): void => void this.#reading.delete(leader)
    this.#read(leader).then(done, done)
  }

  async #read(leader: Partition): Promise<void> {
    const { partition, stableOffset } = leader
    const visibleMs = this.#cluster.time.nowMs
    const from = Math.max(this.#positions[partition] ?? 0, leader.records.logStartOffset)
    const batches = await readLocalBatches(leader, from, 1 << 20, stableOffset)
    const records = (await Promise.all(batches.map((batch) => readRecords(batch)))).flat()
    const position = this.#positions[partition] ?? 0
    if (from > position) this.unread.push({ partition, from: position, upTo: from })
    for (const { offset, timestampMs, key, value, headers } of records.filter((record) => record.offset >= position)) {
      const texts = Object.fromEntries(headers.map(([name, bytes]) => [name, String(bytes)]))
      this.history.push({ partition, offset, timestampMs, key: String(key), value: value && String(value), headers: texts, visibleMs })
    }
    const last = batches.at(-1)
    this.#positions[partition] = Math.max(position, last === undefined ? stableOffset : readLastOffset(last) + 1)
  }
}
