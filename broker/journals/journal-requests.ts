/** Serves the requests that name several journals. Such a request goes to the coordinator of its first journal. */
import { TidemarkError } from '../../protocol/errors.ts'
import {
  type ChangeJournalsResponse,
  type JournalChange,
  type JournalCursor,
  type JournalPage,
  type JournalRecord,
  JournalSelection,
  type ReadJournalsResponse,
} from '../../protocol/gen/tidemark/v1/journals.ts'
import { toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { entryOf, JOURNALS_PER_REQUEST_MAX, sizeOfEntry } from '../../protocol/journals/entries.ts'
import { authorize, type Permission } from '../access/access.ts'
import type { RequestContext } from '../access/request-context.ts'
import { checkCount, invalidRequest } from '../limits/request-checks.ts'
import type { MethodName, RequestOf, ResponseOf, Sent } from '../records/method.ts'
import { LONG_POLL_GRACE_MS } from '../records/router.ts'
import type { JournalServices, JournalShard, JournalStore, Owner } from './journal-store.ts'
import { type Journal, outcomeIn, outcomeKey } from './journal.ts'

/** The approximate size of the records in a response, and their maximum number. */
const RESPONSE_BYTES = 2 * 1024 * 1024
const RESPONSE_RECORDS = 5000

const CALL_TIMEOUT_MS = 15_000

/** An authorized request about the journals of one topic. */
export interface JournalCall<J extends Journal> {
  readonly context: RequestContext
  readonly broker: JournalServices
  readonly store: JournalStore<J>
  readonly owner: Owner
  readonly permissions: readonly Permission[]
}

/** Runs `local` on the coordinator of the journal `id`. The request must be idempotent. */
export function atCoordinator<J extends Journal, Name extends MethodName>(
  { context, broker: { router }, store, owner, permissions }: JournalCall<J>,
  id: string,
  [name, request]: readonly [Name, Sent<RequestOf<Name>>],
  local: () => Promise<Sent<ResponseOf<Name>>>,
  waitMs = 0,
): Promise<Sent<ResponseOf<Name>>> {
  const timeoutMs = Math.max(CALL_TIMEOUT_MS, waitMs + LONG_POLL_GRACE_MS)
  return router.callLeader(context, store.targetOf(owner.name, id), name, request, {
    permissions,
    local,
    timeoutMs,
    retryMs: router.failoverMs,
  })
}

export function firstOf<Item>(items: readonly Item[], noun: string): Item {
  checkCount(noun, items.length, JOURNALS_PER_REQUEST_MAX)
  if (items[0] === undefined) throw invalidRequest(`the request has no ${noun}`)
  return items[0]
}

/** Changes one journal for each item, and reports a failure as the result of its item. */
export async function changeEach<J extends Journal, Item>(
  store: JournalStore<J>,
  items: readonly Item[],
  change: (item: Item) => Promise<Partial<JournalChange>>,
): Promise<ChangeJournalsResponse> {
  const changed = ({ length = 0, sequence = 0, isReleased = false }: Partial<JournalChange>): JournalChange => ({
    error: undefined,
    length,
    sequence,
    isReleased,
  })
  const failed = (error: unknown): JournalChange => ({ ...changed({}), error: toErrorDetail(TidemarkError.from(error)) })
  return { results: await Promise.all(items.map((item) => change(item).then(changed, failed))), leaders: store.leaders }
}

/** Throws `BUSY` if the caller has exceeded a quota. A node that forwards the request leaves the quota to the coordinator. */
export function checkReadQuota({ context, broker: { quotas } }: Pick<JournalCall<Journal>, 'context' | 'broker'>): void {
  if (quotas.readableBytes(context) > 0) return
  quotas.recordThrottled()
  const retryAfterMs = quotas.waitMs('consumer_byte_rate', context)
  throw new TidemarkError('BUSY', 'the client has exceeded its consumer_byte_rate quota', { retryAfterMs })
}

/** Decides about a journal that does not exist. It rejects, or resolves if the reader may wait for the journal. */
export type OnMissing<J extends Journal> = (shard: JournalShard<J>, key: string, id: string) => Promise<void>

/** What a page will contain. */
interface Plan<J extends Journal> {
  readonly page: JournalPage
  readonly shard: JournalShard<J>
  readonly selection: JournalSelection
  readonly offsets: readonly number[]
  readonly outcomeOffset: number | undefined
}

/** Reads journals on their coordinator, and waits up to `maxWaitMs` until one of them has something to return. */
export async function readJournals<J extends Journal>(
  call: JournalCall<J>,
  cursors: readonly JournalCursor[],
  maxWaitMs: number,
  onMissing?: OnMissing<J>,
): Promise<ReadJournalsResponse> {
  const { context, broker, store, owner, permissions } = call
  const { clock } = broker.runtime
  const untilMs = clock.monotonic() + Math.min(maxWaitMs, broker.config.limits.fetchMaxWaitMs)
  checkReadQuota(call)
  for (;;) {
    broker.checkServing()
    authorize(context.access, permissions)
    if (broker.view.image.topics.get(owner.name)?.topicId !== owner.topicId)
      throw invalidRequest(`topic ${owner.name} was deleted`, 'UNKNOWN_TOPIC')
    const keys: string[] = []
    const plans: (Plan<J> | JournalPage)[] = []
    const pending: Promise<unknown>[] = []
    const planLater = (planned: Promise<Plan<J> | JournalPage>): void => {
      const at = plans.push(emptyPage(0)) - 1
      pending.push(planned.then((one) => (plans[at] = one)))
    }
    /** By shard: of the journals that are planned at once, the one that was written last. */
    const newest = new Map<JournalShard<J>, J>()
    const recordsMax = Math.ceil(RESPONSE_RECORDS / cursors.length)
    for (const [index, cursor] of cursors.entries()) {
      const failed = (error: unknown): JournalPage => ({ ...emptyPage(index), error: toErrorDetail(TidemarkError.from(error)) })
      try {
        const { shard, key } = store.locate(owner, cursor.id)
        const journal = shard.entities.get(key)
        const plan = (): Promise<Plan<J>> => store.change(shard, key, (current) => () => planOf(shard, current, cursor, index, recordsMax))
        if (journal?.exists !== true && onMissing !== undefined) planLater(onMissing(shard, key, cursor.id).then(plan).catch(failed))
        else if (maxWaitMs > 0 && !hasNews(journal, cursor))
          keys.push(cursor.selection === JournalSelection.OUTCOME ? outcomeKey(key) : key)
        else if (journal === undefined) planLater(plan().catch(failed))
        else {
          plans.push(planOf(shard, journal, cursor, index, recordsMax))
          if (journal.writtenOffset >= (newest.get(shard)?.writtenOffset ?? 0)) newest.set(shard, journal)
        }
      } catch (error) {
        plans.push(failed(error))
      }
    }
    if (plans.length > 0) {
      await Promise.all([...pending, ...newest.entries().map(([shard, { key }]) => shard.committed(key))])
      return { pages: await fillPages(call, plans), leaders: store.leaders }
    }
    if (context.signal.aborted || clock.monotonic() >= untilMs) return { pages: [], leaders: store.leaders }
    await store.waiters.wait(keys, untilMs, context.signal)
  }
}

function emptyPage(index: number): JournalPage {
  return { index, error: undefined, records: [], next: 0, length: 0, outcome: undefined, startedMs: 0 }
}

function hasNews(journal: Journal | undefined, { from, selection }: JournalCursor): boolean {
  if (journal?.exists !== true) return (from ?? 0) > 0
  const isFinished = selection !== JournalSelection.UNSPECIFIED && journal.outcomePosition !== undefined
  return isFinished || (selection !== JournalSelection.OUTCOME && journal.length !== from)
}

function planOf<J extends Journal>(shard: JournalShard<J>, journal: J, cursor: JournalCursor, index: number, max: number): Plan<J> {
  const { base, length, offsets, outcomePosition, startedMs } = journal
  const { selection } = cursor
  const from = selection === JournalSelection.OUTCOME ? length : (cursor.from ?? base)
  if (from < base || from > length)
    throw new TidemarkError('RESULT_EXPIRED', `the journal of ${cursor.id} has the positions ${base} to ${length}, and no longer ${from}`)
  const hasOutcome = selection !== JournalSelection.UNSPECIFIED && outcomePosition !== undefined && from + max >= length
  return {
    page: { index, error: undefined, records: [], next: from, length, outcome: undefined, startedMs },
    shard,
    selection,
    offsets: offsets.slice(from - base, from - base + max),
    outcomeOffset: hasOutcome ? offsets[outcomePosition - base] : undefined,
  }
}

async function fillPages<J extends Journal>(call: JournalCall<J>, planned: readonly (Plan<J> | JournalPage)[]): Promise<JournalPage[]> {
  const { context, broker, store } = call
  const plans = planned.filter((one) => 'page' in one)
  let bytes = 0
  for (const [shard, own] of Map.groupBy(plans, (plan) => plan.shard)) {
    if (bytes >= RESPONSE_BYTES) break
    const wanted = own.flatMap(({ offsets, outcomeOffset }) => (outcomeOffset === undefined ? offsets : [...offsets, outcomeOffset]))
    const records = await store.read(shard, wanted, RESPONSE_BYTES - bytes)
    for (const { page, offsets, outcomeOffset, selection } of own) {
      for (const offset of offsets) {
        const record = records.get(offset)
        if (record === undefined) break
        const selected = select(record, selection)
        if (selected.entries.length > 0) page.records.push(selected)
        page.next++
      }
      if (page.next === page.length && outcomeOffset !== undefined) page.outcome = outcomeIn(records.get(outcomeOffset))
    }
    for (const { entries } of records.values()) for (const entry of entries) bytes += sizeOfEntry(entry)
  }
  broker.quotas.count('consumer_byte_rate', context, bytes)
  return planned.map((one) => ('page' in one ? one.page : one))
}

export function select(record: JournalRecord, selection: JournalSelection): JournalRecord {
  const { entries } = record
  if (selection === JournalSelection.OUTPUT) return { ...record, entries: entries.filter(({ entry }) => entry?.$case === 'chunk') }
  return {
    ...record,
    entries: entries.map(({ entry }) =>
      entry?.$case === 'chunk'
        ? entryOf('chunk', { ...entry.value, json: '', omittedBytes: Buffer.byteLength(entry.value.json) })
        : { entry },
    ),
  }
}
