/** A load that gets only part of its data succeeds and reports a gap: a sentence that says what is missing. The page lists them. */
import { useEffect, useState } from 'preact/hooks'

/** Each gap, and whether a retry may close it. */
type Gaps = Map<string, 'transient' | 'permanent'>

/** The gaps of each load in progress, keyed by its abort signal because every loading function already receives that signal. */
const collected = new WeakMap<AbortSignal, Gaps>()
/** The gaps in the data currently displayed, keyed by the component that loaded it. */
const shown = new Map<object, readonly string[]>()
const listeners = new Set<() => void>()

/** Returns the map that receives the gaps of the load with this signal. */
export function collectGaps(signal: AbortSignal): Gaps {
  const gaps: Gaps = new Map()
  collected.set(signal, gaps)
  return gaps
}

export function reportGap(signal: AbortSignal, gap: string): void {
  collected.get(signal)?.set(gap, 'transient')
}

/** Reports a list that was cut at a limit. Unlike other gaps, this causes no early retry. */
export function reportTruncation(signal: AbortSignal, gap: string): void {
  collected.get(signal)?.set(gap, 'permanent')
}

/** Replaces the gaps of `owner`. */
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
