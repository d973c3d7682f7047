/**
 * Checks that a process exits only when the test stops it, and in the way that the test requested. A node may exit by itself in two cases:
 * - Its quorum state is corrupt. (It must recover from any other corrupt file.)
 * - Its disk is full, so that it cannot start or record a clean shutdown.
 *
 * In both cases the fault must have been injected on that node, and the node must log the cause and exit with status 1.
 *
 * A supervisor also exits with status 1 if its shutdown meets a node that the test has killed in the same period. It must log that signal.
 */
import type { Anomaly } from './anomalies.ts'
import type { Entry } from './history.ts'

type End = Extract<Entry, { readonly op: 'end' }>

/** Matches the output of a node that exits because of corrupt data, at start-up or when it later accesses the metadata log. */
const BY_DAMAGE =
  /^error: .* \[(?:DATA_DIR_INVALID|CORRUPT_\w+)\]|"error":"(?:STORAGE_FAILED|DATA_DIR_INVALID|CORRUPT_\w+): .*"msg":"cluster\.lost"/m
const BY_FULL_DISK = /^error: .* \[DISK_FULL\]/m
/** Matches the report of a supervisor whose node was killed by another process, and was not restarted. */
const BY_KILLED_NODE = /"reason":"SIGKILL","msg":"machine\.node-exited"/
/** Extracts the node name from a fault that corrupted quorum state, described as `node-2: controller/…, <kind of damage>`. */
const OF_QUORUM = /^([^:]+): controller\//
const SHOWN_MAX = 800
/**
 * How long after the cluster's recovery a node may still exit because its disk was full. A failing node first shuts down, which takes time.
 */
const CLOSING_MS = 10_000

export function checkEnds(history: readonly Entry[]): Anomaly[] {
  const anomalies: Anomaly[] = []
  /** Nodes with corrupt quorum state whose disk has not been replaced. */
  const damaged = new Set<string>()
  /** For each node, the time until which a full disk is a valid reason to exit. */
  const full = new Map<string, number>()
  for (const entry of history) {
    if (entry.op === 'fault' && entry.kind === 'damage') {
      const [, node] = OF_QUORUM.exec(entry.target) ?? []
      if (node !== undefined) damaged.add(node)
    } else if (entry.op === 'fault' && entry.kind === 'disk-full') full.set(entry.target, Number.POSITIVE_INFINITY)
    else if (entry.op === 'replace') damaged.delete(entry.target)
    else if (entry.op === 'whole') for (const [name, untilMs] of full) full.set(name, Math.min(untilMs, entry.t + CLOSING_MS))
    else if (entry.op === 'end') {
      const { name, exitCode, said } = entry
      const isByDisk =
        exitCode === 1 && ((damaged.has(name) && BY_DAMAGE.test(said)) || (entry.t < (full.get(name) ?? 0) && BY_FULL_DISK.test(said)))
      if (!isAsTold(entry) && !isByDisk && !isByKilledNode(entry, history)) anomalies.push({ kind: 'unexpected-end', what: textOf(entry) })
    }
  }
  return anomalies
}

function isAsTold({ told, signal, exitCode }: End): boolean {
  return told !== undefined && (signal === told || (told === 'SIGTERM' && exitCode === 0))
}

function isByKilledNode({ name, t, exitCode, told, said }: End, history: readonly Entry[]): boolean {
  if (told !== 'SIGTERM' || exitCode !== 1 || !BY_KILLED_NODE.test(said)) return false
  const isKill = (entry: Entry): boolean => entry.op === 'fault' && entry.kind === 'kill-one-node' && entry.target.endsWith(` ${name}`)
  const last = history.findLast((entry) => entry.t <= t && (entry.op === 'whole' || isKill(entry)))
  return last !== undefined && isKill(last)
}

function textOf({ name, exitCode, signal, told, said }: End): string {
  const how = exitCode === null ? `by ${signal}` : `with exit code ${exitCode}`
  return `${name} ended ${how}, ${told === undefined ? 'and nobody told it to' : `told to by ${told}`}; its last words: ${said.trim().slice(-SHOWN_MAX) || 'none'}`
}
