/** Computes statistics for each kind of fault from a history: count, write unavailability and recovery time. */
import type { Entry } from './history.ts'
import type { Sends } from './sends.ts'

export interface KindMetrics {
  readonly kind: string
  readonly faults: number
  /** Number of injections that had no effect, for example because the target was down. They are not included in `faults`. */
  readonly misses: number
  /** For each period in which only this fault was injected, the longest gap between acknowledged writes of any partition. */
  readonly pausesMs: readonly number[]
  /**
   * For each period in which only this fault was injected, the time from healing until all replicas were in sync and every partition had
   * accepted a write.
   */
  readonly recoveriesMs: readonly number[]
}

const SEVERAL = 'several at once'

/**
 * Computes the statistics of each kind of fault. Write gaps are measured per fault period, from its start until the cluster has recovered.
 * Periods in which no fault had an effect are ignored.
 */
export function measure(history: readonly Entry[], sends: Sends): KindMetrics[] {
  const counts = new Map<string, number>()
  const misses = new Map<string, number>()
  const pauses = new Map<string, number[]>()
  const recoveries = new Map<string, number[]>()
  const acknowledged = acknowledgedMs(sends)
  let begin: { readonly kinds: string[]; readonly t: number } | undefined
  let healedMs = 0
  for (const entry of history) {
    if (entry.op === 'fault') {
      counts.set(entry.kind, (counts.get(entry.kind) ?? 0) + 1)
      begin?.kinds.push(entry.kind)
    }
    if (entry.op === 'miss') misses.set(entry.kind, (misses.get(entry.kind) ?? 0) + 1)
    if (entry.op === 'period') begin = { kinds: [], t: entry.t }
    if (entry.op === 'heal') healedMs = entry.t
    if ((entry.op !== 'whole' && entry.op !== 'not whole') || begin === undefined) continue
    const [kind, ...others] = begin.kinds
    if (kind === undefined) continue
    const label = others.length > 0 ? SEVERAL : kind
    const longest = Math.max(...acknowledged.map((times) => longestPause(times, begin?.t ?? 0, entry.t)))
    pauses.set(label, [...(pauses.get(label) ?? []), longest])
    if (entry.op === 'whole') recoveries.set(label, [...(recoveries.get(label) ?? []), entry.t - healedMs])
    begin = undefined
  }
  return [...new Set([...counts.keys(), ...misses.keys(), ...pauses.keys()])]
    .sort((a, b) => Number(a === SEVERAL) - Number(b === SEVERAL) || (a < b ? -1 : 1))
    .map((kind) => ({
      kind,
      faults: counts.get(kind) ?? 0,
      misses: misses.get(kind) ?? 0,
      pausesMs: inOrder(pauses.get(kind)),
      recoveriesMs: inOrder(recoveries.get(kind)),
    }))
}

function inOrder(numbers: readonly number[] = []): number[] {
  return [...numbers].sort((a, b) => a - b)
}

/** The sorted acknowledgement times of each partition. */
function acknowledgedMs(sends: Sends): number[][] {
  const times = new Map<number, number[]>()
  for (const { at, endedMs } of sends.all) {
    if (at === undefined) continue
    const list = times.get(at[0]) ?? []
    times.set(at[0], list)
    list.push(endedMs)
  }
  return [...times.values()].map((list) => list.sort((a, b) => a - b))
}

function longestPause(times: readonly number[], fromMs: number, toMs: number): number {
  let longest = 0
  for (let at = 1; at < times.length; at++) {
    const [before, after] = [times[at - 1] ?? 0, times[at] ?? 0]
    if (after < fromMs) continue
    if (before > toMs) break
    longest = Math.max(longest, after - before)
  }
  return longest
}
