/**
 * A large cluster on virtual time: the real controller on a Raft log with one voter, the real taker of restore points, and stub brokers in
 * three racks. The brokers share the controller's metadata image.
 */
import type { ClusterBackup } from '../../../broker/archive/cluster-backup.ts'
import { PointTaker } from '../../../broker/archive/points/point-taker.ts'
import type { SendStep } from '../../../broker/archive/points/steps.ts'
import type { ArchiveServices } from '../../../broker/archive/services.ts'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import { Controller } from '../../../controller/controller.ts'
import { MemoryRaftStore } from '../../../controller/quorum/memory-raft-store.ts'
import type { MetadataImage, PartitionMetadata } from '../../../controller/metadata/image.ts'
import { openRaftLog, type RaftLog } from '../../../controller/quorum/raft-log.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { sleep } from '../../../protocol/retry.ts'
import { silentLog } from '../../../runtime/node.ts'
import { countingRandom, idOf } from '../../controller/fixtures.ts'
import { VirtualTime } from '../virtual-time.ts'
import { StubBroker } from './broker.ts'

const CONTROLLER_ID = 9000
const FSYNC_MS = 2
const LATENCY_MS = 1
const TIMEOUT_MS = 300_000

export class LargeCluster {
  readonly time = new VirtualTime()
  readonly brokers: StubBroker[] = []
  /** The events that were logged as warnings or errors. */
  readonly warnings: string[] = []
  controller!: Controller
  log!: RaftLog
  taker!: PointTaker
  /** The encoded `RestorePoint` that was stored last. */
  newestPoint: Buffer | undefined
  largestBatchRecords = 0
  /** The number of partitions that a restore point has handed to a new leader. */
  resumedCount = 0
  /** Wraps each turn of the event loop. */
  aroundTurn = (turn: () => Promise<unknown>): Promise<unknown> => turn()
  readonly #warn = (event: string): void => void this.warnings.push(event)
  readonly #runtime = {
    clock: this.time,
    timers: this.time,
    random: countingRandom(1),
    log: { ...silentLog, warn: this.#warn, error: this.#warn },
  }
  #topicCount = 0

  get image(): MetadataImage {
    return this.controller.image
  }

  async start(nodeCount: number): Promise<void> {
    await this.#startController()
    this.taker = this.#createTaker()
    for (let nodeId = 1; nodeId <= nodeCount; nodeId++) {
      const broker = new StubBroker(nodeId, `rack-${nodeId % 3}`, this.time, this.controller)
      this.brokers.push(broker)
      await this.run(broker.start())
    }
  }

  async createTopic(partitions: number): Promise<void> {
    const topics = [{ name: `topic-${this.#topicCount++}`, partitions, replicas: 3, configs: {} }]
    const error = (await this.controller.createTopics({ topics, validateOnly: false })).topics[0]?.error
    if (error !== undefined) throw error
  }

  countPartitions(matches: (state: PartitionMetadata) => boolean): number {
    return this.image.topics.values().reduce((sum, { partitions }) => sum + partitions.filter(matches).length, 0)
  }

  /** Advances the time until `work` has settled. */
  async run<Result>(work: Promise<Result>): Promise<Result> {
    const state = { isSettled: false }
    void Promise.allSettled([work]).then(() => (state.isSettled = true))
    for (const untilMs = this.time.nowMs + TIMEOUT_MS; !state.isSettled;) {
      if (this.time.nowMs > untilMs) throw new Error(`not done within ${TIMEOUT_MS} ms`)
      await this.aroundTurn(() => this.time.step(Number.POSITIVE_INFINITY))
    }
    return work
  }

  async until(what: string, isTrue: () => boolean): Promise<void> {
    for (const untilMs = this.time.nowMs + TIMEOUT_MS; !isTrue(); await this.run(sleep(1000, this.time)))
      if (this.time.nowMs > untilMs) throw new Error(`not within ${TIMEOUT_MS} ms: ${what}`)
  }

  async #startController(): Promise<void> {
    const { time } = this
    const { sessionTimeoutMs, electionTimeoutMs } = defaultNodeConfig()
    const store = new MemoryRaftStore()
    const save = store.save.bind(store)
    store.save = (change) => sleep(FSYNC_MS, time).then(() => save(change))
    const self = { nodeId: CONTROLLER_ID, directoryId: idOf(CONTROLLER_ID), host: 'controller', port: 1 }
    const openTransport = () => ({ send() {}, close: async () => {} })
    const timing = { runtime: this.#runtime, electionTimeoutMs, heartbeatIntervalMs: electionTimeoutMs / 10 }
    this.log = await openRaftLog({ ...self, ...timing, clusterId: () => '', store, openTransport, firstVoters: [self] })
    this.controller = new Controller(this.log, {
      runtime: this.#runtime,
      sessionTimeoutMs,
      recoveryWaitMs: 30_000,
      defaults: { partitions: 1, replicas: 3 },
    })
    let previous = this.image
    this.controller.view.subscribe((image, { changedPartitions }) => {
      const before = previous
      previous = image
      this.largestBatchRecords = Math.max(this.largestBatchRecords, changedPartitions.length)
      time.after(LATENCY_MS, () => {
        for (const { topic, partition } of changedPartitions) {
          const leaders = new Set([before.topics.get(topic.name), topic].map((one) => one?.partitions[partition]?.leader ?? -1))
          for (const id of leaders) this.brokers[id - 1]?.apply(topic, partition)
        }
      })
    })
    this.log.start()
    await this.until('the controller is active', () => this.image.clusterId !== '')
  }

  #createTaker(): PointTaker {
    const { time } = this
    const send: SendStep = async (nodeId, request) => {
      const broker = this.brokers[nodeId - 1]
      await sleep(LATENCY_MS, time)
      if (broker?.isUp !== true) throw new TidemarkError('UNAVAILABLE', `node ${nodeId} is down`)
      const response = await broker.participant.run(request)
      if (request.step === 'resume') this.resumedCount += response.partitions.length
      await sleep(LATENCY_MS, time)
      return response
    }
    const put = async (_key: string, parts: Buffer[]): Promise<void> => void (this.newestPoint = parts.at(-1))
    const node = {
      runtime: this.#runtime,
      view: this.controller.view,
      config: defaultNodeConfig(),
      time: { atMost: () => time.now(), atLeast: () => time.now() },
      catchUp: { requireSync: () => sleep(2 * LATENCY_MS, time) },
    }
    const stores = { signal: new AbortController().signal, at: async () => ({ put, list: () => [] }) }
    const services = { node, stores, failed: () => this.#warn('archive.failed') }
    return new PointTaker(services as unknown as ArchiveServices, { isResponsible: true, contentVersion: 0 } as ClusterBackup, send)
  }
}
