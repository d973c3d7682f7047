/** Tracks the participants of one attempt of a transaction, and the sequence numbers of its partitions. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { ParticipantSet } from '../../protocol/gen/tidemark/v1/transactions.ts'
import { topicIdOf } from '../../protocol/naming/ids.ts'
import { PARTICIPANTS_MAX } from '../../protocol/transactions/limits.ts'
import type { SequenceState } from '../producer/partition-queue.ts'
import type { TransactionIdentity } from './enlistment.ts'

interface WrittenTopic {
  /** The partitions to which a batch may have been sent. */
  readonly sequences: Map<number, SequenceState>
  /** The partitions that have acknowledged a batch. */
  readonly acknowledged: Set<number>
  /** The topic id in the acknowledgements. */
  topicId: Buffer | undefined
}

export class Participants {
  readonly #topics = new Map<string, WrittenTopic>()
  readonly #enlisted: ParticipantSet[] = []
  #count = 0

  /** Adds a consumer group, the partitions of a queue, batches of delayed records, or runs. Throws `LIMIT_EXCEEDED`. */
  enlist(set: ParticipantSet): void {
    this.#reserve(Math.max(1, set.partitions.length + set.delayedBatches.length + set.runs.length))
    this.#enlisted.push(set)
  }

  /** Returns the sequence state of a partition, and adds the partition if it is new. Throws `LIMIT_EXCEEDED`. */
  sequenceOf(name: string, partition: number, { producerId, epoch }: TransactionIdentity): SequenceState {
    const topic = this.#topics.get(name) ?? { sequences: new Map<number, SequenceState>(), acknowledged: new Set(), topicId: undefined }
    let sequence = topic.sequences.get(partition)
    if (sequence === undefined) {
      this.#reserve(1)
      sequence = { id: producerId, epoch, isTransactional: true, nextSequence: 0, isKnown: false }
      topic.sequences.set(partition, sequence)
      this.#topics.set(name, topic)
    }
    return sequence
  }

  /** Records an acknowledged batch. Returns an error if earlier batches were written to a topic that has since been deleted. */
  acknowledge(name: string, partition: number, topicId: Buffer): TidemarkError | undefined {
    const topic = this.#topics.get(name) as WrittenTopic
    topic.acknowledged.add(partition)
    topic.topicId ??= topicId
    if (topic.topicId.equals(topicId)) return undefined
    return new TidemarkError('UNKNOWN_TOPIC_ID', `topic ${name} was deleted and created again during the transaction`)
  }

  /**
   * The participants for `EndTransaction`. A commit omits partitions without an acknowledged batch: their records were repartitioned
   * because the cached metadata described a deleted topic, so they may not exist.
   */
  toSets(isCommit: boolean): ParticipantSet[] {
    const written = Array.from(this.#topics, ([topic, { sequences, acknowledged, topicId }]) => ({
      group: '',
      topic,
      topicId: (isCommit && topicId && topicIdOf(topicId)) || '',
      partitions: [...(isCommit ? acknowledged : sequences.keys())],
      delayedBatches: [],
      runs: [],
    }))
    return [...written, ...this.#enlisted]
  }

  #reserve(count: number): void {
    if (this.#count + count > PARTICIPANTS_MAX)
      throw new TidemarkError(
        'LIMIT_EXCEEDED',
        `a transaction can include at most ${PARTICIPANTS_MAX} partitions and groups; a batch of delayed records or a run counts as one`,
      )
    this.#count += count
  }
}
