/** What a page shows of the cluster, asked for again while somebody looks. */
import { useCallback, useEffect, useRef, useState } from 'preact/hooks'
import { backoffMs, isDenied, isPermanent, READ_TIMEOUT_MS, withTimeout } from './failures.ts'
import { collectGaps, showGaps } from './gaps.ts'

export interface Loaded<T> {
  /** The last answer, also while a later one fails. Undefined: there was none yet, or the permission for it is gone. */
  readonly value: T | undefined
  readonly error: Error | undefined
  /** Part of `value` is missing. The notice at the top of the page says which. */
  readonly hasGaps: boolean
  /** Asks again at once. */
  readonly reload: () => void
}

/** A page may take this share of a node's time: what takes a node long to answer is asked for less often. */
const SHARE = 0.005
const INTERVAL_MAX_MS = 30_000

/**
 * Calls `load` when the page opens, when something of `keys` changes, and then every `everyMs`, though never while nobody sees the page. 0:
 * once. A load that fails or has gaps is retried with backoff.
 */
export function useLoaded<T>(load: (signal: AbortSignal) => Promise<T>, keys: readonly unknown[], everyMs = 5000): Loaded<T> {
  const [state, setState] = useState<Result<T>>({})
  const [turn, setTurn] = useState(0)
  const name = JSON.stringify(keys)
  const shown = useRef(name)
  useEffect(() => {
    const abort = new AbortController()
    let timer: ReturnType<typeof setTimeout> | undefined
    // What was shown belongs to something else.
    if (shown.current !== name) {
      setState({})
      showGaps(shown, [])
    }
    shown.current = name
    const pace = new Pace(everyMs)
    const run = async (): Promise<void> => {
      const startedMs = performance.now()
      const { value, gaps = [], needsRetry = false, error } = await attempt(load, abort.signal)
      if (abort.signal.aborted) return
      if (error === undefined) setState({ value, gaps })
      else setState((last) => ({ value: isDenied(error) ? undefined : last.value, error }))
      if (error === undefined || isDenied(error)) showGaps(shown, gaps)
      const delayMs = error === undefined ? pace.next(performance.now() - startedMs, needsRetry) : pace.next(0, !isPermanent(error))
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
class Pace {
  readonly #everyMs: number
  #lastTookMs = 0
  #failures = 0

  constructor(everyMs: number) {
    this.#everyMs = everyMs
  }

  /** The delay after a load. Undefined: there is no further one. */
  next(tookMs: number, needsRetry: boolean): number | undefined {
    if (needsRetry) return backoffMs(++this.#failures)
    // One slow response, as during a failover, says nothing about the cost of the request.
    const costMs = Math.min(tookMs, this.#lastTookMs)
    this.#lastTookMs = tookMs
    this.#failures = 0
    return this.#everyMs === 0 ? undefined : Math.max(this.#everyMs, Math.min(costMs / SHARE, INTERVAL_MAX_MS))
  }
}
