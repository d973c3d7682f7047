/** Checks that failed commits have no effect: no client may observe an offset that only a definitely failed commit contained. */
import type { Anomaly } from './anomalies.ts'
import { type Entry, GOES_ON } from './history.ts'

export function checkCommits(history: readonly Entry[]): Anomaly[] {
  const groupOf = new Map<string, string>()
  const asked = new Map<string, string>()
  /** The group, partition and offset of each commit that has not definitely failed, keyed by process and operation id. */
  const commits = new Map<string, string>()
  const failed = new Map<string, string>()
  const seen = new Map<string, string>()
  const untold = new Set<string>()
  for (const entry of history) {
    const { process } = entry
    if (entry.op === 'start' && entry.role === 'member') {
      groupOf.set(process, entry.group)
      if (entry.library === GOES_ON) untold.add(process)
    } else if (entry.op === 'take') {
      if (!untold.has(process)) seen.set(placeOf(groupOf.get(process), entry.at), process)
    } else if (entry.op === 'look' && entry.type === 'invoke' && typeof entry.what === 'object')
      asked.set(`${process} ${entry.id}`, entry.what.group)
    else if (entry.op === 'look' && entry.type === 'ok') {
      const group = asked.get(`${process} ${entry.id}`)
      if (group !== undefined) for (const at of entry.at) seen.set(placeOf(group, at), process)
    } else if (entry.op === 'commit' && entry.type === 'invoke')
      commits.set(`${process} ${entry.id}`, placeOf(groupOf.get(process), entry.at))
    else if (entry.op === 'commit' && entry.type === 'fail') {
      const id = `${process} ${entry.id}`
      failed.set(commits.get(id) ?? '', `commit ${id} failed with ${entry.error}`)
      commits.delete(id)
    }
  }
  // The offset of a failed commit may be visible if another commit, which may have succeeded, had the same offset.
  const explained = new Set(commits.values())
  return [...failed].flatMap(([place, what]): Anomaly[] =>
    seen.has(place) && !explained.has(place)
      ? [{ kind: 'aborted-read', what: `${what}, and ${seen.get(place)} finds ${place} committed` }]
      : [],
  )
}

function placeOf(group: string | undefined, [partition, offset]: readonly [number, number]): string {
  return `${group} ${partition}@${offset}`
}
