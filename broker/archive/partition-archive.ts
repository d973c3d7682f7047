/** The archive of one partition during one leader epoch. Decides which work is due, and runs one step of it at a time. */
import { archivedBelow, isReleased } from '../../controller/metadata/archives.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { PartitionArchiveProgress } from '../../protocol/gen/tidemark/v1/archive.ts'
import type { Extent, Manifest } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import { toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { cancelled } from '../../protocol/retry.ts'
import { observeAbort, unobserveAbort } from '../../runtime/abort.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { Partition } from '../partitions/partition.ts'
import type { LedArchive } from '../partitions/tiered-log.ts'
import { adoptSome } from './adopt.ts'
import { ArchiveReader } from './archive-reader.ts'
import { cutBefore } from './cut.ts'
import { corruptObject, ifCorrupt } from './documents.ts'
import { isRestoreManifest } from './layout.ts'
import { loadLog, needsDownload } from './load-log.ts'
import { emptyManifest, withoutExpired } from './manifest.ts'
import { ManifestWriter } from './manifest-writer.ts'
import { type Cut, PointManifests } from './points/point-manifest.ts'
import { reconcile } from './reconcile.ts'
import { ArchiveRetention, isCopying } from './retention.ts'
import { type ArchiveServices, sweepPeriodMs } from './services.ts'
import { Sweeper } from './sweep.ts'
import { needsRewrite, OBJECT_BYTES, upload, uploadableBelow } from './upload.ts'

const BACKOFF_MIN_MS = 250
const BACKOFF_MAX_MS = 30_000

/** A sealed partition starts a new leader epoch, and accepts writes again, if its topic still exists after this time. */
const SEAL_MS = 15_000

/**
 * - `reconcile`: looks for a newer manifest than the committed one. It precedes every step that uses the store.
 * - `reset`, `download`: makes the log continue the archive.
 * - `release`: forgets the archive of a topic that has left it.
 * - `upload`: copies new records, or writes a changed start offset to the manifest.
 * - `point`: writes the manifest for a restore point.
 * - `sweep`: purges and deletes old objects.
 * - `adopt`: copies borrowed objects.
 */
export type Step = 'reconcile' | 'reset' | 'download' | 'release' | 'upload' | 'point' | 'sweep' | 'adopt'

/** A caller that waits for an upload. */
interface UploadRequest extends Pick<PromiseWithResolvers<void>, 'resolve' | 'reject'> {
  readonly offset: number
  /** Runs as the step `point` once the records are uploaded. */
  readonly writePoint: (() => Promise<void>) | undefined
}

export class PartitionArchive implements LedArchive {
  readonly reader: ArchiveReader
  readonly retention: ArchiveRetention
  readonly points: PointManifests
  readonly #writer: ManifestWriter
  readonly #sweeper: Sweeper
  readonly #ended = new AbortController()
  /** When the store was first seen to lack a change (monotonic). */
  #pendingSinceMs: number | undefined
  /** The first offset of the oldest open transaction, and when it was first seen (monotonic). */
  #blocked: { readonly offset: number; readonly sinceMs: number } | undefined
  /** True if the last upload or the previous leader has left records that should not wait for `archive.every` again. */
  #hasBacklog: boolean
  readonly #requests = new Set<UploadRequest>()
  /** True if a request has arrived since the last step began. */
  #hasNewRequest = false
  #sweepAtMs: number
  #isReconciled = false
  #unsealTimer: Timer | undefined
  /** A manifest that must be replaced even if there are no new records. */
  #outdatedName: string | undefined
  /** The steps whose last run has failed. Each backs off on its own, so that it does not block the others. */
  readonly #failures = new Map<Step, { readonly error: TidemarkError; readonly backoffMs: number; readonly retryAtMs: number }>()

  constructor(services: ArchiveServices, partition: Partition) {
    const { runtime, config } = services.node
    const writer = new ManifestWriter(services, partition, this.#ended.signal)
    this.#writer = writer
    this.reader = new ArchiveReader({
      name: partition.name,
      cache: services.cache,
      loader: services.stores,
      manifest: () => this.#manifestForReader(),
      localStartOffset: () => partition.log.logStartOffset,
    })
    this.retention = new ArchiveRetention(writer, this.reader, (offset, signal) => this.uploadUpTo(offset, signal))
    this.points = new PointManifests(writer)
    this.#sweeper = new Sweeper(writer, this.points)
    // Only a leader's manifest shows that a restore has succeeded. Without borrowed objects, `adopt` writes none.
    if (isRestoreManifest(writer.name) && partition.archiveState?.borrowedBytes === 0) this.#outdatedName = writer.name
    this.#hasBacklog = partition.log.logEndOffset > this.#archivedBelow || this.#needsManifest
    // The previous leader may have left work. The random delay spreads the requests after a failover.
    const firstSweepMs = runtime.random.float() * Math.min(config.archive.everyMs, sweepPeriodMs(config))
    this.#sweepAtMs = runtime.clock.monotonic() + (writer.name === '' ? sweepPeriodMs(config) : firstSweepMs)
  }

  get partition(): Partition {
    return this.#writer.partition
  }

  /** Whether the high watermark covers everything that an earlier leader has committed or archived. */
  get hasKnownEnd(): boolean {
    return this.partition.isLeader && this.partition.isWatermarkKnown && !this.#mayFindNewer
  }

  get hasEnded(): boolean {
    return this.#ended.signal.aborted
  }

  /** The error of the last attempt to upload, if it has failed. */
  get uploadError(): TidemarkError | undefined {
    return (this.#failures.get('reconcile') ?? this.#failures.get('upload'))?.error
  }

  get leaderEpoch(): number {
    return this.#writer.leaderEpoch
  }

  /** Undefined if the partition is neither copied nor has an archive. */
  get progress(): PartitionArchiveProgress | undefined {
    const { partition, services } = this.#writer
    const isCopied = isCopying(this.#writer)
    if (!isCopied && isReleased(partition.archiveState)) return undefined
    const nowMs = services.node.runtime.clock.monotonic()
    const hasPending = isCopied && partition.isLeader && this.#pendingBelow > this.#archivedBelow
    const sinceMs = Math.min(this.#pendingSinceMs ?? nowMs, this.#blockedSinceMs(nowMs) ?? nowMs)
    return {
      stableOffset: Math.max(partition.stableOffset, this.#archivedBelow),
      highWatermark: Math.max(partition.highWatermark, this.#archivedBelow),
      pendingBytes: hasPending ? this.#bytesBelow(this.#pendingBelow) : 0,
      lagMs: hasPending ? Math.ceil(nowMs - sinceMs) : 0,
      loading: !partition.isLeader || this.#mayFindNewer,
      // A partition that has nothing to archive is not affected by an outage of the store.
      error: hasPending || partition.archiveState !== undefined ? toErrorDetail(this.#error) : undefined,
    }
  }

  /**
   * Makes an upload due at once, and resolves when the committed manifest has the stable records below `offset`. Rejects if an attempt
   * fails or the leader epoch ends.
   */
  uploadUpTo(offset: number, signal: AbortSignal): Promise<void> {
    return this.#request(offset, undefined, signal)
  }

  /** Refuses further records, and uploads the stable ones with a new manifest. Returns true if those are all. Rejects like `uploadUpTo`. */
  async seal(signal: AbortSignal): Promise<boolean> {
    const { partition, services, name } = this.#writer
    partition.seal()
    // The manifest may lack the topic's current settings, partition count or start offset.
    if (this.#unsealTimer === undefined && partition.log.logEndOffset > 0) this.#outdatedName = name
    this.#unsealTimer?.cancel()
    const unseal = (): void => void this.#writer.startEpoch(this.leaderEpoch + 1).catch(() => {})
    this.#unsealTimer = services.node.runtime.timers.after(SEAL_MS, unseal)
    await this.uploadUpTo(partition.stableOffset, signal)
    return this.#archivedBelow >= partition.log.logEndOffset
  }

  /** Uploads the records of a restore point and its manifest, and returns the manifest's name. Rejects like `uploadUpTo`. */
  async writePoint(number: number, cut: Cut, signal: AbortSignal): Promise<string> {
    let name = this.points.nameFor(cut) ?? ''
    const write = async (): Promise<void> => {
      name = await this.points.write(number, cut, await this.#writer.load())
    }
    if (this.points.nameFor(cut) === undefined) await this.#request(cut.stableOffset, write, signal)
    return name
  }

  /** Returns the steps that are due, most urgent first. */
  dueSteps(nowMs: number): Step[] {
    this.#completeRequests()
    this.#blockedSinceMs(nowMs)
    const wanted = this.#wantedSteps(nowMs)
    for (const step of this.#failures.keys()) if (!wanted.includes(step)) this.#failures.delete(step)
    return wanted.filter((step) => (this.#failures.get(step)?.retryAtMs ?? 0) <= nowMs)
  }

  /** Runs a step, and returns its error if it has failed. Resolves to true if another step may be due as a result. */
  async run(step: Step): Promise<TidemarkError | boolean> {
    const { runtime, config } = this.#writer.services.node
    const { name } = this.#writer
    this.#hasNewRequest = false
    try {
      if (!this.#ended.signal.aborted) await this.#run(step)
      this.#failures.delete(step)
      this.#completeRequests()
      return this.#writer.name !== name || (step === 'reconcile' && this.#isReconciled) || this.#hasNewRequest
    } catch (caught) {
      const error = TidemarkError.from(caught)
      // Leadership has moved, or records were deleted during the step.
      if (this.#ended.signal.aborted || error.code === 'CANCELLED' || error.code === 'OFFSET_OUT_OF_RANGE') return false
      const maxMs = Math.max(BACKOFF_MIN_MS, Math.min(BACKOFF_MAX_MS, config.archive.everyMs))
      const backoffMs = Math.min(maxMs, 2 * (this.#failures.get(step)?.backoffMs ?? BACKOFF_MIN_MS))
      this.#failures.set(step, { error, backoffMs, retryAtMs: runtime.clock.monotonic() + backoffMs * (0.5 + runtime.random.float() / 2) })
      if (step === 'upload' || step === 'reconcile') for (const { reject } of this.#requests) reject(error)
      return error
    }
  }

  end(reason: TidemarkError): void {
    this.#ended.abort(reason)
    this.#unsealTimer?.cancel()
    for (const { reject } of this.#requests) reject(reason)
  }

  async #request(offset: number, writePoint: UploadRequest['writePoint'], signal: AbortSignal): Promise<void> {
    const { partition, services } = this.#writer
    const target = Math.min(offset, partition.stableOffset)
    if (partition.log.flushedOffset < target) await partition.log.flush()
    this.#ended.signal.throwIfAborted()
    if (signal.aborted) throw cancelled(signal)
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const request = { offset: target, writePoint, resolve, reject, onAbort: () => reject(cancelled(signal)) }
    this.#requests.add(request)
    this.#hasNewRequest = true
    observeAbort(signal, request)
    services.reviewSoon(partition)
    await promise.finally(() => {
      this.#requests.delete(request)
      unobserveAbort(signal, request)
    })
  }

  #completeRequests(): void {
    for (const request of this.#requests) {
      if (isCopying(this.#writer) && (this.#needsUpload(request) || request.writePoint !== undefined)) continue
      this.#requests.delete(request)
      if (request.writePoint === undefined) request.resolve()
      else request.reject(new TidemarkError('CANCELLED', `${this.partition.name} is no longer archived`))
    }
  }

  #needsUpload({ offset }: UploadRequest): boolean {
    return offset > this.#archivedBelow || this.#needsManifest
  }

  get #needsManifest(): boolean {
    return this.#outdatedName === this.#writer.name
  }

  get #duePoint(): UploadRequest | undefined {
    return this.#requests.values().find(({ offset, writePoint }) => writePoint !== undefined && offset <= this.#archivedBelow)
  }

  async #writePoint(): Promise<void> {
    const request = this.#duePoint
    if (request === undefined) return
    this.#requests.delete(request)
    const written = request.writePoint?.()
    written?.then(request.resolve, request.reject)
    await written
  }

  /** A missing manifest is no damage if `reconcile` finds its successor. */
  async #manifestForReader(): Promise<Manifest> {
    const writer = this.#writer
    if (this.#isReconciled || !writer.services.isActive()) return writer.loadForReader()
    const manifest = await writer.loadForReader().catch(ifCorrupt)
    if (manifest !== undefined) return manifest
    throw new TidemarkError('ARCHIVE_UNAVAILABLE', `the leader of ${writer.partition.name} is looking for its newest manifest`)
  }

  /** True while the committed offsets may be outdated. A failure of the store is reported as an error instead. */
  get #mayFindNewer(): boolean {
    return !this.#isReconciled && this.leaderEpoch > 0 && isCopying(this.#writer) && !this.#failures.has('reconcile')
  }

  get #error(): TidemarkError | undefined {
    const { partition, services } = this.#writer
    const [failure] = this.#failures.values()
    const [lost] = this.#sweeper.lost
    if (failure !== undefined || services.isActive() || !partition.isTiered) return failure?.error ?? (lost && this.#lostError(lost))
    const message = `${partition.name} has records that are only in the archive, but node ${services.node.config.nodeId} has no archive.url`
    return new TidemarkError('ARCHIVE_MISCONFIGURED', message)
  }

  get #archivedBelow(): number {
    const { archiveState, records } = this.#writer.partition
    return Math.max(records.logStartOffset, archiveState === undefined ? 0 : archivedBelow(archiveState))
  }

  /** The end of the records that wait for an upload or for the end of a transaction. */
  get #pendingBelow(): number {
    const { partition } = this.#writer
    return partition.highWatermark > partition.stableOffset ? partition.highWatermark : uploadableBelow(partition)
  }

  /** The approximate size of the records below `offset` that are not archived. */
  #bytesBelow(offset: number): number {
    const { log } = this.#writer.partition
    return log.estimateBytesFrom(this.#archivedBelow) - log.estimateBytesFrom(offset)
  }

  /** Notes the open transaction that holds back the uploads, and returns when it was first seen. */
  #blockedSinceMs(nowMs: number): number | undefined {
    const { stableOffset: offset, highWatermark } = this.#writer.partition
    if (offset >= highWatermark) this.#blocked = undefined
    else if (this.#blocked?.offset !== offset) this.#blocked = { offset, sinceMs: nowMs }
    return this.#blocked?.sinceMs
  }

  #wantedSteps(nowMs: number): Step[] {
    const { partition, services, name } = this.#writer
    const state = partition.archiveState
    if (state !== undefined && partition.isBehindArchive) {
      if (!needsDownload(this.#writer, state)) return ['reset']
      return [this.#isReconciled ? 'download' : 'reconcile']
    }
    if (!partition.isLeader) return []
    if (!partition.config.isArchived && !partition.isTiered) return isReleased(state) ? [] : ['release']
    if (!services.isActive()) return []
    const steps: Step[] = this.#isUploadDue(nowMs) ? ['upload'] : []
    if (!this.#isReconciled && (state !== undefined || isCopying(this.#writer))) return ['reconcile']
    if (this.#duePoint !== undefined) steps.unshift('point')
    if (name !== '' && nowMs >= this.#sweepAtMs) steps.push('sweep')
    if ((state?.borrowedBytes ?? 0) > 0) steps.push('adopt')
    return steps
  }

  #isUploadDue(nowMs: number): boolean {
    const { partition, services, loaded } = this.#writer
    const isCopied = isCopying(this.#writer)
    const hasRecords = isCopied && uploadableBelow(partition) > this.#archivedBelow
    const isOutdated =
      loaded !== undefined && (partition.records.logStartOffset > loaded.startOffset || (isCopied && needsRewrite(partition, loaded)))
    this.#pendingSinceMs = hasRecords || isOutdated || this.#needsManifest ? (this.#pendingSinceMs ?? nowMs) : undefined
    if (this.#pendingSinceMs === undefined) return false
    if (this.#requests.values().some((request) => this.#needsUpload(request))) return true
    if (this.#hasBacklog || this.#failures.has('upload') || nowMs - this.#pendingSinceMs >= services.node.config.archive.everyMs)
      return true
    return hasRecords && (this.retention.wantedOffset > this.#archivedBelow || this.#bytesBelow(uploadableBelow(partition)) >= OBJECT_BYTES)
  }

  async #run(step: Step): Promise<void> {
    const writer = this.#writer
    const { partition } = writer
    const state = partition.archiveState
    // The step may have waited for its turn.
    if (!this.#wantedSteps(writer.services.node.runtime.clock.monotonic()).includes(step)) return
    if (step === 'reconcile') {
      await reconcile(writer)
      this.#isReconciled = true
    } else if (step === 'upload') await this.#upload()
    else if (step === 'point') await this.#writePoint()
    else if (step === 'sweep') await this.#sweep()
    else if (step === 'adopt') await writer.publish(await adoptSome(writer, await writer.load()))
    else if (step === 'release') {
      await partition.log.deleteRecordsBefore(partition.records.logStartOffset)
      await writer.removeState()
    } else if (state !== undefined) await loadLog(writer, state)
  }

  async #upload(): Promise<void> {
    const writer = this.#writer
    const startedMs = writer.services.node.runtime.clock.monotonic()
    const before = await this.#currentManifest()
    const isWanted = before !== writer.loaded || this.#needsManifest || writer.partition.records.logStartOffset > before.startOffset
    const { manifest, isComplete } = isCopying(writer) ? await upload(writer, before) : { manifest: before, isComplete: true }
    if (manifest !== before || isWanted) await writer.publish(manifest)
    this.#hasBacklog = !isComplete && manifest !== before
    if (isComplete) this.#pendingSinceMs = startedMs
  }

  async #sweep(): Promise<void> {
    const writer = this.#writer
    const { runtime, config, time } = writer.services.node
    const before = await this.#currentManifest()
    const manifest = withoutExpired(before, (time.atLeast() ?? 0) - config.archive.keptMs)
    if (manifest !== writer.loaded) await writer.publish(manifest)
    await this.#sweeper.sweep(await writer.load()).catch(async (error: unknown) => writer.publish(this.#restart(error)))
    await this.#forgetLost()
    this.#sweepAtMs = runtime.clock.monotonic() + sweepPeriodMs(config)
  }

  /** Returns the committed manifest. Returns a new one if there is none, or if it is lost and the disks still have every record. */
  async #currentManifest(): Promise<Manifest> {
    const writer = this.#writer
    if (writer.name === '') return emptyManifest(writer.partition.records.logStartOffset)
    return writer.load().catch((error: unknown) => this.#restart(error))
  }

  /** Returns an empty manifest if `error` reports a lost object and the disks still have every record. Otherwise throws it. */
  #restart(error: unknown): Manifest {
    const { partition } = this.#writer
    if (!TidemarkError.is(error) || error.code !== 'ARCHIVE_CORRUPT' || partition.isTiered) throw error
    this.#logRepair(error)
    return emptyManifest(partition.records.logStartOffset)
  }

  /** Removes lost objects from the manifest if their records are still on the disks, so that they are uploaded again. */
  async #forgetLost(): Promise<void> {
    const writer = this.#writer
    const { partition, services } = writer
    const localStart = Math.max(partition.log.logStartOffset, partition.archiveState?.localStartOffset ?? 0)
    const lost = this.#sweeper.lost.find(({ baseOffset }) => !partition.isTiered || baseOffset >= localStart)
    if (lost === undefined || !isCopying(writer)) return
    this.#logRepair(this.#lostError(lost))
    const start = partition.records.logStartOffset
    await writer.publish(partition.isTiered ? await cutBefore(await writer.load(), lost, services.stores) : emptyManifest(start))
    this.#sweeper.forgetLost(lost)
    this.#hasBacklog = true
  }

  #logRepair({ message: reason }: TidemarkError): void {
    const { partition, services } = this.#writer
    services.node.runtime.log.warn('archive.repairing', { topic: partition.topic, partition: partition.partition, reason })
  }

  #lostError({ key, baseOffset, endOffset }: Extent): TidemarkError {
    const problem = `is missing or truncated; it had the offsets ${baseOffset} to ${endOffset - 1}`
    return corruptObject(this.#writer.services.node.config.archive, key, problem)
  }
}
