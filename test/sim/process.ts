/**
 * A simulated process with its own clock, timers and random source. Every event reaches it through `run`, so it can be paused (like
 * SIGSTOP) or killed. A killed process receives no more events.
 */
import type { Clock, Log, Random, Timer, Timers } from '../../runtime/runtime.ts'
import type { Chance } from '../support/random.ts'
import type { VirtualTime } from './virtual-time.ts'

export class SimProcess {
  /** Host name on the simulated network. */
  readonly host: string
  readonly time: VirtualTime
  readonly chance: Chance
  /** Skew of this process's wall clock. It does not affect the monotonic clock. */
  wallOffsetMs = 0
  /** Number of events delivered so far. The state of the process can change only when an event is delivered. */
  happenings = 0
  /** The requests whose handlers are running, whether or not their clients are still connected. */
  readonly requests: Set<{ readonly name: string; readonly startedMs: number }> = new Set()
  readonly clock: Clock = { now: () => Math.floor(this.time.nowMs + this.wallOffsetMs), monotonic: () => this.time.nowMs }
  readonly timers: Timers = this.#createTimers()
  #isAlive = true
  #backlog: (() => void)[] | undefined
  readonly #onDeath = new Set<() => void>()

  constructor(host: string, time: VirtualTime, chance: Chance) {
    this.host = host
    this.time = time
    this.chance = chance
  }

  get isAlive(): boolean {
    return this.#isAlive
  }

  get isPaused(): boolean {
    return this.#backlog !== undefined
  }

  /** Delivers an event: immediately, on resume if the process is paused, or never if it is dead. */
  run(happens: () => void): void {
    if (!this.#isAlive) return
    if (this.#backlog !== undefined) {
      this.#backlog.push(happens)
      return
    }
    this.happenings++
    happens()
  }

  /** Queues all events until `resume`. */
  pause(): void {
    this.#backlog ??= []
  }

  resume(): void {
    const backlog = this.#backlog ?? []
    this.#backlog = undefined
    for (const happens of backlog) this.time.after(0, () => this.run(happens))
  }

  kill(): void {
    this.#isAlive = false
    this.#backlog = undefined
    for (const callback of this.#onDeath) callback()
    this.#onDeath.clear()
  }

  /** Adds a request to `requests`, and returns the function that removes it. */
  beginRequest(name: string): () => void {
    const request = { name, startedMs: this.time.nowMs }
    this.requests.add(request)
    return () => void this.requests.delete(request)
  }

  onDeath(callback: () => void): void {
    this.#onDeath.add(callback)
  }

  #createTimers(): Timers {
    const after = (delayMs: number, run: () => void): Timer => {
      let isCancelled = false
      const timer = this.time.after(delayMs, () =>
        this.run(() => {
          if (!isCancelled) run()
        }),
      )
      return {
        cancel: () => {
          isCancelled = true
          timer.cancel()
        },
      }
    }
    return {
      after,
      every: (periodMs, run) => {
        let timer: Timer
        const again = (): void => {
          timer = after(periodMs, again)
          run()
        }
        timer = after(periodMs, again)
        return { cancel: () => timer.cancel() }
      },
      nextTurn: (run) => void after(0, run),
    }
  }

  get random(): Random {
    return {
      float: this.chance,
      bytes: (count) => Buffer.from(Array.from({ length: count }, () => Math.floor(this.chance() * 256))),
    }
  }

  /** Returns a logger that passes the events of the process to `sink`. */
  logTo(sink: (level: keyof Log, event: string, fields: Readonly<Record<string, unknown>>) => void): Log {
    const at =
      (level: keyof Log) =>
      (event: string, fields: Readonly<Record<string, unknown>> = {}): void => {
        if (this.#isAlive) sink(level, event, fields)
      }
    return { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error') }
  }
}
