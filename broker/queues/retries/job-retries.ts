/**
 * Retries failed jobs under their ids, and links the ids of redriven jobs to their copies. Each call makes one attempt, and is idempotent.
 *
 * A job with a dead letter can also be redriven or dropped, so its retry goes through the coordinator of that letter
 * (`../dead-letters/letter-retries.ts`), which lets only one of them happen. That coordinator calls `revive`.
 */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { targetGroupOf } from '../../../protocol/jobs/dead-letter-targets.ts'
import { deadLetterTopics } from '../../../protocol/jobs/dead-letters.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { EndBackoffRequest, FailedJob, FailedJobs, RedrivenJobs, RetryRefusal } from '../../../protocol/gen/tidemark/v1/job_retries.ts'
import { validJobHeaders } from '../../../protocol/jobs/job-headers.ts'
import type { NodeServices } from '../../membership/services.ts'
import { THIS_NODE } from '../../records/router.ts'
import { callCoordinator } from '../coordinator/coordinator-client.ts'
import { withDigest } from '../leader/job-reader.ts'
import type { OptionDeps } from '../coordinator/option-services.ts'
import { optionsOf } from '../leader/record-options.ts'
import { recordsAt } from '../status/token-search.ts'
import { leadershipProof } from '../state/pending-acks.ts'
import { JOB } from '../state/queue-memory.ts'
import { type QueueId, type QueueRecord, type QueueState } from '../state/queue-state.ts'
import { placeById, type QueuePlace } from '../status/job-queries.ts'
import type { JobRequests } from '../status/job-requests.ts'
import type { JobStatus } from '../status/job-status.ts'
import { PIN_MS } from './retention-pins.ts'
import { endBackoff, linkCopies, type Revival, revive } from './retry-decisions.ts'
import { parseRetryInfo } from './retry-info.ts'

const CALL_OPTIONS = { timeoutMs: 15_000 }

export type JobRetriesDeps = OptionDeps & Pick<NodeServices, 'stateMemory'>

export interface JobRetriesParts {
  readonly jobs: JobRequests
  readonly wakeLeader: (queueId: QueueId) => void
}

interface FoundRecord extends Omit<Revival, 'attempts' | 'wasOrdered'> {
  readonly problem: string | undefined
  /** A redriven copy may have been admitted without its token during an upgrade. */
  readonly isCopy: boolean
}

export class JobRetries {
  readonly #broker: JobRetriesDeps
  readonly #parts: JobRetriesParts

  constructor(broker: JobRetriesDeps, parts: JobRetriesParts) {
    this.#broker = broker
    this.#parts = parts
  }

