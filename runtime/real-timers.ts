/**
 * Timers and clocks that a test runner's fakes do not affect, even if the fakes were installed before this module was loaded. The build
 * substitutes them for the globals throughout the library, including grpc-js (`scripts/package/real-timers.ts`).
 */
import { performance } from 'node:perf_hooks'
import { scheduler } from 'node:timers/promises'

const timers = process.getBuiltinModule('node:timers')

type Callback = (...args: unknown[]) => void

/** Jest and Vitest use `@sinonjs/fake-timers`, whose fakes refer to a clock that keeps the originals. */
function original<Owner, Name extends keyof Owner & string>(owner: Owner, name: Name): Owner[Name] {
  return (owner[name] as { readonly clock?: Record<string, Owner[Name]> }).clock?.[`_${name}`] ?? owner[name]
}

/** `node:test` installs bound methods, and keeps the originals private. It does not replace the methods of the scheduler's prototype. */
function timerFunction(name: keyof typeof timers, substitute: unknown): unknown {
  const found = original(timers, name) as Callback
  return isNodeTestFake(found) ? substitute : found
}

function isNodeTestFake({ name }: { readonly name: string }): boolean {
  return name.startsWith('bound #')
}

/** The part of a Node.js `Timeout` that the library and grpc-js use. */
class SchedulerTimeout {
  readonly #run: () => void
  readonly #delayMs: number
  readonly #repeats: boolean
  #dueMs = 0
  #hasRef = true
  #pending: AbortController | undefined

  constructor(run: () => void, delayMs: number, repeats: boolean) {
    this.#run = run
    this.#delayMs = delayMs
    this.#repeats = repeats
    this.refresh()
  }

  refresh(): this {
    this.#dueMs = monotonic() + this.#delayMs
    return this.#schedule()
  }

  hasRef(): boolean {
    return this.#hasRef
  }

  ref(): this {
    this.#hasRef = true
    return this.#pending === undefined ? this : this.#schedule()
  }

  unref(): this {
    this.#hasRef = false
    return this.#pending === undefined ? this : this.#schedule()
  }

  close(): void {
    this.#pending?.abort('cancelled')
    this.#pending = undefined
  }

  #schedule(): this {
    this.close()
    this.#pending = new AbortController()
    const { signal } = this.#pending
    const fire = (): void => {
      if (signal.aborted) return
      this.#pending = undefined
      if (this.#repeats) this.refresh()
      this.#run()
    }
    const waitMs = Math.max(1, Math.min(this.#delayMs, Math.ceil(this.#dueMs - monotonic())))
    const options = { signal, ref: this.#hasRef }
    const prototype = Object.getPrototypeOf(scheduler) as typeof scheduler
    void prototype.wait.call(scheduler, waitMs, options).then(fire, () => {})
    return this
  }
}

function startTimeout(repeats: boolean) {
  return (run: Callback, delayMs = 0, ...args: unknown[]) => new SchedulerTimeout(() => run(...args), delayMs, repeats)
}

/** A new context has its own, unmodified `Date`. */
function realNow(): () => number {
  const isNative = /^function now\(\) \{\s+\[native code\]/.test(String(Date.now))
  return isNative ? Date.now : process.getBuiltinModule('node:vm').runInNewContext('Date.now')
}

export const now: () => number = realNow()
export const monotonic: () => number = (Object.getPrototypeOf(performance) as typeof performance).now.bind(performance)
export const nextTick: unknown = original(process, 'nextTick')
export const microtask: unknown = original(globalThis, 'queueMicrotask')
export const timeout: unknown = timerFunction('setTimeout', startTimeout(false))
export const interval: unknown = timerFunction('setInterval', startTimeout(true))
export const immediate: unknown = timerFunction(
  'setImmediate',
  (run: Callback, ...args: unknown[]) => void scheduler.yield().then(() => run(...args)),
)

export function clear(timer: { close(): unknown } | null | undefined): void {
  timer?.close()
}

/** Loads a built-in module while `node:timers` has real timers. Modules such as `node:http2` keep the functions that they find there. */
export function builtin(id: string): unknown {
  const current = { ...timers }
  if (![timers.setTimeout, timers.setInterval, timers.setImmediate].some((found) => 'clock' in found || isNodeTestFake(found)))
    return process.getBuiltinModule(id)
  const real = { setTimeout: timeout, setInterval: interval, setImmediate: immediate, clearTimeout: clear, clearInterval: clear }
  Object.assign(timers, real)
  try {
    return process.getBuiltinModule(id)
  } finally {
    for (const name of Object.keys(real)) Reflect.set(timers, name, Reflect.get(current, name))
  }
}
