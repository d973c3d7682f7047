/** Preloaded into each node of `tail.ts`. Appends the node's pauses and slow file operations to the file `TAIL_PROBE_FILE`, as JSON lines. */
import fs from 'node:fs'
import { constants, PerformanceObserver } from 'node:perf_hooks'
import type { Span } from './java-cluster.ts'

export type Cause =
  | `${'full' | 'minor'} garbage collection`
  | `event loop ${'waits for a core' | 'busy or paused'}`
  | `${'journal' | 'other'} ${'write' | 'fsync'}`

export interface Delay extends Span {
  readonly cause: Cause
}

const DELAY_MIN_MS = 4
const TICK_MS = 5

const output = fs.createWriteStream(process.env['TAIL_PROBE_FILE'] as string, { flags: 'a' })
const originMs = Number(process.hrtime.bigint()) / 1e6 - performance.now()
let lines = ''

function note(cause: Cause, startMs: number, endMs = performance.now()): void {
  if (endMs - startMs >= DELAY_MIN_MS) lines += `${JSON.stringify({ cause, startMs: originMs + startMs, endMs: originMs + endMs })}\n`
}

function watchCollections(): void {
  new PerformanceObserver((list) => {
    for (const entry of list.getEntries()) {
      const isMinor = (entry as { detail?: { kind: number } }).detail?.kind === constants.NODE_PERFORMANCE_GC_MINOR
      note(`${isMinor ? 'minor' : 'full'} garbage collection`, entry.startTime, entry.startTime + entry.duration)
    }
  }).observe({ type: 'gc' })
}

/** The scheduler's statistics show whether a late timer had to wait for a core. */
function watchEventLoop(): void {
  const [statistics, text] = [fs.openSync('/proc/thread-self/schedstat', 'r'), Buffer.alloc(100)]
  let last = { atMs: performance.now(), waitedMs: 0 }
  setInterval(() => {
    const waitedMs = Number(text.toString('latin1', 0, fs.readSync(statistics, text, { position: 0 })).split(' ')[1]) / 1e6
    const atMs = performance.now()
    const isStarved = waitedMs - last.waitedMs > (atMs - last.atMs) / 2
    note(`event loop ${isStarved ? 'waits for a core' : 'busy or paused'}`, last.atMs + TICK_MS, atMs)
    last = { atMs, waitedMs }
  }, TICK_MS).unref()
}

/** The durations include the wait for a thread of the pool. */
function watchFileOperation(name: 'writev' | 'fdatasync', operation: 'write' | 'fsync'): void {
  const original = fs[name]
  const timed = (fd: number, ...args: unknown[]): void => {
    const [startMs, done] = [performance.now(), args.pop() as (...results: unknown[]) => void]
    const ended = (...results: unknown[]): void => {
      if (performance.now() - startMs >= DELAY_MIN_MS)
        note(`${fs.readlinkSync(`/proc/self/fd/${fd}`).endsWith('.journal') ? 'journal' : 'other'} ${operation}`, startMs)
      done(...results)
    }
    Reflect.apply(original, fs, [fd, ...args, ended])
  }
  Object.assign(fs, { [name]: timed })
}

watchCollections()
watchEventLoop()
watchFileOperation('writev', 'write')
watchFileOperation('fdatasync', 'fsync')
setInterval(() => {
  output.write(lines)
  lines = ''
}, 1000).unref()
