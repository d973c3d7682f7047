/**
 * Who did what to which resource, allowed or not, and from where: a line in the log of the node, and a record of the topic `__audit`.
 *
 * What somebody asks for happens whether or not its record can be written: a full disk must not lock out the administrator who mends it. The
 * line stands in the log in any case. Records wait in memory, up to a bound; beyond it they are dropped and counted. After a lost answer a
 * record may stand in the topic twice.
 *
 * Secrets never come here: whoever notes something names it, and does not quote it.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Runtime, Timer } from '../../../runtime/runtime.ts'
import { type Access, ANONYMOUS, hostOf } from '../access.ts'
import type { Decided } from '../access-control.ts'

/** Records that wait to be written, a few hundred bytes each. */
export const WAITING_MAX = 10_000

/** Records written at once. */
const WRITTEN_AT_ONCE = 500

/** Between two attempts while the topic cannot be written. */
const AGAIN_MS = 1000

const TEXT_LENGTH_MAX = 1000

export interface AuditEvent {
  /** As in `User:billing`. */
  readonly principal: string
  /** The address that it came from. */
  readonly host: string
  /** `log-in`, what was changed (`create`, `alter`, `delete` …), or the operation that a right is missing for. */
  readonly action: string
  /** `topic`, `group`, `schedule`, `push`, `user`, `token`, `rule`, `quota`, `node`, `cluster` … */
  readonly type: string
  readonly name: string
  readonly isAllowed: boolean
  /** More for people. */
  readonly details?: string | undefined
}

/** A record as it is written. */
export interface AuditRecord {
  readonly key: string
  readonly value: string
  readonly atMs: number
}

/** Whoever asks for something: a part of `RequestContext`. */
export interface AuditedCaller {
  readonly access: Pick<Access, 'principal'>
  readonly peer: string
}

/** Resolves once the records are committed. */
export type WriteAudit = (records: readonly AuditRecord[]) => Promise<void>

export class Audit {
  readonly #runtime: Pick<Runtime, 'clock' | 'timers' | 'log'>
  readonly #nodeId: number
  /** Undefined: there is only the log. */
  readonly #write: WriteAudit | undefined
  #waiting: AuditRecord[] = []
  #writing: Promise<void> | undefined
  #pause: { readonly timer: Timer; readonly end: () => void } | undefined
  #droppedCount = 0
  #isOpen = false
  #isClosing = false

  constructor(runtime: Pick<Runtime, 'clock' | 'timers' | 'log'>, nodeId: number, write: WriteAudit | undefined) {
    this.#runtime = runtime
    this.#nodeId = nodeId
    this.#write = write
  }

  /** Records that are in the log only. */
  get droppedCount(): number {
    return this.#droppedCount
  }

  /** The node serves: what is noted can be written from now on. */
  open(): void {
    this.#isOpen = true
    this.#writeOn()
  }

  /** Somebody lacks a right. `isEnforced`: false where that is only told. */
  decided({ isEnforced, isAllowed, operation, ...decision }: Decided): void {
    this.#runtime.log.warn(isEnforced ? 'access.refused' : 'access.would-be-refused', { operation, ...decision })
    this.#keep({ ...decision, action: operation, isAllowed: isAllowed || !isEnforced, details: isEnforced ? undefined : 'lacks the right' })
  }

  loggedIn(user: string, host: string): void {
    const principal = `User:${user}`
    this.#runtime.log.info('access.logged-in', { principal, host })
    this.#keep({ principal, host, action: 'log-in', type: 'cluster', name: '', isAllowed: true })
  }

  /** `user`: undefined where it is not sure that what was given is a name. */
  logInRefused(user: string | undefined, host: string, reason: string): void {
    const principal = user === undefined ? ANONYMOUS : `User:${user}`
    const details = short(reason)
    this.#runtime.log.warn('access.log-in-refused', { principal, host, reason: details })
    this.#keep({ principal, host, action: 'log-in', type: 'cluster', name: '', isAllowed: false, details })
  }

  /** Somebody has changed something. */
  changed(
    { access, peer }: AuditedCaller,
    { action, type, name, details }: Pick<AuditEvent, 'action' | 'type' | 'name' | 'details'>,
  ): void {
    const event = {
      principal: access.principal,
      host: hostOf(peer),
      action,
      type,
      name: short(name),
      details: details ? short(details) : undefined,
    }
    this.#runtime.log.info('access.changed', event)
    this.#keep({ ...event, isAllowed: true })
  }

  /** Writes what waits, for at most `graceMs`. What is noted afterwards is in the log only. */
  async close(graceMs: number): Promise<void> {
    this.#isClosing = true
    this.#pause?.end()
    if (this.#writing !== undefined) {
      const isOver = Promise.withResolvers<void>()
      const timer = this.#runtime.timers.after(graceMs, isOver.resolve)
      await Promise.race([this.#writing, isOver.promise])
      timer.cancel()
    }
    this.#isOpen = false
    this.#drop(this.#waiting.splice(0).length)
  }

  #keep({ principal, host, action, type, name, isAllowed, details }: AuditEvent): void {
    if (this.#write === undefined) return
    if (this.#waiting.length >= WAITING_MAX || (this.#isClosing && !this.#isOpen)) {
      this.#drop(1)
      return
    }
    const atMs = this.#runtime.clock.now()
    const time = new Date(atMs).toISOString()
    const event = {
      time,
      node: this.#nodeId,
      principal: short(principal),
      host,
      action,
      type,
      name: short(name),
      allowed: isAllowed,
      details,
    }
    this.#waiting.push({ key: event.principal, value: JSON.stringify(event), atMs })
    this.#writeOn()
  }

  #writeOn(): void {
    if (!this.#isOpen || this.#writing !== undefined || this.#waiting.length === 0) return
    this.#writing = this.#writeAll().finally(() => {
      this.#writing = undefined
    })
  }

  async #writeAll(): Promise<void> {
    let isTold = false
    while (this.#isOpen && this.#waiting.length > 0) {
      const records = this.#waiting.slice(0, WRITTEN_AT_ONCE)
      try {
        await this.#write?.(records)
        this.#waiting.splice(0, records.length)
      } catch (error) {
        if (!isTold) this.#runtime.log.warn('audit.not-written', { waitingCount: this.#waiting.length, error: TidemarkError.from(error) })
        isTold = true
        if (this.#isClosing) return
        await this.#rest()
      }
    }
  }

  #rest(): Promise<void> {
    return new Promise((resolve) => {
      const end = (): void => {
        this.#pause?.timer.cancel()
        this.#pause = undefined
        resolve()
      }
      this.#pause = { timer: this.#runtime.timers.after(AGAIN_MS, end), end }
    })
  }

  #drop(count: number): void {
    if (count > 0 && (this.#droppedCount === 0 || this.#isClosing))
      this.#runtime.log.error('audit.dropped', { reason: 'the topic __audit cannot be written: these are in the log only', count })
    this.#droppedCount += count
  }
}

function short(text: string): string {
  return text.length > TEXT_LENGTH_MAX ? `${text.slice(0, TEXT_LENGTH_MAX)}…` : text
}
