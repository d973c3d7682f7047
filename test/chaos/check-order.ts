/** Checks the order of sends, and the order in which each consumer receives records. */
import type { Anomaly, AnomalyKind } from './anomalies.ts'
import type { Entry, Seen } from './history.ts'
import type { Send, Sends } from './sends.ts'

export function checkOrder(history: readonly Entry[], sends: Sends): Anomaly[] {
  return [...checkRealTime(sends), ...checkProducers(sends), ...checkPolls(history)]
}

/** Checks that a send that starts after another was acknowledged gets a higher offset in the same partition, regardless of the producer. */
function checkRealTime(sends: Sends): Anomaly[] {
  const anomalies: Anomaly[] = []
  for (const list of acknowledgedByPartition(sends).values()) {
    const byOffset = [...list].sort((a, b) => offsetOf(a) - offsetOf(b))
    /** The most recently started send that has a lower offset than the current one. */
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

/**
 * Checks that the records of an idempotent producer are in send order within a partition. For HTTP writes, only the records of one request
 * are compared.
 */
export function checkProducers(sends: Sends): Anomaly[] {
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
 * Checks that each consumer receives consecutive offsets from its start position. That position is offset 0 for a reader that has not been
 * restarted, and the committed offset for a group member.
 *
 * A consumer that uses @platformatic/kafka may repeat records but not skip them. That library fetches from a new leader while a fetch from
 * the old one is pending, and delivers both responses.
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

/** The offset after the last record. */
export function endOf(records: readonly Seen[]): number {
  return (records.at(-1)?.[0] ?? -1) + 1
}
