/**
 * The audit log: logins, denials and administrative changes. Each event is written to the node's log and to the topic `__audit`.
 *
 * A request proceeds even if its audit record cannot be written, so that a full disk does not lock out the administrator who has to fix it.
 * Records are buffered in memory up to a limit, beyond which they are dropped and counted. The event is in the node's log either way. A
 * retry after a lost response can duplicate a record in the topic.
 *
 * Callers must not pass secrets. Refer to a password or a token by name only.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import { AUDIT_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import type { Runtime, Timer } from '../../../runtime/runtime.ts'
import type { SharedTime } from '../../../runtime/shared-time.ts'
import type { FailingTasks } from '../../limits/failing-tasks.ts'
import { type Access, ANONYMOUS, hostOf } from '../access.ts'
import type { AuthorizationEvent } from '../access-control.ts'

/** Maximum number of buffered records. Each takes a few hundred bytes. */
export const BUFFERED_MAX = 10_000

const BATCH_RECORDS_MAX = 500

/** Backoff after a failed write to the topic. */
const RETRY_MS = 1000

const TEXT_LENGTH_MAX = 1000

export interface AuditEvent {
  /** The caller's principal, for example `User:billing`. */
  readonly principal: string
  /** The client's IP address. */
  readonly host: string
  /** `log-in`, the kind of change (`create`, `alter`, `delete` …), or the operation that was denied. */
  readonly action: string
  /**
   * The type of the affected resource: `topic`, `group`, `schedule`, `push` (a webhook), `user`, `token`, `rule` (an ACL), `quota`, `node`,
   * `cluster` …
   */
  readonly type: string
  readonly name: string
  readonly isAllowed: boolean
  /** Additional human-readable information. */
  readonly details?: string | undefined
}

/** A serialized event, ready to be produced. */
export interface AuditRecord {
  readonly key: string
  readonly value: string
  readonly atMs: number
}

/** The part of `RequestContext` that identifies the caller. */
export interface AuditedCaller {
  readonly access: Pick<Access, 'principal'>
  readonly peer: string
}

/** Writes records to the audit topic, and resolves once they are committed. */
export type WriteAudit = (records: readonly AuditRecord[]) => Promise<void>

type AuditParts = Pick<Runtime, 'timers' | 'log'> & { readonly time: Pick<SharedTime, 'atMost'> }

const SUBJECT = { name: AUDIT_TOPIC, topic: AUDIT_TOPIC }

export class Audit {
  readonly #parts: AuditParts
  readonly #nodeId: number
  readonly #failingTasks: FailingTasks
  /** Writes to the audit topic. Undefined if events go only to the node's log. */
  readonly #write: WriteAudit | undefined
  #buffered: AuditRecord[] = []
  #writing: Promise<void> | undefined
  #backoff: { readonly timer: Timer; readonly end: () => void } | undefined
  #droppedCount = 0
  #isOpen = false
  #isClosing = false

  constructor(parts: AuditParts, nodeId: number, write: WriteAudit | undefined, failingTasks: FailingTasks) {
    this.#failingTasks = failingTasks
    this.#parts = parts
    this.#nodeId = nodeId
    this.#write = write
  }

  /** The number of events that were logged but not written to the topic. */
  get droppedCount(): number {
    return this.#droppedCount
  }

  /** Starts writing to the topic. Call it once the node is serving requests. */
  open(): void {
    this.#isOpen = true
    this.#startWriting()
  }

