/** A hook that loads data for a page and polls for updates while the page is visible. */
import { useCallback, useEffect, useMemo, useState } from 'preact/hooks'
import { backoffMs, isDenied, isPermanent, READ_TIMEOUT_MS, withTimeout } from './failures.ts'
import { collectGaps, showGaps } from './gaps.ts'
import { forgetShared } from './shared.ts'

export interface Loaded<T> {
  /** The last successful result, which is kept while later loads fail. Undefined before the first result, and after access was denied. */
  readonly value: T | undefined
  readonly error: Error | undefined
  /** Whether part of `value` is missing, for example because a node is down. The notice at the top of the page has the details. */
  readonly hasGaps: boolean
  /** Loads again immediately. */
  readonly reload: () => void
}

/** The fraction of a node's time that polling may use. Slow requests are therefore repeated less often, but by at most `SLOWDOWN_MAX`. */
const NODE_TIME_SHARE = 0.005
const SLOWDOWN_MAX = 3

/** The loads that poll, with the time of their displayed result from `performance.now()`, and the delay until the poll after it. */
const polling = new Set<{ delayMs: number; readonly reload: () => void; loadedMs?: number | undefined }>()

/** Reloads everything that the page polls for. */
export function refreshPage(): void {
  forgetShared()
  for (const { reload } of polling) reload()
}

/** The age of the oldest displayed result that has missed two of its polls, or 0 if there is none. */
export function staleMs(): number {
  const nowMs = performance.now()
  return Math.max(0, ...Array.from(polling, ({ delayMs, loadedMs = nowMs }) => (nowMs - loadedMs > 2 * delayMs ? nowMs - loadedMs : 0)))
}

/**
 * Calls `load` on mount, when an element of `keys` changes, and every `everyMs` while the page is visible. An `everyMs` of 0 disables
 * polling. After a transient failure or a partial result, `load` is retried with backoff.
 */
export function useLoaded<T>(load: (signal: AbortSignal) => Promise<T>, keys: readonly unknown[], everyMs = 5000): Loaded<T> {
  const [state, setState] = useState<Result<T> & { readonly name?: string }>({})
  const [turn, setTurn] = useState(0)
  const reload = useCallback(() => setTurn((last) => last + 1), [])
  const name = JSON.stringify(keys)
  const shown = useMemo(() => ({ delayMs: everyMs, reload, loadedMs: undefined as number | undefined }), [name, everyMs])
  useEffect(() => {
    if (everyMs > 0) polling.add(shown)
    return () => {
      polling.delete(shown)
      showGaps(shown, [])
    }
  }, [shown])
  useEffect(() => {
    const abort = new AbortController()
    let timer: ReturnType<typeof setTimeout> | undefined
    const interval = new PollInterval(everyMs)
    const run = async (): Promise<void> => {
      const startedMs = performance.now()
      const { value, gaps = [], needsRetry = false, error } = await attempt(load, abort.signal)
      if (abort.signal.aborted) return
      if (error === undefined) setState({ name, value, gaps })
      else setState((last) => ({ name, value: isDenied(error) || last.name !== name ? undefined : last.value, error }))
      if (error === undefined || isDenied(error)) {
        showGaps(shown, gaps)
        shown.loadedMs = error === undefined ? performance.now() : undefined
      }
      const delayMs = error === undefined ? interval.next(performance.now() - startedMs, needsRetry) : interval.next(0, !isPermanent(error))
      if (error === undefined) shown.delayMs = Math.max(everyMs, delayMs ?? 0)
      if (delayMs !== undefined) timer = setTimeout(again, delayMs)
    }
    const again = (): void => {
      if (document.hidden) document.addEventListener('visibilitychange', again, { once: true, signal: abort.signal })
      else void run()
    }
    void run()
    return () => {
      abort.abort()
      clearTimeout(timer)
    }
  }, [shown, turn])
  // The result for other keys belongs to another resource.
  const { value, error, gaps = [] }: Result<T> = state.name === name ? state : {}
  return { value, error, hasGaps: gaps.length > 0, reload }
}

interface Result<T> {
  readonly value?: T | undefined
  readonly gaps?: readonly string[]
  readonly needsRetry?: boolean
  readonly error?: Error
}

function attempt<T>(load: (signal: AbortSignal) => Promise<T>, signal: AbortSignal): Promise<Result<T>> {
  return withTimeout(READ_TIMEOUT_MS, signal, async (limited) => {
    const gaps = collectGaps(limited)
    const value = await load(limited)
    return { value, gaps: [...gaps.keys()], needsRetry: [...gaps.values()].includes('transient') }
  }).catch((error: Error) => ({ error }))
}

/** Decides when to load again. */
class PollInterval {
  readonly #everyMs: number
  #lastTookMs = 0
  #failures = 0

  constructor(everyMs: number) {
    this.#everyMs = everyMs
  }

  /** Returns the delay in milliseconds until the next load, or undefined if no further load is needed. */
  next(tookMs: number, needsRetry: boolean): number | undefined {
    if (needsRetry) return backoffMs(++this.#failures)
    // Estimate the cost of the request from the faster of the last two loads. A single slow response, as during a failover, is not
    // representative.
    const costMs = Math.min(tookMs, this.#lastTookMs)
    this.#lastTookMs = tookMs
    this.#failures = 0
    return this.#everyMs === 0 ? undefined : Math.max(this.#everyMs, Math.min(costMs / NODE_TIME_SHARE, SLOWDOWN_MAX * this.#everyMs))
  }
}
