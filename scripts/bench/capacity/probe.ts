/** Preloaded into a node. On SIGUSR2, it prints a `Reading` to standard error. */
import { isMainThread } from 'node:worker_threads'
import { threadCpuMs } from '../../../test/support/thread-cpu.ts'

export interface Reading {
  /** The CPU time of all threads since the process started. */
  readonly cpuMs: number
  /** The CPU time of the longest event loop turn since the previous reading. It is too high by up to `SAMPLE_MS`. */
  readonly turnMs: number
}

const SAMPLE_MS = 10

if (isMainThread) {
  let lastMs: number | undefined
  let turnMs = 0
  setInterval(() => {
    const nowMs = threadCpuMs()
    turnMs = Math.max(turnMs, nowMs - (lastMs ?? nowMs))
    lastMs = nowMs
  }, SAMPLE_MS).unref()
  process.on('SIGUSR2', () => {
    const { user, system } = process.cpuUsage()
    process.stderr.write(`probe ${JSON.stringify({ cpuMs: (user + system) / 1000, turnMs } satisfies Reading)}\n`)
    turnMs = 0
  })
}
