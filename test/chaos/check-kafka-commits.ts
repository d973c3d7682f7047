/**
 * Checks the committed offsets of groups of Kafka consumers, where the last commit wins. A member may commit a lower offset, and a commit
 * with an unknown outcome may take effect late, but an acknowledged commit must remain until a later one replaces it.
 *
 * A read must return the offset of a commit that started before the read ended and was not superseded. Commit A is superseded if commit B
 * started after A ended, and B was acknowledged before the read started.
 */
import type { Anomaly } from './anomalies.ts'
import { type Entry, GOES_ON } from './history.ts'

interface Commit {
  readonly offset: number
  readonly invokedMs: number
  endedMs: number
  outcome: 'ok' | 'fail' | 'info'
}

/** A read of a group's committed offsets, by the client that polls offsets (the observer) or by a member that starts consuming. */
interface Read {
  readonly process: string
  readonly askedMs: number
  readonly answeredMs: number
  /** The committed offsets that the read returned, by partition. */
  readonly offsets: ReadonlyMap<number, number>
  /** Whether the read covered all partitions, so that a partition missing from `offsets` has no committed offset. */
  readonly isWhole: boolean
}

class Group {
  /** The group's commits, by partition. */
  readonly commits = new Map<number, Commit[]>()
  readonly reads: Read[] = []

  commit(partition: number, commit: Commit): void {
    const list = this.commits.get(partition) ?? []
    this.commits.set(partition, list)
    list.push(commit)
  }
}

/** Returns the names of the groups of Kafka consumers. */
export function groupsOfKafka(history: readonly Entry[]): ReadonlySet<string> {
  const groups = new Set<string>()
  for (const entry of history) if (entry.op === 'start' && entry.role === 'member' && entry.library !== undefined) groups.add(entry.group)
  return groups
}

export function checkKafkaCommits(history: readonly Entry[]): Anomaly[] {
  return [...gather(history)].flatMap(([name, { commits, reads }]) => {
    reads.sort((a, b) => a.askedMs - b.askedMs)
    return [...commits].flatMap(([partition, ofPartition]) => checkPartition(`${partition} of ${name}`, partition, ofPartition, reads))
  })
}

function checkPartition(name: string, partition: number, commits: readonly Commit[], reads: readonly Read[]): Anomaly[] {
  const anomalies: Anomaly[] = []
  const acknowledged = commits.filter(({ outcome }) => outcome === 'ok').sort((a, b) => a.endedMs - b.endedMs)
  const byOffset = Map.groupBy(
    commits.filter(({ outcome }) => outcome !== 'fail'),
    ({ offset }) => offset,
  )
  let next = 0
  /** The most recently started commit that was acknowledged before the current read. */
  let newest: Commit | undefined
  for (const { process, askedMs, answeredMs, offsets, isWhole } of reads) {
    for (let one = acknowledged[next]; one !== undefined && one.endedMs < askedMs; one = acknowledged[++next])
      if (newest === undefined || one.invokedMs > newest.invokedMs) newest = one
    const offset = offsets.get(partition) ?? (isWhole ? 0 : undefined)
    if (offset === undefined || (newest === undefined && offset === 0)) continue
    const since = newest?.invokedMs ?? Number.NEGATIVE_INFINITY
    if (byOffset.get(offset)?.some((one) => one.invokedMs <= answeredMs && one.endedMs >= since)) continue
    anomalies.push({
      kind: 'offset-regress',
      what: `${process} finds ${name} committed at ${offset}, when ${newest?.offset ?? 'nothing'} had been committed last`,
    })
  }
  return anomalies
}

function gather(history: readonly Entry[]): ReadonlyMap<string, Group> {
  const groups = new Map([...groupsOfKafka(history)].map((name) => [name, new Group()]))
  const groupOf = new Map<string, Group>()
  const joinedMs = new Map<string, number>()
  const untold = new Set<string>()
  const open = new Map<string, Commit>()
  const asked = new Map<string, { readonly group: Group | undefined; readonly t: number }>()
  for (const entry of history) {
    const { process, t } = entry
    const group = groupOf.get(process)
    if (entry.op === 'look' && entry.type === 'invoke' && typeof entry.what === 'object')
      asked.set(`${process} ${entry.id}`, { group: groups.get(entry.what.group), t })
    else if (entry.op === 'look' && entry.type === 'ok') {
      const question = asked.get(`${process} ${entry.id}`)
      question?.group?.reads.push({ process, askedMs: question.t, answeredMs: t, offsets: new Map(entry.at), isWhole: true })
    } else if (entry.op === 'start' && entry.role === 'member') {
      if (entry.library === GOES_ON) untold.add(process)
      const itsOwn = groups.get(entry.group)
      if (itsOwn !== undefined) groupOf.set(process, itsOwn)
    } else if (group === undefined) continue
    else if (entry.op === 'join') joinedMs.set(process, t)
    else if (entry.op === 'take') {
      if (untold.has(process)) continue
      group.reads.push({ process, askedMs: joinedMs.get(process) ?? t, answeredMs: t, offsets: new Map([entry.at]), isWhole: false })
    } else if (entry.op === 'commit' && entry.type === 'invoke') {
      const commit: Commit = { offset: entry.at[1], invokedMs: t, endedMs: Number.POSITIVE_INFINITY, outcome: 'info' }
      open.set(`${process} ${entry.id}`, commit)
      group.commit(entry.at[0], commit)
    } else if (entry.op === 'commit') {
      const commit = open.get(`${process} ${entry.id}`)
      if (commit === undefined) throw new Error(`${process} ${entry.id} ends a commit that did not begin`)
      commit.outcome = entry.type
      if (entry.type === 'ok') commit.endedMs = t
    }
  }
  return groups
}
