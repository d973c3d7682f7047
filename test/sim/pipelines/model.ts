/** Compares the outcome of a run with the reference model: writes, tables and queues here, and routes in `route-model.ts`. */
import type { Entry, Outcome, QueueOutcome, TableOutcome, TableSample, TopicOutcome } from './outcome.ts'
import { expiredMs, matches, splitKeys, supersededMs, tableOf } from './reference.ts'
import { checkRoutes, hasPartitionerWarning, ORIGIN } from './route-model.ts'
import { describeEntry, differences, Verdict } from './verdict.ts'

/** How far a table whose `isCurrent` is true may be behind its topic. */
const TABLE_LAG_MAX_MS = 15_000

export function judge(outcome: Outcome): Verdict {
  const verdict = new Verdict()
  const topicOf = (name: string): TopicOutcome => outcome.topics.get(name) as TopicOutcome
  checkWrites(outcome, verdict)
  checkRoutes(outcome, verdict)
  for (const topic of outcome.topics.values()) checkPartitioners(outcome, topic, verdict)
  for (const table of outcome.tables) {
    verdict.compare('tables', () => checkContents(table, topicOf(table.topic), verdict))
    checkFreshness(outcome, table, topicOf(table.topic), verdict)
    checkReloads(table, topicOf(table.topic), verdict)
  }
  for (const queue of outcome.queues) verdict.compare('queues', () => checkQueue(queue, topicOf(queue.topic), verdict))
  return verdict
}

/** An acknowledged write is stored once and an aborted one never. A transaction with an unknown outcome is stored entirely or not at all. */
function checkWrites({ topics, writes: groups }: Outcome, verdict: Verdict): void {
  const produced = [...topics.values()].flatMap(({ name, history }) =>
    history.filter(({ headers }) => headers[ORIGIN] === undefined).map((entry) => ({ ...entry, topic: name })),
  )
  const byId = Map.groupBy(produced, ({ headers }) => headers['id'])
  for (const { writes, status } of groups) {
    const isStored = status === 'unknown' ? writes.some(({ id }) => byId.has(id)) : status === 'acknowledged'
    for (const { id, topic, key, value } of writes) {
      const [first, ...others] = byId.get(id) ?? []
      byId.delete(id)
      if (isStored && (first?.topic !== topic || first.key !== key || first.value !== value))
        verdict.fail('write-lost', `the ${status} write ${id} is not in ${topic}`)
      if ((isStored ? others[0] : first) !== undefined) verdict.fail('write-unexpected', `${topic} has a surplus ${status} write ${id}`)
    }
  }
  for (const entry of [...byId.values()].flat())
    verdict.fail('write-unexpected', `no client has written ${describeEntry(entry.topic, entry)}`)
}

/** A compacted topic has a health warning if two partitioners have split a key, and has none if its writers use the topic's partitioner. */
function checkPartitioners(outcome: Outcome, { name, compaction, partitioner, hasGrown, history }: TopicOutcome, verdict: Verdict): void {
  const usesMurmur2 = outcome.writes.some(({ writes }) => writes.some((write) => write.topic === name && write.isFromKafka))
  const hasCause = compaction !== 'none' && partitioner !== 'murmur2' && usesMurmur2
  const [split] = splitKeys(history)
  if (hasPartitionerWarning(outcome, name)) {
    if (hasCause) verdict.count('partitioner warnings')
    else verdict.fail('partitioner-warning-without-cause', `${name} has a warning: ${[...outcome.healthWarnings].join('; ')}`)
  } else if (split !== undefined && !hasGrown) {
    if (hasCause) verdict.fail('partitioner-warning-missing', `${name} has key ${split} in several partitions, and no health warning`)
    else if (!usesMurmur2 || partitioner === 'murmur2') verdict.fail('key-misplaced', `${name} has key ${split} in several partitions`)
  }
}

