/** Starts worker processes that share the jobs of a topic, for tests that kill and pause them. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import type { ConnectOptions } from '../../../client/index.ts'

const PROGRAM = fileURLToPath(new URL('crew-process.ts', import.meta.url))
export const LEASE_MS = 2000

interface Event {
  readonly job: string
  readonly attempt: number
  /** The kind of job event. `lost` means that the worker lost its lease, possibly after it had finished the job. */
  readonly did: 'begins' | 'ends' | 'lost'
  readonly atMs: number
  readonly by: number
}

/** A set of worker processes and the job events that they report. */
export class Crew {
  readonly events: Event[] = []
  readonly processes: ChildProcess[] = []
  readonly done = new Set<string>()
  #changed = Promise.withResolvers<void>()

  hire(address: string, count: number, security: Pick<ConnectOptions, 'tls' | 'auth'> = {}): ChildProcess {
    const by = this.processes.length
    const child = spawn(process.execPath, [PROGRAM, address, 'jobs', 'crew', String(count), `${LEASE_MS}ms`, JSON.stringify(security)], {
      stdio: ['pipe', 'pipe', 'inherit'],
    })
    createInterface(child.stdout).on('line', (line) => {
      const event = { ...(JSON.parse(line) as Omit<Event, 'by'>), by }
      this.events.push(event)
      if (event.did === 'ends') this.done.add(event.job)
      this.#changed.resolve()
      this.#changed = Promise.withResolvers()
    })
    this.processes.push(child)
    return child
  }

  async untilDone(count: number): Promise<void> {
    while (this.done.size < count) await this.#changed.promise
  }

  async stop(signal: NodeJS.Signals): Promise<void> {
    const running = this.processes.filter(({ exitCode, signalCode }) => exitCode === null && signalCode === null)
    await Promise.all(running.map((child) => (child.kill(signal), once(child, 'exit'))))
  }

  /** Returns the jobs that started while another worker still held their lease. */
  together(): string[] {
    const found: string[] = []
    for (const [job, events] of Map.groupBy(this.events, (event) => event.job)) {
      const begun = events.filter(({ did }) => did === 'begins').sort((a, b) => a.attempt - b.attempt)
      for (const [at, next] of begun.entries()) {
        const before = begun[at - 1]
        if (before === undefined) continue
        const endMs = events.find(({ attempt, did }) => attempt === before.attempt && did !== 'begins')?.atMs ?? Number.POSITIVE_INFINITY
        if (next.attempt === before.attempt || next.atMs < Math.min(endMs, before.atMs + LEASE_MS * 0.9))
          found.push(`${job}: ${JSON.stringify([before, next])}`)
      }
    }
    return found
  }
  /**
   * Returns the jobs that were redelivered without a cause: the previous worker had not lost its lease, and its process is not in `silent`.
   */
  repeated(silent: readonly ChildProcess[]): string[] {
    const found: string[] = []
    for (const [job, events] of Map.groupBy(this.events, (event) => event.job))
      for (const { attempt, by } of events.filter(({ did }) => did === 'begins')) {
        const isLast = !events.some((event) => event.attempt > attempt)
        const isExplained =
          silent.includes(this.processes[by] as ChildProcess) || events.some((one) => one.attempt === attempt && one.did === 'lost')
        if (!isLast && !isExplained) found.push(`${job}: ${JSON.stringify(events)}`)
      }
    return found
  }

  /** The number of jobs that were delivered more than once. */
  get repeatCount(): number {
    return new Set(this.events.filter(({ attempt }) => attempt > 1).map(({ job }) => job)).size
  }
}
