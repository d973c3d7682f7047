/**
 * Executes one page of a dead-letter list, redrive or drop request, on the coordinator of the dead-letter partition. Pages that change the
 * same partition run one after the other.
 */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import type { DeadLetter } from '../../../protocol/gen/tidemark/v1/dead_letters.ts'
import { batchRecordsMax } from '../../../protocol/jobs/backlog.ts'
import type { Cursor } from '../../../protocol/jobs/dead-letter-cursor.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { type RetryLettersRequest, type RetryRefusal } from '../../../protocol/gen/tidemark/v1/job_retries.ts'
import { toRecordMessage } from '../../../protocol/records/record-message.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { rangeReaching } from '../status/token-search.ts'
import { queueKey } from '../state/queue-records.ts'
import { placeById } from '../status/job-queries.ts'
import { letterGroupOf } from '../retries/job-retries.ts'
import type { LetterQueueDeps } from './letter-queue.ts'
import { LetterQueue, type LetterQueueName, queueIdOf, resolvedBy, type Scan, withReceipt } from './letter-queue.ts'
import { recoverRetry, retryLetters } from './letter-retries.ts'
import { Originals } from './originals.ts'
import { type Letter, matches, PAGE_SIZE_MAX, type Page, type PageRequest, sizeOf } from './page.ts'
import type { PlanDeps } from './plan.ts'
import { type AcceptedLetter, type Plan, planRedrive, planSelection } from './plan.ts'
import { Redrive } from './redrive.ts'

export type PagesDeps = PlanDeps & LetterQueueDeps & { readonly deadLetters: DeadLetterPages }

/** Maximum number of page requests that are running or queued on one node. Each holds its dead letters in memory. */
const PAGES_MAX = 32

/** Maximum total size of the dead letters in one page. It is well below 4 MiB, the default message limit of gRPC clients. */
const PAGE_BYTES = 2 * 1024 * 1024

/**
 * A page scans up to this many dead letters even if its page size is smaller, so that it can advance past letters that have to be skipped.
 */
const LOOKAHEAD_MIN = 100

export interface PageResult extends Pick<Page, 'letters' | 'count' | 'reasons' | 'skipped'> {
  /** Where the next page starts. */
  readonly upTo: number
  /** The offset at which paging through this partition ends. See `Cursor.endOffset`. */
  readonly endOffset: number
}

export class DeadLetterPages {
  readonly broker: PagesDeps
  readonly originals: Originals
  /** For each queue, a promise that settles when its last queued page is done. */
  readonly #lastPage = new Map<string, Promise<unknown>>()
  #pageCount = 0

  constructor(broker: PagesDeps) {
    this.broker = broker
    this.originals = new Originals(broker)
  }

