/** Records the committed records of a cluster. A topic gets another history when it is recreated or loses records. */
import type { SimCluster } from '../../cluster.ts'
import type { Life } from '../../node.ts'
import { Recorder } from '../recorder.ts'

export class Histories {
  readonly all: { readonly topic: string; readonly topicId: string; readonly recorder: Recorder }[] = []
  /** The highest log start offset so far, by partition name. */
  readonly starts = new Map<string, number>()
  readonly #cluster: SimCluster
  readonly #byTopicId = new Map<string, Recorder>()
  readonly #recordedAt = new WeakMap<Life, number>()

  constructor(cluster: SimCluster) {
    this.#cluster = cluster
    cluster.oracles.also(() => this.#record())
  }

  latest(topic: string): Recorder {
    return this.all.findLast((one) => one.topic === topic)?.recorder ?? new Recorder(this.#cluster, topic)
  }

  /** Ends the topic's history. The next one is read from the start of the log. */
  fork(topic: string): void {
    for (const one of this.all) if (one.topic === topic) this.#byTopicId.delete(one.topicId)
  }

  #record(): void {
    for (const { life } of this.#cluster.nodes) {
      if (life === undefined || !life.process.isAlive || this.#recordedAt.get(life) === life.process.happenings) continue
      this.#recordedAt.set(life, life.process.happenings)
      for (const partition of life.inside?.broker()?.partitions.open() ?? []) {
        const { topic, topicId } = partition
        if (!partition.isLeader || topic.startsWith('__')) continue
        let recorder = this.#byTopicId.get(topicId)
        if (recorder === undefined) {
          this.#byTopicId.set(topicId, (recorder = new Recorder(this.#cluster, topic)))
          this.all.push({ topic, topicId, recorder })
        }
        recorder.follow(partition)
        const { logStartOffset } = partition.log
        if (logStartOffset > 0) this.starts.set(partition.name, Math.max(logStartOffset, this.starts.get(partition.name) ?? 0))
      }
    }
  }
}
