/**
 * Publishes the rows of an outbox exactly once.
 *
 * The relay records a batch's random id and rows in the database. It then commits the rows and that id in one transaction, and deletes the
 * rows. After a failure or a takeover, the id that the cluster has tells whether the recorded batch was published. The id is the metadata of
 * a consumer group's offset, so the group elects the active relay, and fences the transactions of a former one.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { backoffMs, sleep, untilAborted } from '../../protocol/retry.ts'
import {
  formatReport,
  OUTBOX_GROUP_PREFIX,
  OUTBOX_TOPIC,
  parseReport,
  REPORT_INTERVAL_MS,
} from '../../protocol/transactions/outbox-report.ts'
import { linkAbort, withAnySignal } from '../../runtime/abort.ts'
import type { Timer } from '../../runtime/runtime.ts'
import { ensureTopic } from '../admin/topic-changes.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { internalsOf, type Tidemark } from '../connect.ts'
import { notAssignedError } from '../group/commits.ts'
import { GroupEmitter } from '../group/events.ts'
import { OffsetEnlistment } from '../group/offset-enlistment.ts'
import type { PartitionState } from '../group/partition-state.ts'
import { GroupSession } from '../group/session.ts'
import { groupSettings } from '../group/settings.ts'
import { fetchCommitted } from '../group/starting-points.ts'
import { subscriptionTo } from '../group/subscription.ts'
import { transactionRunner } from '../transactions/lazy-runner.ts'
import { isWorthRestart, TOPIC_CODES } from '../transactions/transient-errors.ts'
import { Publisher } from './publisher.ts'
import type { OutboxTable, Row } from './table.ts'
import type { RelayOptions } from './types.ts'

const BATCH_ROWS = 5000

/** The interval between polls doubles from the first to the second while the table is empty. A write in this process resets it. */
const POLL_MIN_MS = 1
const POLL_MAX_MS = 200

/** How long failures last before they are reported. The application's own transactions cause short ones in SQLite. */
const QUIET_MS = 2000

export async function relay(tm: Tidemark, table: OutboxTable, wakers: Set<() => void>, options: RelayOptions): Promise<void> {
  const { client, opened } = internalsOf(tm, 'the first argument of relay')
  const { signal, abort, release } = linkAbort(client.closed, options.signal)
  const one = new Relay(client, new Publisher(tm), table, signal)
  const running = client.tracing.detached(() => one.run(options)).finally(release)
  const ended = running.catch(() => {})
  const close = (): Promise<void> => {
    abort()
    return ended
  }
  opened({ ended, close })
  wakers.add(one.wake)
  return running.finally(() => wakers.delete(one.wake))
}

/** The right to publish: a partition of the group, and a claim in the database. */
interface Term {
  readonly session: GroupSession<Buffer, Buffer>
  readonly assigned: PartitionState
  readonly owner: string
}

class Relay {
  readonly #client: ClusterClient
  readonly #publisher: Publisher
  readonly #table: OutboxTable
  readonly #signal: AbortSignal
  /** The id of the last published batch. */
  #batch = '-'
  #status = { lagMs: 0, refused: 0 }
  #statusAtMs = 0
  #ensuredAtMs = 0
  /** Halves when a batch is refused, until the row is found, and doubles when one is published. */
  #limit = BATCH_ROWS
  #refusal: { readonly row: Row; readonly error: TidemarkError } | undefined
  #failures: { count: number; readonly sinceMs: number } | undefined
  #pollMs = POLL_MIN_MS
  #poll: { readonly timer: Timer; readonly resolve: () => void } | undefined

  constructor(client: ClusterClient, publisher: Publisher, table: OutboxTable, signal: AbortSignal) {
    this.#client = client
    this.#publisher = publisher
    this.#table = table
    this.#signal = signal
  }

