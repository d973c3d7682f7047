/**
 * The production `Runtime`. `protocol/`, `log/`, `controller/`, `broker/` and `client/` get time, timers, randomness and files only through
 * a `Runtime`. Only the entry points that assemble a node or client import this file.
 */
import { randomBytes } from 'node:crypto'
import { nodeFiles } from './node-files.ts'
import { memoryLimits } from './node-memory.ts'
import type { Clock, Log, Random, Runtime, Timer, Timers } from './runtime.ts'

export const nodeClock: Clock = {
  now: () => Date.now(),
  monotonic: () => performance.now(),
}

export const nodeTimers: Timers = {
  after(delayMs, run): Timer {
    const handle = setTimeout(run, Math.min(delayMs, TIMEOUT_MAX_MS))
    return { cancel: () => clearTimeout(handle) }
  },
  every(periodMs, run): Timer {
    const handle = setInterval(run, Math.min(periodMs, TIMEOUT_MAX_MS))
    return { cancel: () => clearInterval(handle) }
  },
  nextTurn(run): void {
    setImmediate(run)
  },
}

/**
 * The maximum timer delay, about 24 days, which is longer than any wait in tidemark. Node fires a timer with a longer delay immediately.
 */
const TIMEOUT_MAX_MS = 2 ** 31 - 1

/** The ids of requests are cut from a pool, because each call of `randomBytes` takes several microseconds. */
const POOLED_BYTES_MAX = 16
const RANDOM_POOL_BYTES = 2048
let randomPool = Buffer.alloc(0)
let randomPoolUsed = 0

export const nodeRandom: Random = {
  float: () => Math.random(),
  bytes(count) {
    if (count > POOLED_BYTES_MAX) return randomBytes(count)
    if (randomPoolUsed + count > randomPool.length) [randomPool, randomPoolUsed] = [randomBytes(RANDOM_POOL_BYTES), 0]
    return randomPool.subarray(randomPoolUsed, (randomPoolUsed += count))
  },
}

/** Returns undefined if the variable is unset or empty. */
export function environmentVariable(name: string): string | undefined {
  return process.env[name] || undefined
}

/** Emits a warning of the library as the process's `warning` event. Node.js prints it to standard error. */
export function emitWarning(message: string, code: string): void {
  process.emitWarning(message, 'TidemarkWarning', code)
}

/** Discards all events. The default for clients and tests. */
export const silentLog: Log = {
  debug() {},
  info() {},
  warn() {},
  error() {},
}

export function nodeRuntime(log: Log = silentLog): Runtime {
  return { clock: nodeClock, timers: nodeTimers, random: nodeRandom, files: nodeFiles, log, environmentVariable, memoryLimits }
}
