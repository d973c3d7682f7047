/** Formats benchmark results as text and tables, and stores them in the JSON files that `compare.ts` reads. */
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { availableParallelism, type CpuInfo, cpus, loadavg, platform } from 'node:os'
import { join } from 'node:path'
import { codeThatRuns } from '../../test/support/figures.ts'
import { runTool } from '../tools.ts'
import { median, type Result } from './harness.ts'

export interface Machine {
  readonly at: string
  /** The commit, and whether the working tree had changes. */
  readonly code: string
  readonly node: string
  readonly platform: string
  /** The CPU model and clock speed. On a virtual machine, the model alone is not informative. */
  readonly processor: string
  readonly cores: number
  /** One-minute load average before and after the run. `after` includes the benchmark's own load. */
  readonly load: { readonly before: number; readonly after: number }
  /** The share of the run's CPU time that the hypervisor gave to other machines. Undefined if the system does not report it. */
  readonly stealPercent?: number | undefined
}

export interface Report extends Machine {
  readonly results: readonly Result[]
}

/** Starts a report. `finish` adds the measurements and the final load average. */
export function beginReport(): { readonly heading: string; finish<T>(found: T): Machine & T } {
  const before = loadavg()[0] ?? 0
  const stealPercent = watchSteal()
  const machine = {
    code: codeThatRuns(),
    node: process.version,
    platform: `${process.platform} ${process.arch}`,
    processor: processorName(),
    cores: availableParallelism(),
  }
  return {
    heading: `${machine.code}, Node ${machine.node}, ${machine.platform}, ${machine.cores} cores of ${machine.processor}, load ${before.toFixed(1)}`,
    finish: (found) => ({
      at: new Date().toISOString(),
      ...machine,
      load: { before, after: loadavg()[0] ?? 0 },
      stealPercent: stealPercent(),
      ...found,
    }),
  }
}

/** Returns a function that gives `Machine.stealPercent` for the time since this call. */
export function watchSteal(): () => number | undefined {
  if (platform() !== 'linux') return () => undefined
  // Steal time is the last of the eight counters that add up to the total.
  const read = (): number[] => readFileSync('/proc/stat', 'utf8').split(/\s+/, 9).slice(1).map(Number)
  const before = read()
  return () => {
    const ticks = read().map((count, at) => count - (before[at] as number))
    return Math.round((100 * (ticks[7] as number)) / (ticks.reduce((sum, count) => sum + count) || 1))
  }
}

function processorName(): string {
  const [first] = cpus()
  if (first === undefined) return 'an unknown processor'
  const mhz = clockMhz(first)
  return mhz > 0 ? `${first.model.trim()} at ${(mhz / 1000).toFixed(1)} GHz` : first.model.trim()
}

/**
 * Returns the CPU clock speed in MHz, or 0 if unknown. Falls back to /proc/cpuinfo, because Node.js reports no speed on many virtual
 * machines.
 */
function clockMhz({ speed }: CpuInfo): number {
  if (speed > 0 || platform() !== 'linux') return speed
  return Number(/^cpu MHz\s*:\s*([\d.]+)/m.exec(readFileSync('/proc/cpuinfo', 'utf8'))?.[1] ?? 0)
}

export function writeReport(path: string, report: Machine): void {
  writeFileSync(path, `${JSON.stringify(report, undefined, 2)}\n`)
}

export function readReport(path: string): Report {
  return JSON.parse(readFileSync(path, 'utf8')) as Report
}

/** The reports that docs/reference/performance.md shows, in the order in which `publish.ts` measures them. */
export const PAGE_REPORTS = [
  'queues',
  'job-results',
  'single-jobs',
  'sqs',
  'celery',
  'amqp',
  'amqp-cluster',
  'broadcast',
  'peers',
  'nodes',
  'cluster',
] as const
export type PageReport = (typeof PAGE_REPORTS)[number]
type PublishedReport = PageReport | 'scale' | 'degraded'

/** Prints the machine's load during a run, and stores the report as the flags `--json` and `--publish` request. */
export function saveReport(name: PublishedReport, report: Machine, flags: { readonly json?: string; readonly publish?: boolean }): void {
  console.log(`\nload ${report.load.before.toFixed(1)} before, ${report.load.after.toFixed(1)} after`)
  if (flags.json !== undefined) writeReport(flags.json, report)
  if (flags.publish === true) publish(name, report)
}

/** Stores a complete run in docs/benchmarks/. */
export function publish(name: PublishedReport, report: Machine): void {
  writeReport(publishedPath(name), report)
  // The file is committed, and lint checks its format.
  if (!runTool('biome', 'format', '--write', publishedPath(name))) process.exitCode = 1
}

export function isPublished(name: PageReport): boolean {
  return existsSync(publishedPath(name))
}

export function readPublished(name: PageReport): Machine {
  return readReport(publishedPath(name))
}

function publishedPath(name: string): string {
  return join(import.meta.dirname, '../../docs/benchmarks', `${name}.json`)
}

/** Formats one result for progress output. */
export function line(result: Result): string {
  const { name, baseline, unit, against, budget, note } = result
  const parts = [
    `${verdict(result).padEnd(6)} ${name}: ${oursOf(result)}`,
    `${against}: ${show(baseline)} ${unit}`,
    `${compared(result)}${budget === undefined ? '' : ` (budget ${budget})`}`,
    ...figuresOf(result),
    ...(note === undefined ? [] : [note]),
  ]
  return parts.join('; ')
}

export function table(results: readonly Result[]): string {
  const rows = results.map((result) => {
    const { name, baseline, unit, against, budget, note } = result
    const also = [...figuresOf(result), ...(note === undefined ? [] : [note])].join('; ')
    return [name, oursOf(result), `${against}: ${show(baseline)} ${unit}`, compared(result), budget ?? '', verdict(result), also]
  })
  return markdown(['what', 'tidemark', 'baseline', 'compared', 'budget', '', 'also'], rows)
}

export function markdown(head: readonly string[], rows: readonly (readonly string[])[]): string {
  const row = (cells: readonly string[]): string => `| ${cells.join(' | ')} |`
  return [row(head), row(head.map(() => '---')), ...rows.map(row)].join('\n')
}

/** The median and the range. */
export function summaryOf(all: readonly number[]): string {
  return show(median(all)) + textOfRange([Math.min(...all), Math.max(...all)])
}

export function show(value: number): string {
  return Math.abs(value) >= 100 ? value.toFixed(0) : Math.abs(value) >= 10 ? value.toFixed(1) : value.toFixed(2)
}

/** Formats tidemark's measurement with the range of its runs. */
function oursOf({ ours, unit, range }: Result): string {
  return `${show(ours)} ${unit}${range === undefined ? '' : textOfRange(range)}`
}

export function compared({ ours, baseline, unit, compare }: Result): string {
  return compare === 'ratio' ? `${(ours / baseline).toFixed(2)} ×` : `${(ours - baseline).toFixed(1)} ${unit} above`
}

function verdict({ isMet }: Result): string {
  return isMet === undefined ? '' : isMet ? 'met' : 'MISSED'
}

function figuresOf({ figures = {} }: Result): string[] {
  return Object.entries(figures).map(([name, value]) => `${name} ${show(value)}`)
}

export function textOfRange([least, most]: readonly [number, number]): string {
  return ` (${show(least)} to ${show(most)})`
}
