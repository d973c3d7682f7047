/** Shared benchmark code: the result type, repeated runs, medians, and the CPU time and memory of a process. */
import { readdirSync, readFileSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect, type Tidemark } from '../../client/index.ts'
import { NodeProcess } from '../../test/support/node-process.ts'
import { runTool } from '../tools.ts'
import { nextTurn } from './turns.ts'

/** One row of the report: tidemark's measurement and a baseline from the same run. */
export interface Result {
  readonly name: string
  readonly ours: number
  readonly baseline: number
  readonly unit: string
  /** Describes the baseline. */
  readonly against: string
  /** The performance target, such as `≥ 0.60` or `≤ 2 ×`. Undefined if the result is informational. */
  readonly budget?: string
  /** Whether the result is reported as `ours ÷ baseline` or as `ours − baseline`. */
  readonly compare: 'ratio' | 'difference'
  /** Whether the result meets `budget`. Undefined if there is no budget. */
  readonly isMet?: boolean
  /** Minimum and maximum of the runs. `ours` is their median. */
  readonly range?: readonly [number, number]
  /** Additional measurements. Each name includes the unit. */
  readonly figures?: Readonly<Record<string, number>>
  readonly note?: string
}

export interface Case {
  readonly name: string
  readonly run: () => Promise<Result[]>
}

export const MIB: number = 1024 * 1024

/** The median of `count` runs. */
export async function medianOf(count: number, run: () => Promise<number>): Promise<number> {
  return (await measured(count, run)).ours
}

/** The median and the range of `count` runs. */
export async function measured(count: number, run: () => Promise<number>): Promise<Pick<Result, 'ours'> & Required<Pick<Result, 'range'>>> {
  const values: number[] = []
  for (let round = 0; round < count; round++) values.push(await run())
  return { ours: median(values), range: [Math.min(...values), Math.max(...values)] }
}

/** The median of the values. For an even number of values, it is the mean of the middle two. */
export function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b)
  const [below, above] = [sorted[(sorted.length - 1) >> 1], sorted[sorted.length >> 1]] as [number, number]
  return (below + above) / 2
}

/** The value at `rank` (0 to 100) of values in ascending order. */
export function percentile(sorted: readonly number[], rank: number): number {
  return sorted[Math.min(sorted.length - 1, Math.floor((sorted.length * rank) / 100))] as number
}

export async function timed(work: () => Promise<unknown>): Promise<number> {
  await nextTurn()
  const startedMs = performance.now()
  await work()
  return performance.now() - startedMs
}

export function buildPackage(): void {
  if (!runTool('scripts/build.ts')) throw new Error('the package cannot be built')
}

/** Runs `work` with an empty directory. */
export async function inDirectory<T>(work: (directory: string) => Promise<T>): Promise<T> {
  const directory = await mkdtemp(join(tmpdir(), 'tidemark-bench-'))
  try {
    return await work(directory)
  } finally {
    await rm(directory, { recursive: true, force: true })
  }
}

/** Runs `work` with a node in a child process and a client in this process. */
export function withNode<T>(
  work: (tm: Tidemark, node: NodeProcess) => Promise<T>,
  flags: readonly string[] = [],
  environment: Readonly<Record<string, string>> = {},
): Promise<T> {
  return inDirectory(async (directory) => {
    const node = await NodeProcess.start(join(directory, 'data'), ['--log-level', 'warn', ...flags], environment)
    const tm = await connect(node.address)
    try {
      return await work(tm, node)
    } finally {
      await tm.close()
      await node.stop()
    }
  })
}

/**
 * CPU seconds used so far by all threads of a process (Linux only). Reads the nanosecond counters, because tick-based accounting miscounts
 * a process that wakes up in step with the clock.
 */
export function cpuSeconds(pid: number): number {
  const threads = readdirSync(`/proc/${pid}/task`)
  return threads.reduce((sum, thread) => sum + Number(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, 'utf8').split(' ')[0]), 0) / 1e9
}

/** Idle time after which a node has finished the work that follows its start, which would otherwise distort measurements. */
const SETTLED_MS = 4000

export function settled(): Promise<void> {
  return sleep(SETTLED_MS)
}

const WATCH_SECONDS = 5

/** The CPU usage of each process over the next `WATCH_SECONDS`, in percent of a core. */
export async function cpuPercent(...pids: readonly number[]): Promise<number[]> {
  const before = pids.map(cpuSeconds)
  await sleep(WATCH_SECONDS * 1000)
  return pids.map((pid, at) => ((cpuSeconds(pid) - (before[at] as number)) / WATCH_SECONDS) * 100)
}

/** Current or peak resident memory of a process in MiB (Linux). */
export function residentMib(pid: number, which: 'current' | 'peak' = 'current'): number {
  const text = readFileSync(`/proc/${pid}/status`, 'utf8')
  return Number((which === 'peak' ? /VmHWM:\s+(\d+)/ : /VmRSS:\s+(\d+)/).exec(text)?.[1]) / 1024
}

type Parts = Omit<Result, 'compare' | 'isMet'>

/**
 * Builds a result that is reported as the ratio of `ours` to `baseline`. `atLeast` and `atMost` are the target range of that ratio; omit
 * both if there is no target.
 */
export function ratioResult(parts: Parts & { readonly atLeast?: number; readonly atMost?: number }): Result {
  const { atLeast, atMost, ...rest } = parts
  const ratio = parts.ours / parts.baseline
  return { ...rest, compare: 'ratio', ...verdict(parts, ratio >= (atLeast ?? 0) && ratio <= (atMost ?? Number.POSITIVE_INFINITY)) }
}

export function differenceResult(parts: Parts & { readonly atMost?: number }): Result {
  const { atMost, ...rest } = parts
  return { ...rest, compare: 'difference', ...verdict(parts, parts.ours - parts.baseline <= (atMost ?? Number.POSITIVE_INFINITY)) }
}

/** Builds a result that has no measured baseline. `baseline` is instead a fixed limit, which `ours` must not exceed. */
export function withinBudget(parts: Pick<Result, 'name' | 'ours' | 'range' | 'baseline' | 'unit'>): Result {
  return ratioResult({ ...parts, against: 'the budget', budget: `≤ ${parts.baseline} ${parts.unit}`, atMost: 1 })
}

function verdict({ budget }: Parts, isMet: boolean): Pick<Result, 'isMet'> {
  return budget === undefined ? {} : { isMet }
}

/** Measures the CPU time that the node processes `pids` and this client spend on `work`, per GB of values and per million records. */
export async function withCost<T>(
  pids: readonly number[],
  records: { readonly count: number; readonly bytes: number },
  work: () => Promise<T>,
): Promise<{ readonly done: T; readonly figures: Readonly<Record<string, number>> }> {
  const used = (): number => pids.reduce((sum, pid) => sum + cpuSeconds(pid), 0)
  const before = used()
  const clientBefore = process.cpuUsage()
  const done = await work()
  const nodes = used() - before
  const { user, system } = process.cpuUsage(clientBefore)
  const gigabytes = (records.count * records.bytes) / 1e9
  return {
    done,
    figures: {
      'node CPU-s/GB': nodes / gigabytes,
      'node CPU-s/M records': nodes / (records.count / 1e6),
      'client CPU-s/GB': (user + system) / 1e6 / gigabytes,
    },
  }
}

/** Prints a measurement. A missed goal makes the exit status 1. */
export function reportGoal(text: string, isMet: boolean): void {
  console.log(isMet ? text : `${text} MISSED`)
  if (!isMet) process.exitCode = 1
}