  /** Records a denial. If `isEnforced` is false, the request proceeded anyway. */
  decided({ isEnforced, isAllowed, operation, ...decision }: AuthorizationEvent): void {
    this.#parts.log.warn(isEnforced ? 'access.refused' : 'access.would-be-refused', { operation, ...decision })
    this.#enqueue({
      ...decision,
      action: operation,
      isAllowed: isAllowed || !isEnforced,
      details: isEnforced ? undefined : 'lacks the right',
    })
  }

  loggedIn(user: string, host: string): void {
    const principal = `User:${user}`
    this.#parts.log.info('access.logged-in', { principal, host })
    this.#enqueue({ principal, host, action: 'log-in', type: 'cluster', name: '', isAllowed: true })
  }

  /**
   * Records a failed authentication. Pass `user` only if the claimed name is an existing user: an unknown name could be a password typed
   * into the wrong field.
   */
  logInRefused(user: string | undefined, host: string, reason: string): void {
    const principal = user === undefined ? ANONYMOUS : `User:${user}`
    const details = truncate(reason)
    this.#parts.log.warn('access.log-in-refused', { principal, host, reason: details })
    this.#enqueue({ principal, host, action: 'log-in', type: 'cluster', name: '', isAllowed: false, details })
  }

  /** Records an administrative change. */
  changed(
    { access, peer }: AuditedCaller,
    { action, type, name, details }: Pick<AuditEvent, 'action' | 'type' | 'name' | 'details'>,
  ): void {
    const event = {
      principal: access.principal,
      host: hostOf(peer),
      action,
      type,
      name: truncate(name),
      details: details ? truncate(details) : undefined,
    }
    this.#parts.log.info('access.changed', event)
    this.#enqueue({ ...event, isAllowed: true })
  }

  /** Flushes buffered records for at most `graceMs`. Later events go only to the node's log. */
  async close(graceMs: number): Promise<void> {
    this.#isClosing = true
    this.#backoff?.end()
    if (this.#writing !== undefined) {
      const timeout = Promise.withResolvers<void>()
      const timer = this.#parts.timers.after(graceMs, timeout.resolve)
      await Promise.race([this.#writing, timeout.promise])
      timer.cancel()
    }
    this.#isOpen = false
    this.#drop(this.#buffered.splice(0).length)
  }

  #enqueue({ principal, host, action, type, name, isAllowed, details }: AuditEvent): void {
    if (this.#write === undefined) return
    if (this.#buffered.length >= BUFFERED_MAX || (this.#isClosing && !this.#isOpen)) {
      this.#drop(1)
      return
    }
    const atMs = this.#parts.time.atMost()
    const time = new Date(atMs).toISOString()
    const event = {
      time,
      node: this.#nodeId,
      principal: truncate(principal),
      host,
      action,
      type,
      name: truncate(name),
      allowed: isAllowed,
      details,
    }
    this.#buffered.push({ key: event.principal, value: JSON.stringify(event), atMs })
    this.#startWriting()
  }

  #startWriting(): void {
    if (!this.#isOpen || this.#writing !== undefined || this.#buffered.length === 0) return
    this.#writing = this.#writeAll().finally(() => {
      this.#writing = undefined
    })
  }

  async #writeAll(): Promise<void> {
    let hasWarned = false
    while (this.#isOpen && this.#buffered.length > 0) {
      const records = this.#buffered.slice(0, BATCH_RECORDS_MAX)
      const droppedBefore = this.#droppedCount
      try {
        await this.#write?.(records)
        this.#buffered.splice(0, records.length)
        if (this.#droppedCount === droppedBefore) this.#failingTasks.succeeded('audit', AUDIT_TOPIC)
        else
          this.#failingTasks.failed('audit', SUBJECT, new TidemarkError('LIMIT_EXCEEDED', 'events are dropped because the buffer is full'))
      } catch (error) {
        this.#failingTasks.failed('audit', SUBJECT, error)
        if (!hasWarned) this.#parts.log.warn('audit.not-written', { waitingCount: this.#buffered.length, error: TidemarkError.from(error) })
        hasWarned = true
        if (this.#isClosing) return
        await this.#backOff()
      }
    }
  }

  #backOff(): Promise<void> {
    return new Promise((resolve) => {
      const end = (): void => {
        this.#backoff?.timer.cancel()
        this.#backoff = undefined
        resolve()
      }
      this.#backoff = { timer: this.#parts.timers.after(RETRY_MS, end), end }
    })
  }

  #drop(count: number): void {
    if (count > 0 && (this.#droppedCount === 0 || this.#isClosing))
      this.#parts.log.error('audit.dropped', {
        reason: 'cannot write to the topic __audit; these events are only in the node log',
        count,
      })
    this.#droppedCount += count
  }
}

function truncate(text: string): string {
  return text.length > TEXT_LENGTH_MAX ? `${text.slice(0, TEXT_LENGTH_MAX)}…` : text
}
