/**
 * Tracks data that is missing from a page. A load that gets only part of its data still succeeds, and reports a "gap": a sentence that says
 * what is missing. The page lists these sentences.
 */
import { useEffect, useState } from 'preact/hooks'

/** The messages about missing data. Each is `transient` if a retry may get the data, and otherwise `permanent`. */
type Gaps = Map<string, 'transient' | 'permanent'>

/**
 * The messages about missing data of each load in progress. They are keyed by the load's abort signal, because every loading function
 * already receives that signal.
 */
const collected = new WeakMap<AbortSignal, Gaps>()
/** The messages about data that is missing from the current page, keyed by the component that loaded the data. */
const shown = new Map<object, readonly string[]>()
const listeners = new Set<() => void>()

/** Starts collecting the messages about missing data for the load with this signal. Returns the map that receives them. */
export function collectGaps(signal: AbortSignal): Gaps {
  const gaps: Gaps = new Map()
  collected.set(signal, gaps)
  return gaps
}

export function reportGap(signal: AbortSignal, gap: string): void {
  collected.get(signal)?.set(gap, 'transient')
}

/** Reports that a list was cut off at a limit. Unlike `reportGap`, this causes no early retry of the load. */
export function reportTruncation(signal: AbortSignal, gap: string): void {
  collected.get(signal)?.set(gap, 'permanent')
}

/** Replaces the displayed messages about missing data that belong to the component `owner`. */
export function showGaps(owner: object, gaps: readonly string[]): void {
  if (gaps.length > 0) shown.set(owner, gaps)
  else if (!shown.delete(owner)) return
  for (const listener of listeners) listener()
}

export function useGaps(): readonly string[] {
  const [gaps, setGaps] = useState<readonly string[]>([])
  useEffect(() => {
    const update = (): void => setGaps([...new Set([...shown.values()].flat())].sort())
    listeners.add(update)
    update()
    return () => listeners.delete(update)
  }, [])
  return gaps
}
