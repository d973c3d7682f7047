/**
 * A broker's part in a restore point. It holds the high watermarks of all its partitions, notes their offsets, and later uploads up to them.
 *
 * While the watermarks are held, the node acknowledges no further write and shows no further record. If all brokers hold at one instant,
 * nothing in the noted offsets can depend on a record outside them.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { PointPartition } from '../../../protocol/gen/tidemark/v1/archive_records.ts'
import type { PointCoverage } from '../../../protocol/gen/tidemark/v1/archive_reports.ts'
import { isCompacted } from '../../../protocol/settings/topic-config.ts'
import { type LinkedAbort, linkAbort } from '../../../runtime/abort.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import type { Runtime, Timer } from '../../../runtime/runtime.ts'
import type { Partition } from '../../partitions/partition.ts'
import { POINT_NUMBER_MAX } from '../layout.ts'
import type { PartitionArchive } from '../partition-archive.ts'
import type { Cut } from './point-manifest.ts'
import { EMPTY_RESPONSE, HOLD_MAX_MS, partitionKey, type PointRequest, type PointResponse, WRITE_TIMEOUT_MS } from './steps.ts'

/** An attempt is abandoned if its `write` step has not arrived after this time. */
const ABANDON_MS = 10_000

/** Enough to keep the archive's uploads busy. Starting those of all partitions at once would stall the node. */
const WRITES_MAX = 256

export interface ParticipantParts {
  readonly nodeId: number
  readonly runtime: Pick<Runtime, 'timers'>
  /** The archived partitions for which this node is the elected leader. */
  readonly led: () => readonly PartitionArchive[]
  /** The ids of the topics with other partitions that this node may lead: those that are not archived, or have failed. */
  readonly omittedTopicIds: () => string[]
}

interface NotedCut {
  readonly archive: PartitionArchive
  readonly cut: Cut
  readonly releaseCompaction: () => void
}

interface Attempt {
  readonly number: number
  readonly cuts: readonly NotedCut[]
  readonly omittedTopicIds: string[]
  readonly abort: LinkedAbort
  timer: Timer
}

export class PointParticipant {
  readonly #parts: ParticipantParts
  #attempt: Attempt | undefined
  #lastNumber = 0
  /** Set while the watermarks are held, with the partitions that could have advanced theirs. */
  #hold: { readonly timer: Timer; readonly deferred: Set<Partition> } | undefined

  constructor(parts: ParticipantParts) {
    this.#parts = parts
  }

  get coverage(): PointCoverage {
    const all = this.#parts.led().map((archive) => archive.points.coverage)
    return { changed: all.some(({ changed }) => changed), number: all.reduce((max, { number }) => Math.max(max, number), 0) }
  }

  /** Whether the partition must not advance its high watermark now. It is then reviewed when the hold ends. */
  defers(partition: Partition): boolean {
    return this.#hold?.deferred.add(partition) !== undefined
  }

