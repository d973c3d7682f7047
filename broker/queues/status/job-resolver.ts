/**
 * Describes and cancels jobs by id or by offset, on the coordinator of their queue. It translates ids to offsets, checks that the job at an
 * offset has the id's token, and follows a duplicate to the first job. `JobRequests` does the rest.
 */
import type { TidemarkError } from '../../../protocol/errors.ts'
import { isInternalTopic } from '../../../protocol/naming/internal-topics.ts'
import { tokenOf } from '../../../protocol/jobs/job-headers.ts'
import { isDelayedToken, isTimedToken, parseJobId, timeOfToken } from '../../../protocol/jobs/job-ids.ts'
import { missingResultError } from '../../../protocol/jobs/job-states.ts'
import { logRangeOf } from '../../records/read-batches.ts'
import { LONG_POLL_GRACE_MS, THIS_NODE } from '../../records/router.ts'
import {
  type CancelJobRequest,
  checkNotDeleted,
  type DescribeJobsRequest,
  placeOf,
  type QueuePartition,
  type QueuePlace,
} from './job-queries.ts'
import { type JobRequests, RESPONSE_BYTES, type WaitOptions } from './job-requests.ts'
import { hasEnded, type JobStatus, plainStatus, sizeOfStatus } from './job-status.ts'
import { hashOfToken, type JobPosition } from '../deduplication/claim-table.ts'
import { hasDiverged, tokenHashesAt } from '../deduplication/lost-records.ts'
import type { OptionDeps } from '../coordinator/option-services.ts'
import { cancelJobOn, describeJobsOn } from './status-codec.ts'
import { cancelToken, offsetOfToken, unreadOffset } from './token-decisions.ts'
import { recordsAt, type TokenSearch } from './token-search.ts'

/** The range of the intervals at which a wait looks for a job that has no offset in this partition. */
const POLL_MIN_MS = 20
const POLL_MAX_MS = 1000

const NEVER_ABORTED = new AbortController().signal

const NOT_FOUND = 'it was not added, its transaction has not committed, or it and its outcome have been removed'
const DELAYED_NOT_FOUND = 'its delayed record was cancelled or purged, it was not added, or it and its outcome have been removed'
const FIRST_LOST = 'it is a duplicate of a job that was lost in an unclean election'

/** The states in which the queue may lack a job's token, because it has not admitted the job or has no outcome for it. */
const TOKENLESS_STATES: readonly string[] = ['unknown', 'waiting', 'cancelled', 'expired', 'finished']

type Selection = Pick<DescribeJobsRequest, 'offsets' | 'omitsResults' | 'omitsCauses'> & Partial<Pick<DescribeJobsRequest, 'byId'>>

/** A requested job. */
interface Target {
  readonly id?: string
  readonly token?: string
  offset: number | undefined
  /** The offsets at which other jobs were found. */
  readonly rejected: number[]
  duplicateOf?: JobPosition
  /** The token that the queue has stored for a duplicate. Its `status` is that of the first job. */
  duplicateToken?: string | undefined
  firstTokenHash?: number | undefined
  isFirstChecked?: boolean
  status?: JobStatus | undefined
}

export class JobResolver {
  readonly #broker: OptionDeps
  readonly #jobs: JobRequests
  readonly #search: TokenSearch
  readonly #onCancelled: (place: QueuePlace) => void

  constructor(broker: OptionDeps, jobs: JobRequests, search: TokenSearch, onCancelled: (place: QueuePlace) => void) {
    this.#broker = broker
    this.#jobs = jobs
    this.#search = search
    this.#onCancelled = onCancelled
  }

