/**
 * A broker without logs. It sends what a real one sends to the controller, and runs the real participant of restore points. Every partition
 * is active, so each point uploads all of them.
 */
import type { PartitionArchive } from '../../../broker/archive/partition-archive.ts'
import { PointParticipant } from '../../../broker/archive/points/point-participant.ts'
import { partitionKey } from '../../../broker/archive/points/steps.ts'
import type { Controller } from '../../../controller/controller.ts'
import { EMPTY_ARCHIVE } from '../../../controller/metadata/archives.ts'
import { versionWithLevel } from '../../../controller/metadata/feature-levels.ts'
import type { PartitionMetadata, TopicMetadata } from '../../../controller/metadata/image.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { sleep } from '../../../protocol/retry.ts'
import { requestOf } from '../../controller/fixtures.ts'
import type { VirtualTime } from '../virtual-time.ts'

const HEARTBEAT_MS = 1000
/** The time that a replica needs to catch up. */
export const COPY_MS = 5000
/** The time that a new leader needs to open its log, or to find the end of its archive. */
const READY_MS = 100
const UPLOAD_MS = 1000
const COMMIT_EVERY_MS = 250

const COMPACTOR = { sparseBelow: 0, limit: () => () => {} }
const LOG = { compactor: COMPACTOR, leaderEpochs: { at: () => ({ epoch: 0 }) } }

/** One leader epoch of a partition, with the members of `Partition` and `PartitionArchive` that a participant uses. */
class Led {
  readonly partition
  readonly leaderEpoch: number
  readonly readyAtMs: number
  readonly #broker: StubBroker
  hasEnded = false

  constructor(broker: StubBroker, { topicId, config }: TopicMetadata, partition: number, metadata: PartitionMetadata) {
    this.#broker = broker
    this.partition = { topicId, partition, config, metadata, log: LOG, highWatermark: Number.MAX_SAFE_INTEGER }
    this.leaderEpoch = metadata.leaderEpoch
    this.readyAtMs = broker.time.nowMs + READY_MS
  }

  get hasKnownEnd(): boolean {
    return this.#broker.time.nowMs >= this.readyAtMs
  }

  get points() {
    const endOffset = Math.ceil(this.#broker.time.elapsedMs)
    return { coverage: { changed: true, number: 0 }, cut: { startOffset: 0, stableOffset: endOffset, endOffset } }
  }

  async writePoint(number: number): Promise<string> {
    await this.#broker.upload()
    if (this.hasEnded) throw new TidemarkError('NOT_LEADER')
    return `${this.leaderEpoch}-${number}`
  }
}

export class StubBroker {
  readonly nodeId: number
  readonly rack: string
  readonly time: VirtualTime
  readonly participant: PointParticipant
  readonly #controller: Controller
  readonly #led = new Map<string, Led>()
  /** The partitions with a replica outside the ISR, and when it began to catch up. */
  readonly #lagging = new Map<Led, number>()
  #uploading: Promise<void> | undefined
  #toCommit: Iterator<Led, undefined> = this.#led.values()
  #nodeEpoch = 0
  isUp = true

  constructor(nodeId: number, rack: string, time: VirtualTime, controller: Controller) {
    this.nodeId = nodeId
    this.rack = rack
    this.time = time
    this.#controller = controller
    const led = () => [...this.#led.values()].filter((one) => one.leaderEpoch > 0 || one.hasKnownEnd) as unknown as PartitionArchive[]
    this.participant = new PointParticipant({ nodeId, runtime: { timers: time }, led, omittedTopicIds: () => [] })
  }

  async start(): Promise<void> {
    const request = requestOf(this.nodeId, { rack: this.rack, roles: ['broker'], version: versionWithLevel('0.0.0') })
    this.#nodeEpoch = (await this.#controller.registerNode(request)).nodeEpoch
    await this.#heartbeat()
    this.time.every(HEARTBEAT_MS, () => void (this.isUp && this.#heartbeat()))
  }

  /** Commits a manifest for every partition, and then keeps committing one at a time. */
  async startArchiving(): Promise<void> {
    await this.#commit([...this.#led.values()])
    this.time.every(COMMIT_EVERY_MS, () => {
      const next = this.#toCommit.next().value
      if (next === undefined) this.#toCommit = this.#led.values()
      else if (this.isUp) void this.#commit([next])
    })
  }

  /** Uploads that start together share one timer. */
  upload(): Promise<void> {
    this.#uploading ??= sleep(UPLOAD_MS, this.time).then(() => {
      this.#uploading = undefined
    })
    return this.#uploading
  }

  /** Called for a changed partition that this broker leads, or has led until now. */
  apply(topic: TopicMetadata, partition: number): void {
    const metadata = topic.partitions[partition] as PartitionMetadata
    const key = partitionKey({ topicId: topic.topicId, partition })
    const before = this.#led.get(key)
    if (before !== undefined && before.leaderEpoch !== metadata.leaderEpoch) {
      before.hasEnded = true
      this.#led.delete(key)
      this.#lagging.delete(before)
    }
    if (metadata.leader !== this.nodeId) return
    const led = this.#led.get(key) ?? new Led(this, topic, partition, metadata)
    this.#led.set(key, led)
    led.partition.metadata = metadata
    if (metadata.isr.length < metadata.replicas.length) this.#lagging.set(led, this.time.nowMs)
    else this.#lagging.delete(led)
  }

  async #heartbeat(): Promise<void> {
    const self = { clusterId: '', nodeId: this.nodeId, nodeEpoch: this.#nodeEpoch }
    const { version: metadataVersion, nodes } = this.#controller.image
    await this.#controller.heartbeat({ ...self, metadataVersion, wantFence: false, wantShutdown: false })
    const isAlive = (id: number): boolean => nodes.get(id)?.fenced === false
    const partitions = []
    for (const [led, sinceMs] of this.#lagging) {
      const { topicId, partition, metadata } = led.partition
      const { replicas, isr, leaderEpoch, partitionEpoch } = metadata
      if (this.time.nowMs - sinceMs < COPY_MS || replicas.every((id) => isr.includes(id) || !isAlive(id))) continue
      partitions.push({
        topicId,
        partition,
        leaderEpoch,
        partitionEpoch,
        isr: replicas.filter(isAlive).flatMap((id) => nodes.get(id) ?? []),
      })
    }
    if (partitions.length > 0) await this.#controller.alterPartitions({ ...self, partitions })
  }

  async #commit(all: readonly Led[]): Promise<void> {
    const commits = all.map(({ leaderEpoch, partition: { topicId, partition } }) => {
      const state = { ...EMPTY_ARCHIVE, manifest: '0000000000-0001800000000000', endOffset: this.time.now(), sizeBytes: 2 ** 30 }
      return { topicId, partition, leaderEpoch, state, replacedManifest: '' }
    })
    await this.#controller.commitArchives({ nodeId: this.nodeId, commits })
  }
}
