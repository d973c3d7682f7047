/**
 * Processes end when they are told to, and as they are told. One thing else ends a node by design: a disk on which the state of the quorum was damaged; a node
 * gets over any other file. And on a full disk it cannot start, nor write down that it stopped in order. Then it is that node, since that fault, and it says so
 * before it ends with 1.
 */
import type { Anomaly } from './anomalies.ts'
import type { Entry } from './history.ts'

type End = Extract<Entry, { readonly op: 'end' }>

/** It does not start from what it finds there; or it runs, and cannot keep or read there what the quorum decides. */
const BY_DAMAGE =
  /^error: .* \[(?:DATA_DIR_INVALID|CORRUPT_\w+)\]|"error":"(?:STORAGE_FAILED|DATA_DIR_INVALID|CORRUPT_\w+): .*"msg":"cluster\.lost"/m
const BY_FULL_DISK = /^error: .* \[DISK_FULL\]/m
/** `node-2: controller/…, and what was done to it`. */
const OF_QUORUM = /^([^:]+): controller\//
const SHOWN_MAX = 800
/** A node that has had enough closes everything in order first, while the others are whole already and its disk has room again. */
const CLOSING_MS = 10_000

export function checkEnds(history: readonly Entry[]): Anomaly[] {
  const anomalies: Anomaly[] = []
  /** Nodes whose state of the quorum was damaged on a disk that is still theirs. */
  const damaged = new Set<string>()
  /** Until when a node may end because its disk is full, or was a moment ago. */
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
      if (!isAsTold(entry) && !isByDisk) anomalies.push({ kind: 'unexpected-end', what: textOf(entry) })
    }
  }
  return anomalies
}

function isAsTold({ told, signal, exitCode }: End): boolean {
  return told !== undefined && (signal === told || (told === 'SIGTERM' && exitCode === 0))
}

function textOf({ name, exitCode, signal, told, said }: End): string {
  const how = exitCode === null ? `by ${signal}` : `with exit code ${exitCode}`
  return `${name} ended ${how}, ${told === undefined ? 'and nobody told it to' : `told to by ${told}`}; its last words: ${said.trim().slice(-SHOWN_MAX) || 'none'}`
}
