/** A hook that loads data for a page and polls for updates while the page is visible. */
import { useCallback, useEffect, useRef, useState } from 'preact/hooks'
import { backoffMs, isDenied, isPermanent, READ_TIMEOUT_MS, withTimeout } from './failures.ts'
import { collectGaps, showGaps } from './gaps.ts'

export interface Loaded<T> {
  /** The last successful result, which is kept while later loads fail. Undefined before the first result, and after access was denied. */
  readonly value: T | undefined
  readonly error: Error | undefined
  /** Whether part of `value` is missing, for example because a node is down. The notice at the top of the page has the details. */
  readonly hasGaps: boolean
  /** Loads again immediately. */
  readonly reload: () => void
}

/** The fraction of a node's time that polling may use. Slow requests are therefore repeated less often. */
const NODE_TIME_SHARE = 0.005
const INTERVAL_MAX_MS = 30_000

/**
 * Calls `load` on mount, when an element of `keys` changes, and every `everyMs` while the page is visible. An `everyMs` of 0 disables
 * polling. After a transient failure or a partial result, `load` is retried with backoff.
 */
export function useLoaded<T>(load: (signal: AbortSignal) => Promise<T>, keys: readonly unknown[], everyMs = 5000): Loaded<T> {
  const [state, setState] = useState<Result<T>>({})
  const [turn, setTurn] = useState(0)
  const name = JSON.stringify(keys)
  const shown = useRef(name)
  useEffect(() => {
    const abort = new AbortController()
    let timer: ReturnType<typeof setTimeout> | undefined
    // The keys have changed, so the displayed data belongs to another resource.
    if (shown.current !== name) {
      setState({})
      showGaps(shown, [])
    }
    shown.current = name
    const interval = new PollInterval(everyMs)
    const run = async (): Promise<void> => {
      const startedMs = performance.now()
      const { value, gaps = [], needsRetry = false, error } = await attempt(load, abort.signal)
      if (abort.signal.aborted) return
      if (error === undefined) setState({ value, gaps })
      else setState((last) => ({ value: isDenied(error) ? undefined : last.value, error }))
      if (error === undefined || isDenied(error)) showGaps(shown, gaps)
      const delayMs = error === undefined ? interval.next(performance.now() - startedMs, needsRetry) : interval.next(0, !isPermanent(error))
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
  }, [name, turn, everyMs])
  useEffect(() => () => showGaps(shown, []), [])
  const reload = useCallback(() => setTurn((last) => last + 1), [])
  return { value: state.value, error: state.error, hasGaps: (state.gaps?.length ?? 0) > 0, reload }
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
    return this.#everyMs === 0 ? undefined : Math.max(this.#everyMs, Math.min(costMs / NODE_TIME_SHARE, INTERVAL_MAX_MS))
  }
}