  async run({ step, number, holdMs, partitions }: PointRequest): Promise<PointResponse> {
    switch (step) {
      case 'prepare':
        this.#readyPartitions()
        return { ...EMPTY_RESPONSE, coverage: this.coverage, lastNumber: this.#lastNumber }
      case 'hold':
        this.#begin(number, Math.min(holdMs, HOLD_MAX_MS))
        return EMPTY_RESPONSE
      case 'release': {
        const { cuts, omittedTopicIds } = this.#current(number)
        const expired = this.#hold === undefined
        this.#release()
        const noted = cuts.map(({ archive, cut }) => ({ ...entryOf(archive, cut, ''), startOffset: cut.startOffset }))
        return { ...EMPTY_RESPONSE, expired, omittedTopicIds, partitions: noted }
      }
      case 'write':
        return { ...EMPTY_RESPONSE, partitions: await this.#write(this.#current(number)) }
      case 'resume':
        return { ...EMPTY_RESPONSE, partitions: await this.#write(this.#resume(number, partitions)) }
      default:
        throw new TidemarkError('INVALID_REQUEST', `a restore point has no step ${JSON.stringify(step.slice(0, 40))}`)
    }
  }

  /** Ends the current attempt, if there is one. */
  abandon(): void {
    const attempt = this.#attempt
    this.#attempt = undefined
    this.#release()
    attempt?.timer.cancel()
    attempt?.abort.abort()
    for (const { releaseCompaction } of attempt?.cuts ?? []) releaseCompaction()
  }

  /** The messages name no topic, because their readers may not be allowed to see it. */
  #readyPartitions(): readonly PartitionArchive[] {
    const { nodeId, led } = this.#parts
    const archives = led()
    const code = archives.find(({ uploadError }) => uploadError !== undefined)?.uploadError?.code
    if (code !== undefined) throw uploadFailed(nodeId, code)
    if (archives.every(({ hasKnownEnd }) => hasKnownEnd)) return archives
    throw new TidemarkError('UNAVAILABLE', `a partition on node ${nodeId} is loading, or its new leader waits for in-sync replicas`)
  }

  #begin(number: number, holdMs: number): void {
    const { timers } = this.#parts.runtime
    // Two nodes can take points at once. Their numbers must have the order of their instants.
    if (number <= this.#lastNumber || number > POINT_NUMBER_MAX) throw superseded()
    const archives = this.#readyPartitions()
    this.abandon()
    this.#open(
      number,
      archives.map((archive) => noteCut(archive, archive.points.cut)),
      this.#parts.omittedTopicIds(),
    )
    this.#hold = { timer: timers.after(holdMs, () => this.#release()), deferred: new Set() }
  }

  /** Takes over the offsets that the previous leaders have noted, for the partitions that are ready. */
  #resume(number: number, partitions: readonly PointPartition[]): Attempt {
    if (number < this.#lastNumber || number > POINT_NUMBER_MAX) throw superseded()
    const wanted = new Map(partitions.map((one) => [partitionKey(one), one]))
    const ready = this.#parts.led().flatMap((archive) => {
      const noted = wanted.get(partitionKey(archive.partition))
      return noted !== undefined && archive.hasKnownEnd && archive.leaderEpoch >= noted.leaderEpoch ? { archive, noted } : []
    })
    if (!ready.every(({ archive, noted }) => hasRecordsOf(archive.partition, noted)))
      throw new TidemarkError('UNAVAILABLE', `a new leader on node ${this.#parts.nodeId} may lack records of the point`)
    this.abandon()
    return this.#open(
      number,
      ready.map(({ archive, noted }) => noteCut(archive, { ...noted, startOffset: noted.startOffset ?? 0 })),
      [],
    )
  }

  #open(number: number, cuts: readonly NotedCut[], omittedTopicIds: string[]): Attempt {
    this.#lastNumber = number
    const timer = this.#parts.runtime.timers.after(ABANDON_MS, () => this.abandon())
    this.#attempt = { number, cuts, omittedTopicIds, abort: linkAbort(), timer }
    return this.#attempt
  }

  #release(): void {
    const hold = this.#hold
    this.#hold = undefined
    hold?.timer.cancel()
    for (const partition of hold?.deferred ?? []) partition.advanced()
  }

  #current(number: number): Attempt {
    if (this.#attempt?.number !== number) throw superseded()
    return this.#attempt
  }

  async #write(attempt: Attempt): Promise<PointPartition[]> {
    const { nodeId, runtime } = this.#parts
    const { number, cuts, abort } = attempt
    attempt.timer.cancel()
    attempt.timer = runtime.timers.after(WRITE_TIMEOUT_MS, () => this.abandon())
    const written: PointPartition[] = []
    try {
      await mapConcurrently(cuts, WRITES_MAX, async ({ archive, cut, releaseCompaction }) => {
        try {
          written.push(entryOf(archive, cut, await archive.writePoint(number, cut, abort.signal)))
        } catch (error) {
          if (!archive.hasEnded) {
            // Abort the other writes, which would delay the failure.
            if (this.#attempt === attempt) this.abandon()
            throw error
          }
        }
        releaseCompaction()
      })
      return written
    } catch (caught) {
      const { code } = TidemarkError.from(caught)
      throw code.startsWith('ARCHIVE_') ? uploadFailed(nodeId, code) : interrupted(nodeId, code)
    } finally {
      if (this.#attempt === attempt) this.abandon()
    }
  }
}

function noteCut(archive: PartitionArchive, cut: Cut): NotedCut {
  // A later record must not replace one of the point's before that is uploaded.
  return { archive, cut, releaseCompaction: archive.partition.log.compactor.limit(cut.stableOffset) }
}

/** Whether a new leader's log is certain to have the records that its predecessor has noted. */
function hasRecordsOf({ log, config, metadata, stableOffset, highWatermark }: Partition, noted: PointPartition): boolean {
  // Only the previous leader has kept its compaction from using later records.
  const compactedBelow = isCompacted(config) ? stableOffset : log.compactor.sparseBelow
  const isSameHistory =
    (metadata.unverifiedEpoch ?? 0) <= noted.leaderEpoch && log.leaderEpochs.at(noted.endOffset - 1).epoch <= noted.leaderEpoch
  return isSameHistory && highWatermark >= noted.endOffset && compactedBelow <= noted.stableOffset
}

function entryOf({ partition: { topicId, partition }, leaderEpoch }: PartitionArchive, cut: Cut, manifest: string): PointPartition {
  return { topicId, partition, leaderEpoch, manifest, stableOffset: cut.stableOffset, endOffset: cut.endOffset }
}

function uploadFailed(nodeId: number, code: TidemarkError['code']): TidemarkError {
  return new TidemarkError(code, `node ${nodeId} cannot upload a partition; its log event archive.failed has the cause`)
}

function interrupted(nodeId: number, code: string): TidemarkError {
  return new TidemarkError('UNAVAILABLE', `the upload of a partition on node ${nodeId} was interrupted (${code})`)
}

function superseded(): TidemarkError {
  return new TidemarkError('UNAVAILABLE', 'the attempt has timed out, or another node has started a later one')
}
