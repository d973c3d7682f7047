/** The archive service of a node. It schedules the work of the partitions that the node leads, and reports its progress. */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { ReportArchiveResponse } from '../../protocol/gen/tidemark/v1/archive_reports.ts'
import type { ArchiveCommit } from '../../protocol/gen/tidemark/v1/controller.ts'
import { toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import type { Log, Timer } from '../../runtime/runtime.ts'
import { Semaphore } from '../../runtime/semaphore.ts'
import { Batcher } from '../limits/batcher.ts'
import { quietLog } from '../limits/quiet-log.ts'
import { leadershipError } from '../partitions/partition-errors.ts'
import type { Partition } from '../partitions/partition.ts'
import { ClusterBackup } from './cluster-backup.ts'
import { DivergedEntries } from './diverged.ts'
import { DownloadCache } from './download-cache.ts'
import type { PointName } from './layout.ts'
import { PartitionArchive, type Step } from './partition-archive.ts'
import { RestorePoints } from './points/restore-points.ts'
import { listPoints } from './points/series.ts'
import type { NodeProgress } from './progress.ts'
import { type ArchiveDeps, type ArchiveServices, sweepPeriodMs } from './services.ts'
import { SharedStore } from './shared-store.ts'
import type { OpenStore } from './store/object-store.ts'
import { openStore } from './store/open-store.ts'
import { Stores } from './stores.ts'

const TICK_MS = 1000

const COMMITS_PER_REQUEST_MAX = 1000

/** The number of objects in memory for uploads, 16 MiB each. */
const UPLOADS_MAX = 4

/** How many steps of each kind run at a time. A step that needs only the controller must not wait for one that needs the store. */
const STEPS_MAX: Readonly<Record<Step, number>> = {
  reset: 256,
  release: 256,
  reconcile: 16,
  download: 4,
  upload: 16,
  point: 16,
  sweep: 4,
  adopt: 4,
}

export interface ArchiveStats {
  readonly uploadedBytes: number
  readonly downloadedBytes: number
  readonly failureCount: number
  readonly cacheBytes: number
}

export class Archive implements ArchiveServices {
  readonly node: ArchiveDeps
  readonly stores: Stores
  readonly sharedStore: SharedStore = new SharedStore(this)
  readonly diverged: DivergedEntries = new DivergedEntries(this)
  readonly cache: DownloadCache
  readonly points: RestorePoints
  readonly uploads: Semaphore = new Semaphore(UPLOADS_MAX)
  readonly counters = { uploadedBytes: 0, failureCount: 0 }
  /** Sends the commits of all partitions, with one request in flight. */
  readonly #commits = new Batcher(async (commits: readonly ArchiveCommit[]) => {
    const { results } = await this.node.controller.send('commitArchives', { nodeId: this.node.config.nodeId, commits: [...commits] })
    return new Map(commits.map((commit, at) => [commit, results[at]?.error]))
  }, COMMITS_PER_REQUEST_MAX)
  readonly #backup: ClusterBackup
  readonly #log: Log
  readonly #closed = new AbortController()
  #timer: Timer | undefined
  readonly #unsubscribe: () => void
  /** The partitions for which this node is the elected leader. Those that have waited longest for a step come first. */
  readonly #led = new Map<Partition, PartitionArchive>()
  /** A partition stays here until its step has ended, even if its leader epoch has changed. */
  readonly #running = new Map<Partition, Promise<void>>()
  readonly #stepCounts = new Map<Step, number>()
  /** The partitions whose due steps are all at their limit. */
  readonly #queued = new Set<Partition>()
  /** For each restored topic that still borrows objects, the ids of the topics that own them. */
  readonly #lenders = new Map<string, ReadonlySet<string>>()
  #pointListing: { readonly points: Promise<PointName[]>; readonly untilMs: number } | undefined
  #isBackingUp = false

  constructor(node: ArchiveDeps, open: OpenStore = (options) => openStore(options, node.runtime)) {
    const { runtime, config, view } = node
    this.node = node
    this.stores = new Stores(config, open, this.#closed.signal)
    this.cache = new DownloadCache(runtime, config.limits.archiveCacheBytes)
    this.#backup = new ClusterBackup(this)
    this.points = new RestorePoints(this, this.#backup, () => this.#archivedPartitions())
    this.#log = quietLog(runtime.log, runtime.clock)
    this.#unsubscribe = view.subscribe(({ version }, { changedTopics, changedPartitions, removedTopics, isArchiveProgress }) => {
      if (!isArchiveProgress) this.#backup.contentVersion = version
      for (const { topicId } of removedTopics) this.#lenders.delete(topicId)
      this.#follow(changedTopics)
      if (changedPartitions.length + removedTopics.length > 0) this.#endLostEpochs()
    })
  }

  start(): void {
    this.#follow([...this.node.view.image.topics.values()])
    if (this.#timer !== undefined) this.node.runtime.timers.nextTurn(() => this.#tick())
  }

  get stats(): ArchiveStats {
    return { ...this.counters, downloadedBytes: this.stores.downloadedBytes, cacheBytes: this.cache.bytes }
  }

  isActive(): boolean {
    return this.node.config.archive.url !== ''
  }

  isLender(topicId: string): boolean {
    return this.#lenders.values().some((ids) => ids.has(topicId))
  }

  recentPoints(): Promise<readonly PointName[]> {
    const { runtime, config, view } = this.node
    const nowMs = runtime.clock.monotonic()
    if (this.#pointListing === undefined || nowMs >= this.#pointListing.untilMs) {
      const points = this.stores.at().then((store) => listPoints(store, view.image.clusterId, this.stores.signal))
      this.#pointListing = { points, untilMs: nowMs + sweepPeriodMs(config) / 4 }
      points.catch(() => {
        this.#pointListing = undefined
      })
    }
    return this.#pointListing.points
  }

  async commit(commit: ArchiveCommit): Promise<void> {
    const error = (await this.#commits.add(commit, 1)).get(commit)
    if (error !== undefined) throw error
  }

  /** Returns the archive of a partition. Throws unless this node leads it. */
  ledBy(partition: Partition): PartitionArchive {
    this.#closed.signal.throwIfAborted()
    partition.checkLeadership(undefined)
    return this.#archiveOf(partition)
  }

  reviewSoon(partition: Partition): void {
    this.node.runtime.timers.nextTurn(() => this.#review(partition))
  }

  /** The progress of the partitions that this node leads, of the given topics or of all. */
  report(topics: readonly string[] = []): NodeProgress {
    const names = new Set(topics)
    const partitions = this.node.partitions
      .open()
      .filter((partition) => this.#isElected(partition) && (names.size === 0 || names.has(partition.topic)))
      .map((one) => ({
        topic: one.topic,
        partition: one.partition,
        logStartOffset: one.records.logStartOffset,
        progress: this.#archiveOf(one).progress,
      }))
      .filter(({ progress }) => progress !== undefined)
    return { partitions, error: toErrorDetail(this.#backup.error ?? this.sharedStore.error) }
  }

  /** Not part of `report`, because metrics and health checks do not need it. */
  reportCluster(): Pick<ReportArchiveResponse, 'metadata' | 'point' | 'coverage'> {
    const { taker, participant } = this.points
    const { progress } = taker
    return {
      metadata: this.#backup.status,
      point: progress && { ...progress, pending: !taker.hasMetadata },
      coverage: participant.coverage,
    }
  }

  close(reason: TidemarkError): void {
    this.#closed.abort(reason)
    this.#timer?.cancel()
    this.#unsubscribe()
    this.points.participant.abandon()
    for (const archive of this.#led.values()) archive.end(reason)
    this.#led.clear()
    this.cache.close(reason)
    this.stores.close()
  }

  /** Resolves when the steps that `close` has aborted no longer use the logs. */
  async finished(): Promise<void> {
    await Promise.all(this.#running.values())
  }

  #isElected({ metadata, isRetired }: Partition): boolean {
    return metadata.leader === this.node.config.nodeId && !isRetired && !this.#closed.signal.aborted
  }

  #archivedPartitions(): PartitionArchive[] {
    const led = this.node.partitions.open().filter((one) => this.#isElected(one) && one.config.isArchived)
    return led.map((partition) => this.#archiveOf(partition))
  }

  #archiveOf(partition: Partition): PartitionArchive {
    const known = this.#led.get(partition)
    if (known?.leaderEpoch === partition.leaderEpoch) return known
    known?.end(leadershipChanged(partition))
    const archive = new PartitionArchive(this, partition)
    this.#led.set(partition, archive)
    return archive
  }

  #endLostEpochs(): void {
    for (const [partition, archive] of this.#led) {
      if (this.#isElected(partition) && archive.leaderEpoch === partition.leaderEpoch) continue
      archive.end(leadershipChanged(partition))
      this.#led.delete(partition)
    }
  }

  #follow(changed: readonly TopicMetadata[]): void {
    const { runtime, config } = this.node
    for (const { topicId, archives } of changed) {
      const ids = new Set(archives?.values().flatMap(({ lenderIds }) => lenderIds))
      if (ids.size > 0) this.#lenders.set(topicId, ids)
      else this.#lenders.delete(topicId)
    }
    // There is no periodic work until the cluster uses an archive.
    if (this.#timer === undefined && (config.archive.url !== '' || changed.some(({ archives }) => archives !== undefined)))
      this.#timer = runtime.timers.every(Math.min(TICK_MS, config.archive.everyMs / 2), () => this.#tick())
  }

  #tick(): void {
    if (this.#closed.signal.aborted) return
    this.#endLostEpochs()
    for (const partition of this.node.partitions.open()) if (this.#isElected(partition)) this.#archiveOf(partition)
    this.points.taker.takeIfDue()
    for (const partition of [...this.#led.keys()]) this.#review(partition)
    if (!this.isActive()) return
    void Promise.all([this.sharedStore.checkIfDue(), this.diverged.refreshIfDue(), this.#backUpIfDue()])
  }

  async #backUpIfDue(): Promise<void> {
    if (this.#isBackingUp) return
    this.#isBackingUp = true
    const error = await this.#backup.runIfDue().finally(() => {
      this.#isBackingUp = false
    })
    if (error !== undefined) this.failed(error, {})
  }

  /** Starts the partition's most urgent step that is within its limit. */
  #review(partition: Partition): void {
    if (!this.#isElected(partition)) return
    const archive = this.#archiveOf(partition)
    const due = archive.dueSteps(this.node.runtime.clock.monotonic())
    if (this.#running.has(partition)) return
    const step = due.find((one) => (this.#stepCounts.get(one) ?? 0) < STEPS_MAX[one])
    if (step === undefined) {
      if (due.length > 0) this.#queued.add(partition)
      return
    }
    this.#queued.delete(partition)
    this.#led.delete(partition)
    this.#led.set(partition, archive)
    this.#stepCounts.set(step, (this.#stepCounts.get(step) ?? 0) + 1)
    this.#running.set(partition, this.#run(partition, archive, step))
  }

  async #run(partition: Partition, archive: PartitionArchive, step: Step): Promise<void> {
    const result = await archive.run(step)
    if (typeof result !== 'boolean') this.failed(result, { topic: partition.topic, partition: partition.partition, step })
    this.#running.delete(partition)
    const freeCount = (this.#stepCounts.get(step) ?? 1) - 1
    this.#stepCounts.set(step, freeCount)
    for (const next of [...this.#queued.values().take(STEPS_MAX[step])]) {
      this.#queued.delete(next)
      this.#review(next)
      if (this.#stepCounts.get(step) !== freeCount) break
    }
    if (result === true) this.#review(partition)
  }

  failed({ code, message }: TidemarkError, fields: Readonly<Record<string, unknown>>): void {
    if (this.#closed.signal.aborted) return
    this.counters.failureCount++
    this.#log.warn('archive.failed', { ...fields, reason: code, error: message })
  }
}

function leadershipChanged({ name }: Partition): TidemarkError {
  return leadershipError('NOT_LEADER', `the leadership of ${name} has changed`, { retryAfterMs: 50 })
}