  readonly wake = (): void => {
    const isDozing = this.#pollMs > 4 * POLL_MIN_MS
    this.#pollMs = POLL_MIN_MS
    if (!isDozing) return
    this.#poll?.timer.cancel()
    this.#poll?.resolve()
  }

  async run({ sessionTimeout }: RelayOptions): Promise<void> {
    await this.#retrying(async () => {
      await this.#unlessStopped(this.#table.create())
      const group = OUTBOX_GROUP_PREFIX + (await this.#unlessStopped(this.#table.identity()))
      const settings = groupSettings({
        group,
        start: 'earliest',
        commit: 'manual',
        ...(sessionTimeout !== undefined && { sessionTimeout }),
      })
      await this.#ensureTopic()
      const session = new GroupSession(this.#client, subscriptionTo<Buffer, Buffer>(OUTBOX_TOPIC), settings, new GroupEmitter())
      try {
        session.pause(undefined)
        await session.start('manual')
        await this.#retrying(() => this.#lead(session), session)
        if (session.reader.failure !== undefined) throw session.reader.failure
      } finally {
        await session.close()
      }
    })
  }

  async #ensureTopic(): Promise<void> {
    await this.#unlessStopped(ensureTopic(this.#client, OUTBOX_TOPIC, { partitions: 1 }))
    this.#ensuredAtMs = this.#client.runtime.clock.monotonic()
  }

  /** Repeats `work` until the relay stops, `session` fails, or an error is permanent. */
  async #retrying(work: () => Promise<void>, session?: GroupSession<Buffer, Buffer>): Promise<void> {
    const { clock, random, timers } = this.#client.runtime
    while (!this.#signal.aborted && session?.reader.failure === undefined)
      try {
        await work()
      } catch (caught) {
        const error = TidemarkError.from(caught)
        if (this.#signal.aborted) return
        if (!isPassing(error)) throw error
        const failures = (this.#failures ??= { count: 0, sinceMs: clock.monotonic() })
        if (clock.monotonic() - failures.sinceMs >= QUIET_MS) this.#warn('TIDEMARK_RETRYING', error.message)
        await sleep(backoffMs(++failures.count, random, error.retryAfterMs), timers, this.#signal).catch(() => {})
      }
  }

  /** Publishes while this relay is the active one, and until a batch fails. */
  async #lead(session: GroupSession<Buffer, Buffer>): Promise<void> {
    const { clock, timers } = this.#client.runtime
    const assigned = [...session.assigned].find(({ partition, state }) => partition === 0 && state === 'reading')
    if (assigned === undefined) {
      // No relay is active if the topic was deleted.
      if (clock.monotonic() - this.#ensuredAtMs >= REPORT_INTERVAL_MS) await this.#ensureTopic()
      return sleep(POLL_MAX_MS / 4, timers, this.#signal)
    }
    const term = { session, assigned, owner: this.#newId() }
    await this.#recover(term)
    while (!this.#signal.aborted && assigned.state === 'reading') {
      if (clock.monotonic() - this.#statusAtMs >= REPORT_INTERVAL_MS) await this.#report(term)
      const rows = session.reader.isHeld ? [] : await this.#unlessStopped(this.#table.next(this.#limit))
      if (rows.length === 0) await this.#idle()
      else if (!(await this.#publish(term, rows))) return
      this.#failures = undefined
    }
  }

  /** Ends the batch that the database has on record. */
  async #recover(term: Term): Promise<void> {
    const { session, assigned, owner } = term
    // If this fails too, the row may not have been the cause.
    const refusal = this.#refusal
    this.#refusal = undefined
    const begun = await this.#unlessStopped(this.#table.claim(owner))
    const [committed] = await fetchCommitted([assigned], { calls: session.calls, memberId: session.memberId, signal: this.#signal })
    this.#batch = parseReport(committed?.metadata ?? '')?.batch ?? '-'
    // This commit proves that no other relay was active since the claim, and that a refusal was not one of every transaction.
    await this.#report(term)
    if (begun !== undefined) checkOwner(await this.#unlessStopped(this.#table.end(owner, begun === this.#batch)), term)
    if (refusal === undefined) return
    const { row, error } = refusal
    const reason = `${error.code}: ${error.message}`.replaceAll('\0', '')
    await this.#unlessStopped(this.#table.refuse(owner, row, reason, TOPIC_CODES.has(error.code) && error.message.includes(row.topic)))
    this.#statusAtMs = Number.NEGATIVE_INFINITY
    this.#warn('TIDEMARK_OUTBOX_REFUSED', `row ${row.id} for ${row.topic} is set aside, and holds up its key: ${reason}`)
  }

  async #report(term: Term): Promise<void> {
    this.#status = await this.#unlessStopped(this.#table.status(false))
    await this.#commit(term, this.#batch, [])
    this.#statusAtMs = this.#client.runtime.clock.monotonic()
  }

  /** Returns false if the cluster has refused the rows. */
  async #publish(term: Term, rows: readonly Row[]): Promise<boolean> {
    const batch = this.#newId()
    const ids = rows.map(({ id }) => id)
    checkOwner(await this.#unlessStopped(this.#table.begin(term.owner, batch, ids)), term)
    try {
      await this.#commit(term, batch, rows)
    } catch (caught) {
      const error = TidemarkError.from(caught)
      // An unknown topic may be that of a row.
      if ((isPassing(error) && error.code !== 'UNKNOWN_TOPIC') || this.#signal.aborted) throw error
      if (rows.length === 1) this.#refusal = { row: rows[0] as Row, error }
      this.#limit = Math.ceil(rows.length / 2)
      return false
    }
    this.#batch = batch
    checkOwner(await this.#unlessStopped(this.#table.end(term.owner, true)), term)
    this.#limit = Math.min(2 * this.#limit, BATCH_ROWS)
    this.#pollMs = POLL_MIN_MS
    return true
  }

  async #commit({ session, assigned }: Term, batch: string, rows: readonly Row[]): Promise<void> {
    const runner = await transactionRunner(this.#client)
    const nowMs = this.#client.runtime.clock.now()
    const buffer = runner.createBuffer(Number.POSITIVE_INFINITY)
    await buffer.fill((tx) => {
      for (const row of rows) this.#publisher.add(tx, row, nowMs)
    })
    if (assigned.state === 'over') throw notAssignedError(assigned)
    const offset = new OffsetEnlistment(session.calls.group, session.commits)
    offset.add(assigned, Math.max(0, assigned.watermark.low), -1, formatReport({ ...this.#status, batch }))
    await withAnySignal([assigned.signal, this.#signal], (signal) => runner.commit([buffer], [offset], { signal }))
  }

  async #idle(): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#poll = { timer: this.#client.runtime.timers.after(this.#pollMs, resolve), resolve }
    this.#pollMs = Math.min(2 * this.#pollMs, POLL_MAX_MS)
    await promise
    this.#poll = undefined
  }

  /** The database may not answer. Whatever it still does, the next relay recovers from. */
  #unlessStopped<Result>(work: Promise<Result>): Promise<Result> {
    return untilAborted(work, this.#signal)
  }

  #newId(): string {
    return this.#client.runtime.random.bytes(12).toString('hex')
  }

  #warn(code: 'TIDEMARK_RETRYING' | 'TIDEMARK_OUTBOX_REFUSED', problem: string): void {
    this.#client.warnings.warn(code, `outbox ${this.#table.name}`, problem)
  }
}

function checkOwner(isOwner: boolean, { assigned }: Term): void {
  if (!isOwner) throw notAssignedError(assigned)
}

/** Whether the error may be gone at the next attempt. That includes an unknown topic, because that of the relays is created again. */
function isPassing(error: TidemarkError): boolean {
  return isWorthRestart(error) || error.code === 'CANCELLED' || error.code === 'STALLED'
}
