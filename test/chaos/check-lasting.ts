/** Checks progress, latency and health while a lasting fault is in effect. */
import type { Anomaly } from './anomalies.ts'
import { type Entry, isFeatureProcess, isHttpProcess, KAFKA_LIBRARIES } from './history.ts'
import type { Sends } from './sends.ts'

/** The longest time without progress. The simulation checks tighter limits; this one has a margin for a loaded machine. */
const STALL_MS = 20_000
/** After this time, health must name the fault and the latency must have recovered. It has the same margin. */
const DETECTION_MS = 20_000

type Lasting = Extract<Entry, { op: 'lasting' }>

/** `entries` is the whole history, and `sends` are those of the main topic. */
export function checkLasting(entries: readonly Entry[], sends: Sends): Anomaly[] {
  const faults = entries.filter((entry) => entry.op === 'lasting')
  if (faults.length === 0) return []
  const streams = Map.groupBy(entries, streamOf)
  return faults.flatMap((fault) => {
    const endMs = entries.find(({ op, t }) => op === 'heal' && t > fault.t)?.t ?? fault.t
    const settled = entries.filter(({ t }) => t >= fault.t + DETECTION_MS && t < endMs)
    const anomalies = [...checkStalls(streams, fault.t, endMs), ...checkLatency(fault, endMs, sends), ...checkHealth(fault, settled)]
    return anomalies.map(({ kind, what }) => ({ kind, what: `during ${fault.kind} of node ${fault.suspects.join(' or ')}, ${what}` }))
  })
}

/** Kafka and HTTP clients are exempt, because their own timeouts decide how long they wait for a node that does not respond. */
function isLibraryClient(process: string): boolean {
  return !isHttpProcess(process) && !['http', ...KAFKA_LIBRARIES].some((other) => process.includes(other))
}

/** Names the sequence of operations whose progress the entry shows, if any. The members of a group, and all workers, share one. */
function streamOf(entry: Entry): string | undefined {
  const { process } = entry
  if (!isLibraryClient(process)) return undefined
  if (isFeatureProcess(process)) return entry.op === 'poll' && process.includes('schedule') ? 'runs of the schedule' : undefined
  const client = process.startsWith('member-') ? process.replace(/-\d+\.\d+$/, '') : process
  if (entry.op === 'poll' && !process.startsWith('txn-')) return `reads of partition ${entry.partition} by ${client}`
  if (entry.op === 'job' && entry.type === 'invoke') return `jobs from partition ${entry.at[0]}`
  if (!('type' in entry) || entry.type !== 'ok') return undefined
  if (entry.op === 'send') return `writes to partition ${entry.at?.[0]} by ${client}`
  if (entry.op === 'job') return 'acknowledged jobs'
  return entry.op === 'commit' || entry.op === 'transfer' ? `commits by ${client}` : undefined
}

function checkStalls(streams: ReadonlyMap<string | undefined, readonly Entry[]>, beginMs: number, endMs: number): Anomaly[] {
  return [...streams].flatMap(([stream, entries]): Anomaly[] => {
    if (stream === undefined) return []
    const times = [beginMs, ...entries.map(({ t }) => t).filter((t) => t > beginMs && t < endMs), endMs]
    const gapMs = times.reduce((longest, t, at) => Math.max(longest, t - (times[at - 1] ?? t)), 0)
    return gapMs > STALL_MS ? [{ kind: 'degraded-service', what: `there were no ${stream} for ${Math.round(gapMs)} ms` }] : []
  })
}

function checkLatency({ t, medianMaxMs }: Lasting, endMs: number, sends: Sends): Anomaly[] {
  const latencies = sends.all
    .filter(({ process, invokedMs }) => isLibraryClient(process) && invokedMs >= t + DETECTION_MS && invokedMs < endMs)
    .map(({ invokedMs, endedMs }) => endedMs - invokedMs)
    .sort((a, b) => a - b)
  const medianMs = latencies[latencies.length >> 1] ?? 0
  if (medianMaxMs === undefined || medianMs <= medianMaxMs) return []
  return [{ kind: 'degraded-service', what: `the median latency of writes stayed at ${Math.round(medianMs)} ms` }]
}

/** Reports each kind of wrong health report once. */
function checkHealth({ warning, suspects, mayLoseSession, isUnready }: Lasting, entries: readonly Entry[]): Anomaly[] {
  const problems = new Set<string>()
  // A warning starts with its subject. Its evidence can mention other nodes.
  const subjectOf = (message: string): number => Number(/node (\d+)/.exec(message)?.[1])
  for (const { reports, fenced } of entries.filter((entry) => entry.op === 'health')) {
    const all = reports.flatMap(({ warnings }) => warnings)
    const isDown = mayLoseSession === true && suspects.some((nodeId) => fenced.includes(nodeId))
    if (warning !== undefined && !isDown && !all.some(({ code, message }) => code === warning && suspects.includes(subjectOf(message))))
      problems.add(`no ${warning} warning named it`)
    for (const { nodeId, isReady, warnings } of reports) {
      if (suspects.includes(nodeId)) {
        if (isUnready && isReady) problems.add('it passed /readyz')
        continue
      }
      if (!isReady) problems.add(`node ${nodeId} failed /readyz`)
      for (const { code, message } of warnings)
        if (code === 'NODE_DEGRADED' && !suspects.includes(subjectOf(message)))
          problems.add(`node ${subjectOf(message)} was reported as degraded`)
    }
  }
  return [...problems].map((what) => ({ kind: 'wrong-health', what }))
}
