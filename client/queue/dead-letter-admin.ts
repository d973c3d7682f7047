/**
 * Lists, redrives and drops the dead letters of a queue. A node processes one page of letters per request, and this file loops over the
 * pages.
 */
import { decodeCursor, encodeCursor } from '../../protocol/jobs/dead-letter-cursor.ts'
import { SKIP_REASONS, type SkipReason } from '../../protocol/jobs/dead-letters.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type * as wire from '../../protocol/gen/tidemark/v1/dead_letters.ts'
import { fromRecordMessage } from '../../protocol/records/record-message.ts'
import { sleep, withRetries } from '../../protocol/retry.ts'
import { Attempts } from '../admin/changes.ts'
import { showNumber } from '../arguments.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { StoredMessage } from '../consumer/messages.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import type { Message } from '../types.ts'
import { checkQueueName } from './settings.ts'
import type { QueueName } from './types.ts'
import { withJson } from '../json-form.ts'

/** A record in a dead-letter topic. */
export interface DeadLetter extends Message<Buffer, Buffer> {
  /** The position of the original record. */
  readonly origin: { readonly topic: string; readonly partition: number; readonly offset: bigint }
  /** The number of delivery attempts before the record was dead-lettered. */
  readonly attempts: number
  /** The reason for the last failed attempt. */
  readonly reason: string
  /** How many times the record has been redriven. */
  readonly redriven: number
}

/** The reason why a redrive or drop skipped a dead letter. docs/jobs/dead-letters.md explains each reason. */
export type DeadLetterSkipReason = SkipReason

/** A dead letter that matched the filter but was skipped, and so was neither redriven nor dropped. */
export interface SkippedDeadLetter {
  readonly origin: DeadLetter['origin']
  readonly reason: DeadLetterSkipReason
}

/** The options for listing, redriving or dropping dead letters. Without a filter, all dead letters are selected. */
export interface DeadLetterOptions {
  /** Only letters whose failure reason contains this text. */
  readonly reason?: string
  /** Only letters with this key. */
  readonly key?: string | Buffer
  /** Only records that were dead-lettered at this time or later, in milliseconds since 1970. */
  readonly since?: number
  /** Maximum number of letters. */
  readonly max?: number
  /** Counts the letters and changes nothing. */
  readonly dryRun?: boolean
  /** The `bounds` of a dry run with the same filter. Letters that arrived after that dry run are left out. */
  readonly bounds?: readonly string[] | undefined
  /** Maximum number of letters to redrive or drop per second. */
  readonly rate?: number
  /** Called for each dead letter before it is redriven or dropped. If the callback throws, that letter is neither redriven nor dropped. */
  readonly onLetter?: (letter: DeadLetter) => void | Promise<void>
  /** Called for each letter that is skipped. */
  readonly onSkip?: (letter: SkippedDeadLetter) => void
  /** Called after each page with the totals so far. */
  readonly onProgress?: (progress: DeadLetterResult) => void
  readonly signal?: AbortSignal
}

/** The options for redriving dead letters. */
export interface RedriveOptions extends DeadLetterOptions {
  /** Delivers the records to every queue, consumer group, webhook and route of the topic, instead of only to the group that failed. */
  readonly allGroups?: boolean
}

/** The totals of a list, redrive or drop. */
export interface DeadLetterResult {
  /** The number of dead letters that were listed, redriven or dropped. */
  readonly count: number
  /** The number of skipped letters for each reason. */
  readonly skipped: Readonly<Record<DeadLetterSkipReason, number>>
  /** Set by the dry run of a redrive or drop. Pass it as the option `bounds` to change only the letters that were counted or skipped. */
  readonly bounds?: readonly string[]
}

const KNOWN: KnownOptions<DeadLetterOptions> = {
  reason: true,
  key: true,
  since: true,
  max: true,
  dryRun: true,
  bounds: true,
  rate: true,
  onLetter: true,
  onSkip: true,
  onProgress: true,
  signal: true,
}

const KNOWN_REDRIVE: KnownOptions<RedriveOptions> = { ...KNOWN, allGroups: true }

const PAGE_SIZE = 1000

/** With the `rate` option, the page size is chosen so that about this many pages are requested per second. */
const PAGES_PER_SECOND = 10

/** Backoff after a page without progress, for example while a leader indexes the keys of a large compacted partition. */
const STALLED_BACKOFF_MS = 250

/** The timeout of one page request. It is long because the node itself retries during a failover before it responds. */
const ATTEMPT_TIMEOUT_MS = 20_000

type PageRpc = 'listDeadLetters' | 'redriveDeadLetters' | 'dropDeadLetters'
type Page = Pick<wire.RedriveDeadLettersResponse, 'letters' | 'count' | 'nextPageToken'> & Partial<wire.RedriveDeadLettersResponse>