  async run(context: RequestContext, name: LetterQueueName, cursor: Cursor, request: PageRequest): Promise<PageResult> {
    if (this.#pageCount >= PAGES_MAX)
      throw new TidemarkError('BUSY', `this node is serving ${PAGES_MAX} pages of dead letters`, { retryAfterMs: 100, outcome: 'failed' })
    const run = (): Promise<PageResult> => this.#run(context, name, cursor, request)
    this.#pageCount++
    try {
      return await (request.dryRun ? run() : this.runSerially(queueKey(queueIdOf(name)), run))
    } finally {
      this.#pageCount--
    }
  }

  /** Retries failed jobs whose letters are in a partition that this node coordinates. Resolves with the jobs that stay failed. */
  async retry({ deadTopicId, deadPartition: partition, failed }: RetryLettersRequest): Promise<readonly RetryRefusal[]> {
    if (failed === undefined) return []
    const { group } = failed
    const [place, dead] = [await placeById(this.broker, failed), await placeById(this.broker, { group, topicId: deadTopicId, partition })]
    if (place === undefined || dead === undefined) return this.broker.queues.retries.requestRevival(failed)
    const topic = place.source.name
    const name = { topic, group, deadTopic: dead.source, targetGroup: letterGroupOf(topic, group, dead.source), partition }
    return this.runSerially(queueKey(queueIdOf(name)), async () => {
      // A deposed leader of the dead-letter partition lacks the newest letters, which would count as deleted.
      await rangeReaching(this.broker, { topic: dead.source.name, partition }, Math.max(...failed.jobs.map((job) => job.letterOffset)))
      const queue = await LetterQueue.open(this.broker, name)
      await this.recover(queue)
      return retryLetters(this.broker.queues.retries, queue, failed)
    })
  }

  /** Completes an interrupted retry or redrive. Call it before any change of the partition's letters. */
  async recover(queue: LetterQueue): Promise<void> {
    await recoverRetry(this.broker.queues.retries, queue)
    if (await new Redrive(this, queue).recover()) return
    throw new TidemarkError('BUSY', 'an interrupted redrive of these dead letters is being completed', {
      retryAfterMs: 10,
      outcome: 'failed',
    })
  }

  async runSerially<Result>(key: string, run: () => Promise<Result>): Promise<Result> {
    const turn = (this.#lastPage.get(key) ?? Promise.resolve()).then(run, run)
    this.#lastPage.set(key, turn)
    try {
      return await turn
    } finally {
      if (this.#lastPage.get(key) === turn) this.#lastPage.delete(key)
    }
  }

  async #run(context: RequestContext, name: LetterQueueName, cursor: Cursor, request: PageRequest): Promise<PageResult> {
    const { quotas } = this.broker
    const { action, dryRun: isDryRun, includeLetters, keysOnly, requestId } = request
    if (context.signal.aborted) throw new TidemarkError('CANCELLED', 'the caller cancelled the request', { outcome: 'failed' })
    const overQuota = includeLetters ? quotas.refusal(context, 'consumer_byte_rate') : undefined
    if (overQuota !== undefined) throw overQuota
    const queue = await LetterQueue.open(this.broker, name)
    const endOffset = Math.min(cursor.endOffset ?? Number.POSITIVE_INFINITY, queue.log.stableOffset)
    // A list does not depend on the coordinator of the jobs, but must not keep showing the letters of an interrupted retry.
    if (!isDryRun) await this.recover(queue)
    else if (!this.#lastPage.has(queueKey(queueIdOf(name)))) await recoverRetry(this.broker.queues.retries, queue).catch(() => {})
    const earlierCount = isDryRun ? 0 : resolvedBy(queue.journal, requestId)
    const backlogMax = action === 'redrive' ? this.broker.view.image.topics.get(name.topic)?.config.backlogMaxRecords : undefined
    const sizeMax = Math.min(PAGE_SIZE_MAX, batchRecordsMax(backlogMax ?? Number.POSITIVE_INFINITY))
    const limit = Math.max(0, Math.min(request.pageSize || sizeMax, sizeMax) - earlierCount)
    const scan = await queue.scan({
      from: cursor.offset,
      upTo: Math.min(endOffset, cursor.stopOffset ?? endOffset),
      maxLetters: Math.max(limit, LOOKAHEAD_MIN),
      maxBytes: includeLetters && !keysOnly ? Math.min(PAGE_BYTES, quotas.readableBytes(context)) : PAGE_BYTES,
      isWanted: (letter) => queue.isOwn(letter) && matches(request.filter, letter),
    })
    const source = this.broker.view.image.topics.get(name.topic)
    const selection = { letters: scan.letters, limit, isLeased: (letter: Letter) => action !== 'list' && queue.isLeased(letter) }
    const plan =
      action === 'redrive'
        ? await planRedrive(this, required(source, name.topic), { ...selection, group: request.allGroups ? undefined : name.group })
        : await planSelection(this, includeLetters ? source : undefined, selection)
    if (!isDryRun) await this.#apply(context, queue, request, { source, scan, plan })
    const shown = !includeLetters ? [] : keysOnly ? plan.accepted.map(withOnlyKey) : plan.accepted
    const letters = shown.map((letter) => listed(name, letter))
    const bytes = shown.reduce((sum, { record }) => sum + sizeOf(record), 0)
    quotas.count('consumer_byte_rate', context, bytes)
    const byReason = action === 'list' ? [...Map.groupBy(plan.accepted, ({ origin }) => origin.reason)] : []
    const reasons = byReason.map(([reason, all]) => ({ reason, count: all.length }))
    const count = earlierCount + plan.accepted.length
    return { letters, count, reasons, skipped: plan.skipped, upTo: plan.cutOffset ?? scan.upTo, endOffset }
  }

  async #apply(
    context: RequestContext,
    queue: LetterQueue,
    { action, topic, requestId }: PageRequest,
    { source, scan, plan }: { readonly source: TopicMetadata | undefined; readonly scan: Scan; readonly plan: Plan },
  ): Promise<void> {
    const redrive = new Redrive(this, queue)
    let hasChanged = false
    try {
      for (const batch of plan.batches) {
        await redrive.write(context, required(source, topic), requestId, batch)
        hasChanged = true
      }
      const dropped = action === 'drop' ? plan.accepted.map(({ record }) => record.offset) : []
      const offsets = [...dropped, ...queue.strayOffsets(scan, dropped)]
      if (offsets.length > 0)
        await queue.commit((journal) => ({ offsets, journal: withReceipt(journal, requestId, dropped.length) }), dropped)
    } catch (error) {
      if (!hasChanged) throw error
      // Some batches were already written, so report an indeterminate outcome. A forwarding node would take the original error as proof
      // that nothing changed. If the cause persists, the retry reports the original error.
      const { code, message, retryAfterMs } = TidemarkError.from(error)
      throw new TidemarkError(code === 'BACKLOG_FULL' ? code : 'UNAVAILABLE', `the page was redriven only in part: ${message}`, {
        retryAfterMs,
        outcome: 'indeterminate',
      })
    }
  }
}

function required(source: TopicMetadata | undefined, name: string): TopicMetadata {
  if (source !== undefined) return source
  throw new TidemarkError('UNKNOWN_TOPIC', `cannot redrive dead letters: no topic named ${JSON.stringify(name)}`, { outcome: 'failed' })
}

function withOnlyKey(letter: AcceptedLetter): AcceptedLetter {
  return { ...letter, record: { ...letter.record, value: null, headers: [] } }
}

function listed({ deadTopic, partition }: LetterQueueName, { record, origin, history }: AcceptedLetter): DeadLetter {
  return {
    topic: deadTopic.name,
    partition,
    offset: record.offset,
    record: toRecordMessage(record),
    originPartition: origin.partition,
    originOffset: origin.offset,
    attempts: origin.attempts,
    reason: origin.reason,
    redriven: history.redriven,
  }
}
