/** The faults of `degraded.ts`, and how the effect of each is measured. They are the same for tidemark and Apache Kafka. */
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { percentile } from '../harness.ts'
import { type Relay, startRelay } from '../relay.ts'
import { nowMs, type Sample, type SteadyClient, type Workload } from './degraded-clients.ts'
import type { ClusterOptions } from './peer.ts'

/** A stall is observed for at least this long, so that it includes the expiry of the node's session. */
const OBSERVE_MIN_MS = 12_000
/** An operation that has been pending for this long is stalled. */
const STALLED_MS = 1000
/** The p90 is computed over a sliding window. */
const WINDOW_MS = 5000
const WINDOW_STEP_MS = 500
const RECOVERY_FACTOR = 3

/** Milliseconds by metric. Null if the cluster did not recover within the time limit. */
export type Measurements = Record<string, number | null>

/** A running cluster under load, and the node that gets the fault. */
export interface Trial {
  readonly client: SteadyClient
  readonly nodeId: number
  readonly pids: readonly number[]
  readonly limitMs: number
}

export interface Fault {
  /** The name for `--faults`. */
  readonly name: string
  readonly title: string
  readonly isActiveController: boolean
  readonly workload: Workload
  /** Called before the cluster starts. `cleanup` is disposed after the measurement. */
  prepare(directory: string, cleanup: AsyncDisposableStack): PreparedFault
}

interface PreparedFault extends ClusterOptions {
  /** The result of `advertise` for a port. Clients use it for bootstrapping too. */
  readonly advertisedPort?: (port: number) => number
  /** Injects the fault, and measures its effect. */
  readonly measure: (trial: Trial) => Promise<Measurements>
}

export const FAULTS: readonly Fault[] = [frozen('standby'), frozen('active'), slowFsync(200), slowFsync(500), inboundDropped()]

function frozen(role: 'standby' | 'active'): Fault {
  const measure = async (trial: Trial): Promise<Measurements> => {
    const leaders = await trial.client.leaders()
    const isLed = ({ partition }: Sample): boolean => leaders[partition] === trial.nodeId
    for (const pid of trial.pids) process.kill(pid, 'SIGSTOP')
    const { writes, jobs, endMs } = await observeStall(trial, nowMs())
    const followed = writes.filter((write) => !isLed(write))
    return {
      'longest write stall, partitions that it led': longestMs(writes.filter(isLed), endMs),
      'longest write stall, partitions that it followed': longestMs(followed, endMs),
      ...(jobs.length > 0 && { 'longest job stall': longestMs(jobs, endMs) }),
    }
  }
  return {
    name: `frozen-${role}`,
    title: `${role} controller frozen`,
    isActiveController: role === 'active',
    workload: { fsyncs: false, hasJobs: true },
    prepare: () => ({ measure }),
  }
}

function slowFsync(delayMs: number): Fault {
  return {
    name: `fsync-${delayMs}`,
    title: `fsync ${delayMs} ms slower`,
    isActiveController: false,
    workload: { fsyncs: true, hasJobs: false },
    prepare(directory) {
      const library = join(directory, 'slow-fsync.so')
      execFileSync('cc', ['-shared', '-fPIC', '-o', library, join(import.meta.dirname, 'slow-fsync.c')])
      return {
        environment: [`LD_PRELOAD=${library}`, `SLOW_FSYNC_DIRECTORY=${directory}`],
        measure(trial) {
          for (const pid of trial.pids) writeFileSync(join(directory, String(pid)), String(delayMs))
          return observeLatency(trial, nowMs(), delayMs)
        },
      }
    },
  }
}

function inboundDropped(): Fault {
  return {
    name: 'inbound',
    title: 'inbound traffic dropped',
    isActiveController: false,
    workload: { fsyncs: false, hasJobs: false },
    prepare(_, cleanup) {
      const relays = new Map<number, { readonly nodeId: number; readonly relay: Relay }>()
      return {
        async advertise(port, nodeId) {
          const relay = await startRelay(port)
          cleanup.defer(async () => {
            await relay.close()
          })
          relays.set(port, { nodeId, relay })
          return relay.port
        },
        advertisedPort: (port) => relays.get(port)?.relay.port ?? port,
        async measure(trial) {
          for (const { nodeId, relay } of relays.values()) if (nodeId === trial.nodeId) relay.drop()
          const { writes, endMs } = await observeStall(trial, nowMs())
          // The stall of the node's own partitions begins with the fault.
          return { 'time until all partitions accept writes': longestMs(writes, endMs) }
        },
      }
    },
  }
}

/** Waits until nothing is stalled any more, or until the time limit. Returns the operations that had not completed before the fault. */
async function observeStall({ client, limitMs }: Trial, faultMs: number): Promise<{ writes: Sample[]; jobs: Sample[]; endMs: number }> {
  const isAffected = ({ endMs }: Sample): boolean => endMs === null || endMs >= faultMs
  await sleep(Math.min(OBSERVE_MIN_MS, limitMs))
  for (; ; await sleep(STALLED_MS)) {
    const endMs = nowMs()
    const { writes, jobs } = await client.samples()
    if (endMs - faultMs >= limitMs || longestMs([...writes, ...jobs], endMs) !== null)
      return { writes: writes.filter(isAffected), jobs: jobs.filter(isAffected), endMs }
  }
}

/** The longest duration of an operation, or null if one is still stalled at `atMs`. */
function longestMs(samples: readonly Sample[], atMs: number): number | null {
  if (samples.length === 0) throw new Error('there are no samples; check that every node leads a partition')
  if (samples.some(({ startMs, endMs }) => endMs === null && atMs - startMs > STALLED_MS)) return null
  return samples.reduce((longest, { startMs, endMs }) => Math.max(longest, (endMs ?? startMs) - startMs), 0)
}

/** Observes until the time limit, so that a relapse counts. A pending write counts with its age. */
async function observeLatency({ client, limitMs }: Trial, faultMs: number, delayMs: number): Promise<Measurements> {
  await sleep(limitMs + STALLED_MS)
  const { writes } = await client.samples()
  const observedMs = nowMs()
  const p90From = (offsetMs: number): number => {
    const latencies = writes
      .filter(({ startMs }) => startMs >= faultMs + offsetMs && startMs < faultMs + offsetMs + WINDOW_MS)
      .map(({ startMs, endMs }) => (endMs ?? observedMs) - startMs)
      .sort((a, b) => a - b)
    return percentile(latencies, 90)
  }
  // This window ends early, because the last writes before the fault can be delayed by it.
  const beforeMs = p90From(-WINDOW_MS - WINDOW_STEP_MS)
  let recoveryMs: number | null = null
  for (let offsetMs = limitMs - WINDOW_MS; offsetMs >= 0 && p90From(offsetMs) < RECOVERY_FACTOR * beforeMs; offsetMs -= WINDOW_STEP_MS)
    recoveryMs = offsetMs
  // If the threshold is high enough to hide one slow fsync, it cannot show a recovery.
  const isConclusive = RECOVERY_FACTOR * beforeMs < beforeMs + delayMs
  if (!isConclusive) console.error('the p90 before the fault is too high to measure a recovery; use an idle machine')
  return {
    'p90 before': beforeMs,
    'p90 in the first 5 s': p90From(0),
    'p90 in the last 5 s': p90From(limitMs - WINDOW_MS),
    ...(isConclusive && { 'time until p90 stays below three times its earlier value': recoveryMs }),
  }
}
