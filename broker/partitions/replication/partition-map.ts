/** A map keyed by topic id and partition number. A lookup builds no key string. */

interface PartitionId {
  readonly topicId: string
  readonly partition: number
}

export class PartitionMap<Value> {
  readonly #topics = new Map<string, Map<number, Value>>()

  get({ topicId, partition }: PartitionId): Value | undefined {
    return this.#topics.get(topicId)?.get(partition)
  }

  set({ topicId, partition }: PartitionId, value: Value): void {
    const partitions = this.#topics.get(topicId) ?? new Map<number, Value>()
    this.#topics.set(topicId, partitions.set(partition, value))
  }

  delete({ topicId, partition }: PartitionId): void {
    const partitions = this.#topics.get(topicId)
    if (partitions?.delete(partition) === true && partitions.size === 0) this.#topics.delete(topicId)
  }
}
