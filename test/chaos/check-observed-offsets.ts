/**
 * Checks the offsets read by the observer, the client that polls offsets throughout a run. A committed offset must be at least as high as
 * any that a client knew when the request was sent. (Kafka consumers may commit lower offsets; see `check-kafka-commits.ts`.) Start and end
 * offsets are compared only with earlier reads of the same observer, because an isolated former leader may return lower offsets than other
 * nodes.
 */
import type { Anomaly } from './anomalies.ts'
import { groupsOfKafka } from './check-kafka-commits.ts'
import type { At, Entry, Looked } from './history.ts'

/** An offset (start, end or committed) that a client knew at time `t`. */
interface Known {
  readonly t: number
  readonly mark: string
  readonly at: At
  readonly by: string
}

/** The response to an offset query, with the time at which the query was sent. */
interface Observation {
  readonly process: string
  readonly askedMs: number
  readonly mark: string
  /** The offsets in the response, by partition. */
  readonly offsets: ReadonlyMap<number, number>
}

export function checkLooks(history: readonly Entry[]): Anomaly[] {
  const { told, known } = gather(history)
  const anomalies: Anomaly[] = []
  /** The highest offset known so far, by kind of offset (`mark`: start, end or committed) and by partition. */
  const largest = new Map<string, Map<number, Known>>()
  let next = 0
  known.sort((a, b) => a.t - b.t)
  for (const { process, askedMs, mark, offsets } of told.sort((a, b) => a.askedMs - b.askedMs)) {
    for (let one = known[next]; one !== undefined && one.t < askedMs; one = known[++next]) raise(largest, one)
    for (const [partition, least] of largest.get(mark) ?? []) {
      // A partition that is missing from the response counts as offset 0.
      const offset = offsets.get(partition) ?? 0
      if (offset < least.at[1])
        anomalies.push({
          kind: 'offset-regress',
          what: `${process} is told that ${mark} of ${partition} is at ${offset}, when ${least.by} knew it at ${least.at[1]}`,
        })
    }
  }
  return anomalies
}

function raise(largest: Map<string, Map<number, Known>>, one: Known): void {
  const partitions = largest.get(one.mark) ?? new Map<number, Known>()
  largest.set(one.mark, partitions)
  const [partition, offset] = one.at
  if (offset > (partitions.get(partition)?.at[1] ?? -1)) partitions.set(partition, one)
}

function gather(history: readonly Entry[]): { readonly told: Observation[]; readonly known: Known[] } {
  const told: Observation[] = []
  const known: Known[] = []
  const questions = new Map<string, { readonly t: number; readonly what: Looked }>()
  const groups = new Map<string, string>()
  const ofKafka = groupsOfKafka(history)
  const commits = new Map<string, At>()
  for (const entry of history) {
    const { process, t } = entry
    if (entry.op === 'start' && entry.role === 'member') groups.set(process, entry.group)
    else if (entry.op === 'commit' && entry.type === 'invoke') commits.set(`${process} ${entry.id}`, entry.at)
    else if (entry.op === 'commit' && entry.type === 'ok') {
      const at = commits.get(`${process} ${entry.id}`) ?? [-1, -1]
      known.push({ t, mark: markOf({ group: groups.get(process) ?? '' }, process), at, by: process })
    } else if (entry.op === 'look' && entry.type === 'invoke') questions.set(`${process} ${entry.id}`, { t, what: entry.what })
    else if (entry.op === 'look' && entry.type === 'ok') {
      const question = questions.get(`${process} ${entry.id}`)
      if (question === undefined) throw new Error(`${process} is told what it did not ask`)
      if (typeof question.what === 'object' && ofKafka.has(question.what.group)) continue
      const mark = markOf(question.what, process)
      told.push({ process, askedMs: question.t, mark, offsets: new Map(entry.at) })
      for (const at of entry.at) known.push({ t, mark, at, by: process })
    }
  }
  return { told, known }
}

function markOf(what: Looked, process: string): string {
  return typeof what === 'string' ? `the ${what}, as ${process} knows it,` : `what ${what.group} has committed`
}
