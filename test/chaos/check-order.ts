/** The order of sends, and of what one consumer is given. */
import type { Anomaly, AnomalyKind } from './anomalies.ts'
import type { Entry, Seen } from './history.ts'
import type { Send, Sends } from './sends.ts'

export function checkOrder(history: readonly Entry[], sends: Sends): Anomaly[] {
  return [...checkRealTime(sends), ...checkProducers(sends), ...checkPolls(history)]
}

/** A send that began when another, of whomever, had been acknowledged stands behind it. */
function checkRealTime(sends: Sends): Anomaly[] {
  const anomalies: Anomaly[] = []
  for (const list of acknowledgedByPartition(sends).values()) {
    const byOffset = [...list].sort((a, b) => offsetOf(a) - offsetOf(b))
    /** Of those below, the one that began last. */
    let latest: Send | undefined
    for (const send of byOffset) {
      if (latest !== undefined && send.endedMs < latest.invokedMs)
        anomalies.push({
          kind: 'nonmonotonic-send',
          what: `${latest.value} was sent when ${send.value} had been acknowledged, and stands before it, at ${latest.at?.join('@')}`,
        })
      if (latest === undefined || send.invokedMs > latest.invokedMs) latest = send
    }
  }
  return anomalies
}

/** What one idempotent producer sends to a partition stands in the order of its sends. Over HTTP, that holds within a request. */
function checkProducers(sends: Sends): Anomaly[] {
  const anomalies: Anomaly[] = []
  for (const list of acknowledgedByPartition(sends).values()) {
    const last = new Map<string, Send>()
    for (const send of list) {
      if (!send.isIdempotent) continue
      const sequence = `${send.process} ${send.request}`
      const before = last.get(sequence)
      if (before !== undefined && offsetOf(before) >= offsetOf(send))
        anomalies.push({
          kind: 'int-nonmonotonic-send',
          what: `${send.value} was sent after ${before.value} and stands at ${send.at?.join('@')}, before ${before.at?.join('@')}`,
        })
      last.set(sequence, send)
    }
  }
  return anomalies
}

function acknowledgedByPartition(sends: Sends): ReadonlyMap<number, readonly Send[]> {
  return Map.groupBy(
    sends.all.filter(({ at }) => at !== undefined),
    ({ at }) => at?.[0] ?? -1,
  )
}

function offsetOf({ at }: Send): number {
  return at?.[1] ?? -1
}

/**
 * A consumer gets one offset after the other, from where it was told to begin: a reader in its first life at the first record of all, a member where its group
 * is. @platformatic/kafka asks the new leader of a partition while the former one has yet to answer, and gives out what both say: it may repeat records, and
 * skips none.
 */
function checkPolls(history: readonly Entry[]): Anomaly[] {
  const anomalies: Anomaly[] = []
  const next = new Map<string, number>()
  const fromStart = new Set<string>()
  const mayRepeat = new Set<string>()
  for (const entry of history) {
    const { process } = entry
    if (entry.op === 'start' && entry.role === 'reader' && process.endsWith('.1')) fromStart.add(process)
    if (entry.op === 'start' && entry.role === 'member' && entry.library === 'platformatic') mayRepeat.add(process)
    if (entry.op === 'take') next.set(`${process} has ${entry.at[0]} in epoch ${entry.epoch}`, entry.at[1])
    if (entry.op !== 'poll') continue
    const who = `${process} has ${entry.partition}${entry.epoch === undefined ? '' : ` in epoch ${entry.epoch}`}`
    let expected = next.get(who) ?? (fromStart.has(process) ? 0 : undefined)
    for (const [index, [offset]] of entry.records.entries()) {
      if (mayRepeat.has(process) && offset < (expected ?? 0)) continue
      if (expected !== undefined && offset !== expected)
        anomalies.push({ kind: kindOf(offset > expected, index > 0), what: `${who}, where ${expected} comes next, and gets ${offset}` })
      expected = offset + 1
    }
    if (expected !== undefined) next.set(who, expected)
  }
  return anomalies
}

function kindOf(isSkip: boolean, isWithin: boolean): AnomalyKind {
  if (isSkip) return isWithin ? 'int-poll-skip' : 'poll-skip'
  return isWithin ? 'int-nonmonotonic-poll' : 'nonmonotonic-poll'
}

/** One past the last of them. */
export function endOf(records: readonly Seen[]): number {
  return (records.at(-1)?.[0] ?? -1) + 1
}
