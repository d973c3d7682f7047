/** The context of one call of a handler. */
import { isDate } from 'node:util/types'
import { TidemarkError } from '../../protocol/errors.ts'
import { timestampUnitProblem } from '../../protocol/text/times.ts'
import { describeType } from '../arguments.ts'
import type { Transaction } from '../transactions/types.ts'
import type { Message } from '../types.ts'
import type { KeyEntries } from './entries.ts'
import type { KeyState, KeyTimers, ProcessorContext } from './types.ts'

const STATE_SLOT = 'v'
export const TIMER_KIND = 't'

/** About three years. Ten times as much is the year 2001. */
const DURATION_MAX_MS = 1e11

const NO_BYTES = Buffer.alloc(0)

export interface ContextHost {
  /** The transaction, whose records get this timestamp by default. */
  outputAt(timeMs: number): Transaction
  readonly watermarkMs: number
  readonly hasTimerHandler: boolean
  setAside(message: Message<unknown, unknown>): void
}

export class Context implements ProcessorContext<unknown> {
  readonly entries: KeyEntries
  readonly time: number
  readonly watermark: number
  /** True once the handler has returned. */
  isOver = false
  readonly #host: ContextHost
  readonly #message: Message<unknown, unknown> | undefined

  constructor(host: ContextHost, entries: KeyEntries, time: number, message?: Message<unknown, unknown>) {
    this.#host = host
    this.#message = message
    this.entries = entries
    this.time = time
    this.watermark = host.watermarkMs
  }

  get tx(): Transaction {
    return this.txAt(this.time)
  }

  txAt(timeMs: number): Transaction {
    return this.#open().#host.outputAt(timeMs)
  }

  /** The state is encoded at once, so that changing the object afterwards has no effect that a restart would lose. */
  get state(): KeyState<unknown> {
    const { state: codec } = this.entries.codecs
    return {
      get: () => {
        const bytes = this.#open().entries.getBytes(STATE_SLOT)
        return bytes && codec.decode(bytes)
      },
      set: (state) => this.#open().entries.setBytes(STATE_SLOT, codec.encode(state)),
      delete: () => this.#open().entries.setBytes(STATE_SLOT, undefined),
    }
  }

  get timers(): KeyTimers {
    const change = (at: number | Date, bytes: Buffer | undefined): void => {
      const atMs = timeOf(at, 'the time of a timer')
      if (bytes && atMs < DURATION_MAX_MS && this.time >= 10 * DURATION_MAX_MS)
        throw new TidemarkError('INVALID_TIMESTAMP', `the time of a timer is ${atMs}, which looks like a duration; add it to \`time\``)
      if (bytes && !this.#host.hasTimerHandler)
        throw new TidemarkError('USAGE', 'a timer was set, but the handlers have no function `timer`')
      this.#open().entries.setBytes(TIMER_KIND + atMs, bytes, bytes ? atMs : null)
    }
    return { set: (at) => change(at, NO_BYTES), delete: (at) => change(at, undefined) }
  }

  get late(): () => void {
    return () => {
      if (this.#message === undefined) throw new TidemarkError('USAGE', '`late` was called for a timer, which has no record')
      this.#open().#host.setAside(this.#message)
    }
  }

  #open(): this {
    if (this.isOver) throw new TidemarkError('CLOSED', 'the context of a processor can be used only until its handler returns')
    return this
  }
}

/** Throws `INVALID_TIMESTAMP` unless the value is a time. */
export function timeOf(value: unknown, subject: string): number {
  const ms = isDate(value) ? value.getTime() : value
  const isTime = typeof ms === 'number' && ms >= 0 && ms < Number.POSITIVE_INFINITY
  const problem = isTime ? timestampUnitProblem(ms) : 'expected a Date or milliseconds since 1970'
  if (problem === undefined) return Math.floor(ms as number)
  throw new TidemarkError('INVALID_TIMESTAMP', `${subject} is ${typeof ms === 'number' ? ms : describeType(ms)}: ${problem}`)
}