  /** Waits until one of the jobs has ended. Omits the jobs whose results do not fit into a response. */
  async describe(place: QueuePlace, selection: Selection, wait: WaitOptions): Promise<JobStatus[]> {
    const statuses =
      (selection.byId?.ids.length ? undefined : await this.#describePlain(place, selection, wait)) ??
      (await this.#resolve(place, selection, wait)).flatMap((target) => (target.status ? [statusOf(target, target.status)] : []))
    if (statuses.reduce((sum, status) => sum + sizeOfStatus(status), 0) <= RESPONSE_BYTES) return statuses
    let bytes = 0
    const fitting = new Set(
      [...statuses.filter(hasEnded), ...statuses.filter((one) => !hasEnded(one))].filter(
        (one) => (bytes += sizeOfStatus(one)) <= RESPONSE_BYTES,
      ),
    )
    return statuses.filter((status) => fitting.has(status))
  }

  /**
   * Makes one attempt to describe jobs of one queue partition on its coordinator, without their results and without checking permissions.
   * The jobs of a topic or partition that does not exist are unknown.
   */
  async describeIds(ids: string[], maxWaitMs: number, signal: AbortSignal, isMetadataCurrent = false): Promise<readonly JobStatus[]> {
    const { view, catchUp } = this.#broker
    const { topic, group, partition } = parseJobId(ids[0])
    const exists = (): boolean => !isInternalTopic(topic) && view.image.topics.get(topic)?.partitions[partition] !== undefined
    if (!exists() && !isMetadataCurrent) await catchUp.requireSync()
    if (!exists()) return ids.map((id) => ({ ...plainStatus(0, 'unknown'), id, reason: `there is no partition ${topic}-${partition}` }))
    return this.#route(
      { topic, group, partition, offsets: [], byId: { ids }, maxWaitMs, finishedOnly: maxWaitMs > 0, omitsResults: true },
      signal,
    )
  }

  /** Like `describeIds`, but without waiting, and without the causes of failures. */
  describeNow(queue: QueuePartition, { offsets, byId }: Pick<Selection, 'offsets' | 'byId'>): Promise<readonly JobStatus[]> {
    return this.#route({ ...queue, offsets, byId, maxWaitMs: 0, finishedOnly: false, omitsResults: true, omitsCauses: true }, NEVER_ABORTED)
  }

  /** Makes one attempt to find those of the offsets whose jobs have finished, without checking permissions. */
  async finishedAmong(queue: QueuePartition, offsets: readonly number[]): Promise<number[]> {
    const statuses = await this.describeNow(queue, { offsets })
    return statuses.filter((status) => hasEnded(status) && status.state !== 'unknown').map(({ offset }) => offset)
  }

  /** Resolves with the job's status once its cancellation is committed. */
  async cancel(place: QueuePlace, request: CancelJobRequest): Promise<JobStatus> {
    const { id } = request
    for (;;) {
      const selection = { offsets: [], byId: { ids: [id as string] }, omitsResults: true }
      const [target = { offset: request.offset, rejected: [] }] =
        id === undefined ? [] : await this.#resolve(place, selection, this.#waitOf(place, 0))
      const { offset, token, status: found, rejected }: Target = target
      const before = found?.state === 'unknown' && request.evenIfUnwritten === true && isTimedToken(token) ? undefined : found
      if (before?.state === 'unknown') throw missingResultError(id as string, before) as TidemarkError
      if (before !== undefined && hasEnded(before) && before.cause === undefined) return statusOf(target, before)
      if (offset === undefined) {
        const { logStartOffset } = await logRangeOf(this.#broker, request)
        await this.#broker.queues.coordinator.change(place.source.name, place.queueId, (state, nowMs) => ({
          records: cancelToken(state, token as string, rejected, {
            nowMs,
            logStartOffset,
            unfinishedMax: this.#broker.config.queues.unfinished,
          }),
          respond: () => undefined,
        }))
        continue
      }
      const stored = token ?? (await this.#untrackedToken(place, offset))
      const status = await this.#jobs.cancel({ ...place, offsets: [offset] }, stored, request.sparesRunning)
      const { duplicateOf } = status
      if (duplicateOf !== undefined) {
        const [first] = await this.describe(place, { offsets: [offset], omitsResults: true }, this.#waitOf(place, 0))
        if (first?.state === 'unknown') throw missingResultError(id ?? request, first) as TidemarkError
        return statusOf({ ...target, duplicateOf }, await this.#cancelFirst({ ...request, ...duplicateOf, id: undefined }))
      }
      if (status.state === 'cancelled') this.#onCancelled(place)
      return statusOf(target, status)
    }
  }

  /** Reads the token of a job that the queue does not track. Its outcome must have the token, or an id without an offset cannot find it. */
  async #untrackedToken(place: QueuePlace, offset: number): Promise<string | undefined> {
    const { queues } = this.#broker
    const isUntracked = await queues.coordinator.inspect(place.queueId, ({ state }) => offset >= unreadOffset(state) && !state.job(offset))
    if (!isUntracked) return undefined
    for await (const [record] of recordsAt(this.#broker, place, [offset])) if (record) return tokenOf(record.headers, place.source.name)
    return undefined
  }

  /** A shortcut for a request by offset. Returns undefined if one of its jobs needs more than one lookup. */
  async #describePlain(
    place: QueuePlace,
    { offsets, omitsResults, omitsCauses }: Selection,
    wait: WaitOptions,
  ): Promise<JobStatus[] | undefined> {
    const statuses = await this.#jobs.describe({ ...place, offsets: sortedSet(offsets), omitsResults, omitsCauses }, wait)
    if (statuses.some(({ state, duplicateOf }) => state === 'unknown' || duplicateOf !== undefined)) return undefined
    return statuses.map((status) => statusOf({ offset: status.offset, rejected: [] }, status))
  }

  async #resolve(place: QueuePlace, selection: Selection, wait: WaitOptions): Promise<Target[]> {
    const targets = await this.#lookUp(place, selection, wait)
    if (targets.every(({ status }) => status?.state !== 'unknown')) return targets
    // A deposed leader or coordinator does not have the newest jobs.
    await this.#broker.catchUp.requireSync()
    return this.#lookUp(place, selection, wait)
  }

  async #lookUp(place: QueuePlace, { offsets, byId, omitsResults, omitsCauses }: Selection, wait: WaitOptions): Promise<Target[]> {
    const omitted = { omitsResults, omitsCauses }
    const { clock } = this.#broker.runtime
    const startedMs = clock.monotonic()
    const isExact = wait.untilMs <= startedMs
    const targets: Target[] = sortedSet(offsets).map((offset) => ({ offset, rejected: [] }))
    for (const id of new Set(byId?.ids)) {
      const { token, offset } = parseJobId(id)
      targets.push({ id, token, offset, rejected: [] })
    }
    const kindOf = ({ offset, duplicateOf }: Target) =>
      offset === undefined ? 'unlocated' : (duplicateOf ?? place.queueId).partition === place.queueId.partition ? 'local' : 'remote'
    for (;;) {
      const { unlocated, remote } = Object.groupBy(targets, kindOf)
      if (unlocated !== undefined) await this.#locate(place, unlocated, isExact)
      if (remote !== undefined) await this.#describeFirst(place, remote, omitted, wait.signal)
      const local = targets.filter((target) => kindOf(target) === 'local')
      const pausesMs = targets.filter((target) => kindOf(target) !== 'local').map((target) => this.#pauseFor(target, startedMs))
      const untilMs = Math.min(wait.untilMs, clock.monotonic() + Math.min(...pausesMs))
      const statuses = await this.#jobs.describe({ ...place, offsets: sortedSet(local.map(offsetOf)), ...omitted }, { ...wait, untilMs })
      const byOffset = new Map(statuses.map((status) => [status.offset, status]))
      for (const target of local) target.status = byOffset.get(offsetOf(target))
      const isAnyEnded = targets.some(({ status }) => hasEnded(status))
      // A wait reads the records of unread jobs only if it has nothing to report, because it is repeated for each job that finishes.
      const isSettled = await this.#verify(place, isAnyEnded && !isExact ? local.filter(({ status }) => hasEnded(status)) : local)
      if (isSettled && (isAnyEnded || wait.signal.aborted || clock.monotonic() >= wait.untilMs)) return targets
    }
  }

  /** Sets the offset of each target, or else its status. */
  async #locate(place: QueuePlace, targets: readonly Target[], isExact: boolean): Promise<void> {
    const tokensOf = (some: readonly Target[]): string[] => some.map(({ token }) => token).filter(isTimedToken)
    const { from, progress } = await this.#broker.queues.coordinator.inspect(place.queueId, ({ state }) => {
      for (const target of targets) {
        const finishedMs = state.options.cancelled.get(target.token as string)
        target.offset = offsetOfToken(state, target.token as string, target.rejected)
        target.status = finishedMs === undefined ? undefined : { ...plainStatus(0, 'cancelled'), finishedMs }
      }
      return { from: unreadOffset(state), progress: state.progress }
    })
    const missing = targets.filter(({ offset, status }) => offset === undefined && status === undefined)
    const found = await this.#search.find(place, tokensOf(missing), from, isExact)
    for (const target of missing) {
      const where = found.get(target.token as string)
      if (typeof where === 'number' && !target.rejected.includes(where)) target.offset = where
      else target.status = typeof where === 'string' ? plainStatus(0, where) : notFoundStatus(target.token as string)
    }
    const unknown = missing.filter(({ status }) => status?.state === 'unknown')
    if (unknown.length === 0 || !(await hasDiverged(this.#broker, place, progress))) return
    // The queue still has lost jobs at the offsets of the newest records.
    const expected = unknown.flatMap(({ token = '', rejected }) => rejected.map((offset) => ({ offset, token })))
    const inLog = new Set([
      ...(await this.#search.find(place, tokensOf(unknown), 0, isExact)).keys(),
      ...(await this.#search.tokensAt(place, expected)).values(),
    ])
    for (const target of unknown) if (inLog.has(target.token as string)) target.status = plainStatus(0, 'waiting')
  }

  /** Compares the tokens, and notes the duplicates. Returns false if a target has to be looked up again. */
  async #verify(place: QueuePlace, targets: readonly Target[]): Promise<boolean> {
    const unread = targets.flatMap(({ offset = 0, token, duplicateOf, status }) =>
      token === undefined || duplicateOf || !status || status.token !== undefined || status.state === 'unknown' ? [] : [{ offset, token }],
    )
    const tokens = unread.length === 0 ? undefined : await this.#search.tokensAt(place, unread)
    let isSettled = true
    for (const target of targets) {
      const { token, status, duplicateOf } = target
      if (status === undefined) continue
      if (token !== undefined && duplicateOf === undefined && !mayHaveToken(status, token, tokens?.get(status.offset))) {
        target.rejected.push(status.offset)
        target.offset = undefined
      } else if (status.duplicateOf === undefined) continue
      else {
        target.duplicateOf = status.duplicateOf
        target.firstTokenHash = status.firstTokenHash
        target.duplicateToken ??= status.token
      }
      isSettled = false
    }
    return isSettled
  }

  /** Sets the status of duplicates whose first jobs are in other partitions. */
  async #describeFirst(
    { source, queueId }: QueuePlace,
    targets: readonly Target[],
    omitted: Pick<Selection, 'omitsResults' | 'omitsCauses'>,
    signal: AbortSignal,
  ) {
    for (const [partition, some] of Map.groupBy(targets, ({ duplicateOf }) => duplicateOf?.partition ?? 0)) {
      const request = { topic: source.name, group: queueId.group, partition, offsets: some.map(offsetOf), ...omitted }
      const statuses = await this.#route({ ...request, byId: undefined, maxWaitMs: 0, finishedOnly: false }, signal)
      const byOffset = new Map(statuses.map((status) => [status.offset, status]))
      // A waiting request reads the record at the start, and again before it reports an outcome that has no token.
      const checked = some.filter((target) => {
        const status = byOffset.get(offsetOf(target))
        return hasEnded(status) ? status?.tokenHash === undefined : !target.isFirstChecked
      })
      const inLog = await tokenHashesAt(this.#broker, { source, queueId: { ...queueId, partition } }, checked.map(offsetOf))
      for (const target of some) {
        const status = byOffset.get(offsetOf(target))
        const isLost = status !== undefined && !mayBeFirstJob(target, status, inLog.get(status.offset))
        target.isFirstChecked = true
        target.status = isLost ? { ...plainStatus(0, 'unknown'), reason: FIRST_LOST } : status
      }
    }
  }

  /** How long until a job is looked up again whose changes do not wake the request. */
  #pauseFor({ status, token, offset }: Target, startedMs: number): number {
    const { clock } = this.#broker.runtime
    if (hasEnded(status)) return 0
    const isDelayed = offset === undefined && status?.state === 'delayed'
    const pauseMs = isDelayed ? Math.abs(timeOfToken(token as string) - this.#broker.time.now()) : (clock.monotonic() - startedMs) / 2
    return Math.min(POLL_MAX_MS, Math.max(POLL_MIN_MS, pauseMs))
  }

  #waitOf(place: QueuePlace, maxWaitMs: number, signal = NEVER_ABORTED): WaitOptions {
    const check = (): void => {
      this.#broker.checkServing()
      checkNotDeleted(this.#broker, place)
    }
    return { untilMs: this.#broker.runtime.clock.monotonic() + maxWaitMs, signal, check }
  }

  async #route(request: DescribeJobsRequest, signal: AbortSignal): Promise<readonly JobStatus[]> {
    const place = await placeOf(this.#broker, request)
    return this.#broker.router.toLeader<readonly JobStatus[]>(
      { ...THIS_NODE, signal },
      await this.#broker.queues.coordinatorOf(place.queueId),
      {
        kind: 'read',
        timeoutMs: request.maxWaitMs + LONG_POLL_GRACE_MS,
        local: () => this.describe(place, request, this.#waitOf(place, request.maxWaitMs, signal)),
        remote: (node) => describeJobsOn(node, request),
      },
    )
  }

  async #cancelFirst(request: CancelJobRequest): Promise<JobStatus> {
    const place = await placeOf(this.#broker, request)
    return this.#broker.router.toLeader(THIS_NODE, await this.#broker.queues.coordinatorOf(place.queueId), {
      kind: 'idempotent',
      timeoutMs: LONG_POLL_GRACE_MS,
      local: () => this.cancel(place, request),
      remote: (node) => cancelJobOn(node, request),
    })
  }
}

/** If neither the queue nor the log has a token, the state decides: the queue would have the token of a job that it has admitted. */
function mayHaveToken({ state, token: stored, duplicateOf }: JobStatus, token: string, inLog: string | undefined): boolean {
  const known = stored ?? inLog
  if (known !== undefined) return known === token
  return !isTimedToken(token) && duplicateOf === undefined && TOKENLESS_STATES.includes(state)
}

/** Whether the job at the position of a duplicate's first job can still be that job. */
function mayBeFirstJob({ firstTokenHash }: Target, { state, tokenHash }: JobStatus, inLog: number | undefined): boolean {
  const known = inLog ?? tokenHash
  return known === undefined ? TOKENLESS_STATES.includes(state) : known === firstTokenHash
}

function notFoundStatus(token: string): JobStatus {
  return { ...plainStatus(0, 'unknown'), reason: isDelayedToken(token) ? DELAYED_NOT_FOUND : NOT_FOUND }
}

function offsetOf({ offset, duplicateOf }: Target): number {
  return duplicateOf?.offset ?? (offset as number)
}

function statusOf({ id, offset = 0, duplicateOf, duplicateToken }: Target, status: JobStatus): JobStatus {
  const token = duplicateOf === undefined ? status.token : duplicateToken
  if (id === undefined && duplicateOf === undefined && !token) return status
  const tokenHash = id === undefined && token ? hashOfToken(token) : undefined
  return { ...status, id, offset, tokenHash, duplicateOf: status.duplicateOf ?? duplicateOf }
}

function sortedSet(offsets: readonly number[]): readonly number[] {
  if (offsets.every((offset, at) => at === 0 || offset > (offsets[at - 1] as number))) return offsets
  return [...new Set(offsets)].sort((a, b) => a - b)
}