/** Lists, redrives and drops dead letters. */
export class DeadLetterAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /** Counts the dead letters that have not been redriven or dropped, and calls `onLetter` for each. Changes nothing. */
  async list(queue: QueueName, options: DeadLetterOptions = {}): Promise<DeadLetterResult> {
    checkOptions(options, 'listDeadLetters')
    return new Pager(this.#client, 'listDeadLetters', queue, { ...options, dryRun: true }).run()
  }

  /**
   * Writes dead letters back to their original partitions, each one only once. Other groups skip the copies. If the call is interrupted,
   * calling it again continues with the remaining letters.
   */
  async redrive(queue: QueueName, options: RedriveOptions = {}): Promise<DeadLetterResult> {
    return new Pager(this.#client, 'redriveDeadLetters', queue, options).run()
  }

  /** Discards dead letters without redriving them. This cannot be undone. */
  async drop(queue: QueueName, options: DeadLetterOptions = {}): Promise<DeadLetterResult> {
    return new Pager(this.#client, 'dropDeadLetters', queue, options).run()
  }
}

/** A redrive that waits for room in its topic warns after this many refusals, which take about ten seconds. */
const WARNING_ATTEMPT = 30

/** Runs one list, redrive or drop operation, from the first page to the last. */
class Pager {
  readonly #client: ClusterClient
  readonly #rpc: PageRpc
  readonly #queue: QueueName
  readonly #options: RedriveOptions
  readonly #skipped = Object.fromEntries(SKIP_REASONS.map((reason) => [reason, 0])) as Record<SkipReason, number>
  /** Spans all pages, so that an error after the first page is `indeterminate`. */
  readonly #attempts = new Attempts()
  /** For each partition, a page token that ends after the last letter that the dry run found in it. */
  readonly #bounds = new Map<string, string>()
  #count = 0
  /** The earliest monotonic time at which the `rate` option allows the next page. */
  #nextMs = 0
  #lastReported: wire.DeadLetter | undefined

  constructor(client: ClusterClient, call: PageRpc, queue: QueueName, options: RedriveOptions) {
    checkOptions(options, call)
    this.#client = client
    this.#rpc = call
    this.#queue = checkQueueName(queue)
    this.#options = options
  }

  async run(): Promise<DeadLetterResult> {
    const { bounds = [''], dryRun } = this.#options
    for (const token of bounds) await this.#runFrom(token)
    const isPreview = dryRun === true && this.#rpc !== 'listDeadLetters'
    return { ...this.#result(), ...(isPreview && { bounds: [...this.#bounds.values()] }) }
  }

  /** Processes the pages of one bound, or all pages if `first` is empty. */
  async #runFrom(first: string): Promise<void> {
    const { max = Number.POSITIVE_INFINITY, rate, dryRun, onSkip, onProgress, signal } = this.#options
    const pageSize = rate === undefined || dryRun === true ? PAGE_SIZE : Math.min(PAGE_SIZE, Math.ceil(rate / PAGES_PER_SECOND))
    for (let token = first; this.#count < max;) {
      const { count, skipped = [], nextPageToken, samePageToken } = await this.#page(token, Math.min(pageSize, max - this.#count))
      this.#count += count
      if (samePageToken && count + skipped.length > 0) this.#bounds.set(partitionOf(samePageToken), boundOf(samePageToken))
      for (const letter of skipped) {
        const reason = letter.reason as SkipReason
        this.#skipped[reason] = (this.#skipped[reason] ?? 0) + 1
        onSkip?.({ origin: originOf(this.#queue, letter), reason })
      }
      onProgress?.(this.#result())
      if (nextPageToken === '' || (first !== '' && partitionOf(nextPageToken) !== partitionOf(first))) break
      if (nextPageToken === token) await sleep(STALLED_BACKOFF_MS, this.#client.runtime.timers, signal)
      token = nextPageToken
    }
  }

  /**
   * Processes one page of dead letters. With `onLetter`, a dry run comes first, so that the callback sees the letters before they change.
   * With `rate`, the dry run lets an empty page skip the rate limit's delay.
   */
  async #page(token: string, pageSize: number): Promise<Page> {
    const { dryRun = false, rate, onLetter, signal } = this.#options
    if (!dryRun && rate === undefined && onLetter === undefined) return this.#request(token, pageSize, false)
    const preview = await this.#request(token, pageSize, true)
    for (const letter of preview.letters) await this.#report(letter)
    if (dryRun || !preview.samePageToken) return preview
    const { clock, timers } = this.#client.runtime
    const waitMs = this.#nextMs - clock.monotonic()
    if (preview.count > 0 && waitMs > 0) await sleep(waitMs, timers, signal)
    const startedMs = clock.monotonic()
    const page = await this.#request(preview.samePageToken, pageSize, false)
    if (rate !== undefined) this.#nextMs = Math.max(this.#nextMs, startedMs) + (1000 * page.count) / rate
    return page
  }

  /**
   * Passes a letter to `onLetter` unless it was already reported. Repeats occur when a page ends earlier than its dry run did, because the
   * next dry run returns the remaining letters again.
   */
  async #report(letter: wire.DeadLetter): Promise<void> {
    const last = this.#lastReported
    if (last?.topic === letter.topic && last.partition === letter.partition && last.offset >= letter.offset) return
    this.#lastReported = letter
    await this.#options.onLetter?.(letterOf(this.#queue, letter))
  }

  async #request(pageToken: string, pageSize: number, dryRun: boolean): Promise<Page> {
    const { reason = '', key, since = 0, allGroups, onLetter, signal } = this.#options
    const { topic, group } = this.#queue
    const includeLetters = dryRun && onLetter !== undefined
    const filter = { reasonContains: reason, key: key === undefined ? undefined : Buffer.from(key), sinceMs: Math.max(0, Math.ceil(since)) }
    const requestId = this.#client.runtime.random.bytes(12).toString('base64url')
    const request = {
      topic,
      group,
      filter,
      pageToken,
      pageSize,
      dryRun,
      includeLetters,
      countOnly: !includeLetters,
      keysOnly: false,
      requestId,
      allGroups,
    }
    const control = { signal, attemptTimeoutMs: ATTEMPT_TIMEOUT_MS, ...(!dryRun && { onAttempt: this.#attempts.onAttempt }) }
    const shouldRetry = ({ code }: TidemarkError): boolean => code !== 'BACKLOG_FULL'
    const send = (): Promise<Page> => this.#whenRoom(() => this.#client.call(this.#rpc, request, { ...control, shouldRetry }))
    return this.#options.dryRun === true ? send() : this.#attempts.run(send)
  }

  /** Repeats a request for as long as the topic is at its backlog limit. */
  #whenRoom(send: () => Promise<Page>): Promise<Page> {
    const { runtime, warnings } = this.#client
    let refusedCount = 0
    const shouldRetry = ({ code, message }: TidemarkError): boolean => {
      if (code !== 'BACKLOG_FULL') return false
      if (++refusedCount === WARNING_ATTEMPT)
        warnings.warn('TIDEMARK_RETRYING', `group ${this.#queue.group}`, `the redrive is waiting: ${message}`)
      return true
    }
    return withRetries(runtime, Number.POSITIVE_INFINITY, this.#options.signal, send, { shouldRetry, ignoresRetryAfter: true })
  }

  #result(): DeadLetterResult {
    return { count: this.#count, skipped: { ...this.#skipped } }
  }
}

function partitionOf(token: string): string {
  const { topicId, partition } = decodeCursor(token)
  return `${topicId} ${partition}`
}

/** A page token that covers a partition from its start to the end of the given page. */
function boundOf(samePageToken: string): string {
  const { topicId, partition, stopOffset } = decodeCursor(samePageToken)
  return encodeCursor({ topicId, partition, offset: 0, endOffset: stopOffset })
}

function checkOptions(options: RedriveOptions, rpc: PageRpc): void {
  checkKnown<DeadLetterOptions>(options, rpc === 'redriveDeadLetters' ? KNOWN_REDRIVE : KNOWN, 'a dead-letter operation')
  const { rate, max, since, allGroups = false, bounds = [] } = options
  if (!Array.isArray(bounds) || !bounds.every((bound) => typeof bound === 'string' && bound !== ''))
    throw new TidemarkError('USAGE', 'bounds is malformed, expected the bounds that a dry run returned')
  if (typeof allGroups !== 'boolean') throw new TidemarkError('USAGE', `allGroups is ${JSON.stringify(allGroups)}, expected true or false`)
  if (rate !== undefined && !(rate > 0)) throw new TidemarkError('USAGE', `rate is ${rate}, expected more than 0 letters per second`)
  if (max !== undefined && !(max >= 0 && Math.floor(max) === max))
    throw new TidemarkError('USAGE', `max is ${showNumber(max)}, expected a whole number of 0 or more`)
  if (since !== undefined && !(since <= Number.MAX_SAFE_INTEGER))
    throw new TidemarkError('USAGE', `since is ${showNumber(since)}, expected milliseconds since 1970`)
}

function originOf({ topic }: QueueName, letter: Pick<wire.DeadLetter, 'originPartition' | 'originOffset'>): DeadLetter['origin'] {
  return withJson({ topic, partition: letter.originPartition, offset: BigInt(letter.originOffset) })
}

function letterOf(queue: QueueName, letter: wire.DeadLetter): DeadLetter {
  const { topic, partition, offset, attempts, reason, redriven } = letter
  const record = { offset, ...fromRecordMessage(letter.record) }
  const message = new StoredMessage<Buffer, Buffer>(topic, partition, record, record.key, record.value)
  return Object.assign(message, { origin: originOf(queue, letter), attempts, reason, redriven })
}