  /** Retries the failures that these statuses describe, from any node. Resolves with the jobs that stay failed. */
  async retry({ source, queueId }: QueuePlace, failures: readonly JobStatus[], isResumption: boolean): Promise<RetryRefusal[]> {
    checkDeadLettered(failures)
    const refusals: RetryRefusal[] = []
    const known = failures.flatMap(({ offset, finishedMs, retryInfo }) => {
      if (retryInfo !== undefined) return { offset, failedMs: finishedMs, ...parseRetryInfo(retryInfo) }
      refusals.push({ offset, reason: 'it failed before the cluster was upgraded; redrive its dead letter instead' })
      return []
    })
    for (const some of Map.groupBy(known, ({ letter }) => `${letter?.topicId} ${letter?.partition}`).values()) {
      const jobs = some.map(({ offset, failedMs, letter }) => ({
        offset,
        failedMs,
        letterOffset: letter?.offset ?? 0,
        mayHaveDuplicates: letter?.mayHaveDuplicates,
      }))
      const [failed, letter] = [{ ...queueId, jobs, isResumption }, some[0]?.letter]
      const dead = letter && (await placeById(this.#broker, { ...queueId, ...letter }))
      refusals.push(...(await (dead === undefined ? this.requestRevival(failed) : this.#retryLetters(source.name, dead, failed))))
    }
    return refusals
  }

  async requestRevival(failed: FailedJobs): Promise<readonly RetryRefusal[]> {
    return (await callCoordinator(this.#broker, failed, 'QueueCoordinator/ReviveJobs', failed, CALL_OPTIONS)).refusals
  }

  async requestLinks(redriven: RedrivenJobs): Promise<void> {
    await callCoordinator(this.#broker, redriven, 'QueueCoordinator/LinkCopies', redriven, CALL_OPTIONS)
  }

  async requestBackoffEnd(request: EndBackoffRequest): Promise<void> {
    await callCoordinator(this.#broker, request, 'QueueCoordinator/EndBackoff', request, CALL_OPTIONS)
  }

  /** Runs on the coordinator of the jobs, like the following methods. A failure that is no longer the job's last one is not refused. */
  async revive({ jobs, isResumption, ...queueId }: FailedJobs): Promise<RetryRefusal[]> {
    const place = await placeById(this.#broker, queueId)
    if (place === undefined) return jobs.map(({ offset }) => ({ offset, reason: 'its topic was deleted' }))
    const deadlineMs = await this.#pinRecords(place, jobs)
    const records = await this.#readRecords(place, jobs)
    const refusals: RetryRefusal[] = []
    await this.#changeFinished(place, jobs, (state, statuses, nowMs) => {
      if (this.#broker.runtime.clock.monotonic() > deadlineMs) throw new TidemarkError('BUSY', 'reading the failed jobs took too long')
      const revivals: Revival[] = []
      for (const { offset, failedMs } of jobs) {
        const { state: current, finishedMs, attempts, token = '', retryInfo = '' } = statuses.get(offset) as JobStatus
        const found = records.get(offset)
        const refuse = (reason: string): void => void refusals.push({ offset, reason })
        if (current === 'expired' || current === 'unknown') refuse('its outcome has been removed; redrive its dead letter instead')
        else if (current !== 'failed' || finishedMs !== failedMs) continue
        else if (isResumption && state.options.causes.get(offset)?.failedMs !== failedMs) refuse('it was cancelled')
        else if (found === undefined || (found.token !== token && !(found.isCopy && token === '')))
          refuse('retention or compaction has removed its record; redrive its dead letter instead')
        else if (found.problem !== undefined) refuse(found.problem)
        else
          revivals.push({
            ...found,
            token,
            expiresMs: isResumption ? found.expiresMs : 0,
            attempts,
            wasOrdered: parseRetryInfo(retryInfo).key !== 0,
          })
      }
      if (revivals.length > 0) this.#broker.stateMemory.checkNeeded('retry jobs', revivals.length * JOB.bytes)
      return revive(state, revivals, nowMs)
    })
    this.#parts.wakeLeader(place.queueId)
    return refusals
  }

  /** A job that has run again by other means keeps its outcome. */
  async link({ jobs, ...queueId }: RedrivenJobs): Promise<void> {
    const place = await placeById(this.#broker, queueId)
    if (place === undefined) return
    await this.#changeFinished(place, jobs, (state, statuses, nowMs) => {
      const failed = jobs.filter(({ offset, token }) => {
        const status = statuses.get(offset)
        return status?.state === 'expired' || (status?.state === 'failed' && status.token === token)
      })
      checkDeadLettered([...statuses.values()])
      return linkCopies(state, failed, nowMs)
    })
  }

  async endBackoff({ offset, attempts, ...queueId }: EndBackoffRequest): Promise<void> {
    const place = await placeById(this.#broker, queueId)
    if (place === undefined) return
    await this.#broker.queues.coordinator.change(place.source.name, place.queueId, (state) => ({
      records: endBackoff(state, offset, attempts),
      respond: () => undefined,
    }))
    this.#parts.wakeLeader(place.queueId)
  }

  /** Resolves with the time (monotonic) by which the revival must be decided, so that it is committed before the pin expires. */
  async #pinRecords({ source, queueId }: QueuePlace, jobs: readonly FailedJob[]): Promise<number> {
    if (!source.config.holdsUnfinished || jobs.length === 0) return Number.POSITIVE_INFINITY
    const deadlineMs = this.#broker.runtime.clock.monotonic() + PIN_MS / 2
    const request = { topic: source.name, partition: queueId.partition, offset: Math.min(...jobs.map(({ offset }) => offset)) }
    await this.#broker.router.callLeader(THIS_NODE, request, 'QueueCoordinator/PinRecords', request, CALL_OPTIONS)
    return deadlineMs
  }

  /** Omits the records that are deleted, or older than `jobs.retention.ms`. */
  async #readRecords(place: QueuePlace, jobs: readonly FailedJob[]) {
    const { name: topic, config } = place.source
    const oldestMs = this.#broker.time.atMost() - config.jobRetentionMs
    const found = new Map<number, FoundRecord>()
    const offsets = jobs.map(({ offset }) => offset)
    for await (const records of recordsAt(this.#broker, place, offsets))
      for (const record of records) {
        const {
          token = '',
          hasDependencies = false,
          expiresMs = 0,
          dropsOverdue = false,
          problem,
          priority,
        } = optionsOf(record, { topic, config }, this.#broker.queues.testClock?.offsetMs) ?? {}
        const { runsAfterFailure = false, originalToken } = validJobHeaders(record.headers, topic) ?? {}
        const options = {
          token,
          hasDependencies,
          expiresMs,
          dropsOverdue,
          runsAfterFailure,
          problem,
          priority,
          isCopy: originalToken !== undefined,
        }
        if (record.timestampMs >= oldestMs) found.set(record.offset, { record: withDigest(record), ...options })
      }
    return found
  }

  /** Calls `decide` once, with statuses that are still valid. Reading an archived outcome takes time, in which the job can change. */
  async #changeFinished(
    place: QueuePlace,
    jobs: readonly { readonly offset: number }[],
    decide: (state: QueueState, statuses: ReadonlyMap<number, JobStatus>, nowMs: number) => readonly QueueRecord[],
  ): Promise<void> {
    const { coordinator } = this.#broker.queues
    const offsets = jobs.map(({ offset }) => offset)
    const versionOf = (state: QueueState): string => offsets.map((offset) => versionOfJob(state, offset)).join()
    for (let isDecided = false; !isDecided;) {
      const version = await coordinator.inspect(place.queueId, ({ state }) => versionOf(state))
      const statuses = new Map((await this.#parts.jobs.stored(place, offsets)).map((status) => [status.offset, status]))
      isDecided = await coordinator.change(place.source.name, place.queueId, (state, nowMs) => {
        const isValid = versionOf(state) === version
        const records = isValid ? decide(state, statuses, nowMs) : []
        // The caller resolves dead letters next, so a deposed coordinator must not report that there is nothing to do.
        return { records: records.length > 0 || state.isGone ? records : leadershipProof(state), respond: () => isValid }
      })
    }
  }

  async #retryLetters(topic: string, dead: QueuePlace, failed: FailedJobs): Promise<readonly RetryRefusal[]> {
    const request = { deadTopicId: dead.source.topicId, deadPartition: dead.queueId.partition, failed }
    const queueId = { ...dead.queueId, group: letterGroupOf(topic, failed.group, dead.source) ?? failed.group }
    return (await callCoordinator(this.#broker, queueId, 'Redrive/RetryLetters', request, CALL_OPTIONS)).refusals
  }
}

/** The group that resolves a queue's letters in a dead-letter target. Undefined for the queue's companion topic. */
export function letterGroupOf(topic: string, group: string, deadTopic: TopicMetadata): string | undefined {
  return deadLetterTopics(topic, group).includes(deadTopic.name) ? undefined : targetGroupOf(deadTopic)
}

/** Changes whenever the job finishes, is revived, or gets another outcome. */
function versionOfJob(state: QueueState, offset: number): string {
  return [state.isUnfinished(offset), state.results.positionOf(offset), state.results.unarchived(offset)?.finishedMs].join(' ')
}

function checkDeadLettered(statuses: readonly JobStatus[]): void {
  const dead = statuses.find(({ retryInfo }) => retryInfo === '')
  if (dead === undefined) return
  const message = `the dead letter of the job at offset ${dead.offset} is not written yet; if that lasts, \`tidemark queue stats\` shows why`
  throw new TidemarkError('BUSY', message, { retryAfterMs: 50 })
}