function checkContents({ name, filter, samples }: TableOutcome, { history }: TopicOutcome, verdict: Verdict): 'exact' | 'empty' {
  const { isCurrent, contents } = samples.at(-1) as TableSample
  const expected = tableOf(history, filter)
  const wrong = differences([...expected.keys(), ...contents.keys()], expected, contents)
  if (wrong.length > 0) verdict.fail('table-differs', `in ${name} ${wrong.join('; ')}`)
  if (!isCurrent) verdict.fail('table-not-current', `${name} does not become current`)
  return history.length > 0 ? 'exact' : 'empty'
}

/** Whenever a table is current, each key has a committed state that is no older than the last one acknowledged 15 s earlier. */
function checkFreshness(outcome: Outcome, { name, filter, samples }: TableOutcome, topic: TopicOutcome, verdict: Verdict): void {
  const { history } = topic
  const acknowledged = new Map(outcome.writes.flatMap(({ writes, acknowledgedMs }) => writes.map(({ id }) => [id, acknowledgedMs])))
  const acknowledgedMs = ({ headers, visibleMs }: Entry): number =>
    Math.min(visibleMs, (headers[ORIGIN] === undefined && acknowledged.get(headers['id'] as string)) || visibleMs)
  const split = splitKeys(history)
  for (const [key, entries] of Map.groupBy(history, (entry) => entry.key)) {
    if (split.includes(key)) continue
    const states = entries.map((entry) => tableOf([entry], filter).get(key))
    for (const { atMs, contents } of samples.filter(({ isCurrent }) => isCurrent)) {
      const due = entries.findLastIndex((entry) => acknowledgedMs(entry) < atMs - TABLE_LAG_MAX_MS)
      const allowed = states.filter((_, at) => at >= due && (entries[at] as Entry).timestampMs <= atMs)
      if (due >= 0) verdict.count('keys of current tables')
      if (allowed.includes(contents.get(key)) || (due < 0 && !contents.has(key))) continue
      const problem = due < 0 ? `an uncommitted value of key ${key}` : `not applied ${describeEntry(topic.name, entries[due] as Entry)}`
      verdict.fail('table-stale', `${name} is current after ${Math.round(atMs - (samples[0] as TableSample).atMs)} ms, but has ${problem}`)
      break
    }
  }
}

/** Without compaction and added partitions, a table decodes each record at most once. */
function checkReloads({ name, decoded }: TableOutcome, { compaction, hasGrown, history }: TopicOutcome, verdict: Verdict): void {
  if (compaction === 'eager' || hasGrown) return
  const isRepeated = ([value, all]: [string, string[]]): boolean => all.length > history.filter((entry) => entry.value === value).length
  if ([...Map.groupBy(decoded, (value) => value)].some(isRepeated))
    verdict.fail('table-reloaded', `${name} has decoded ${decoded.length} values for ${history.length} records`)
  else verdict.count('tables without a reload')
}

/** Every matching record is delivered at least once unless compaction can have removed it, in order per key. No other record is. */
function checkQueue({ name, filter, jobs }: QueueOutcome, topic: TopicOutcome, verdict: Verdict): 'exact' | 'empty' {
  const undelivered = new Set(topic.history.filter((entry) => matches(filter, entry)))
  const matching = [...undelivered]
  const previous = new Map<string, number>()
  for (const { partition, offset, value } of jobs) {
    const entry = matching.find((one) => one.partition === partition && one.offset === offset && one.value === value)
    if (entry === undefined) verdict.fail('job-unexpected', `${name} has delivered ${topic.name}/${partition}/${offset}`)
    else if (undelivered.delete(entry)) {
      const slot = `${partition} ${entry.key}`
      if (offset < (previous.get(slot) ?? 0)) verdict.fail('job-order', `${name} has reordered ${describeEntry(topic.name, entry)}`)
      previous.set(slot, offset)
    }
  }
  for (const entry of undelivered)
    if (Math.min(supersededMs(topic, entry), expiredMs(topic, entry)) === Number.POSITIVE_INFINITY)
      verdict.fail('job-missing', `${name} has not delivered ${describeEntry(topic.name, entry)}`)
  return jobs.length > 0 ? 'exact' : 'empty'
}
