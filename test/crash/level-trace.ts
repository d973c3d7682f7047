/**
 * Records the system calls of LevelDB, which is native code, with `strace`, and parses them into file operations.
 *
 * A slow call appears twice in the trace, at its start and at its end. Written data may be on disk from the start of the call. A sync or a
 * directory change takes effect at the end of the call.
 */
import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { gunzipSync, gzipSync } from 'node:zlib'

/** A file operation from the trace. Paths are relative to the store's directory, and the empty path is that directory itself. */
export type Call =
  | { readonly kind: 'mkdir' | 'create' | 'open' | 'sync' | 'unlink'; readonly path: string }
  | { readonly kind: 'rename'; readonly path: string; readonly to: string }
  | { readonly kind: 'truncate'; readonly path: string; readonly sizeBytes: number }
  /** A write to a file. If `position` is undefined, it starts where the previous write ended. */
  | { readonly kind: 'write'; readonly path: string; readonly position: number | undefined; readonly bytes: Buffer }
  /** Marks the point at which the store acknowledged a save. `text` is the state that it must recover from then on. */
  | { readonly kind: 'acknowledged'; readonly text: string }

export interface Work {
  readonly seed: number
  /** Number of times the store is opened. */
  readonly sessions: number
  /** Number of store calls per session. */
  readonly steps: number
}

const TRACED = 'openat,write,pwrite64,pwritev,fdatasync,fsync,rename,unlink,ftruncate,mkdir'
const STRING_BYTES_MAX = 64 * 1024 * 1024

/** Returns the reason why tracing is unavailable, or undefined if it works. */
export function whyNoTrace(): string | undefined {
  const { status } = spawnSync('strace', ['-f', '-e', 'trace=none', 'true'])
  return status === 0 ? undefined : 'needs strace, and to be let use it'
}

/** Runs a workload on a store and returns its system calls. */
export function traceWork({ seed, sessions, steps }: Work): Call[] {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-level-trace-'))
  try {
    const [trace, notes, store] = [join(directory, 'trace'), join(directory, 'notes'), join(directory, 'store')]
    const watch = ['-f', '-y', '-xx', '-s', String(STRING_BYTES_MAX), '-e', `trace=${TRACED}`, '-e', 'signal=none', '-o', trace]
    const child = [join(import.meta.dirname, 'level-child.ts'), store, notes, String(seed), String(sessions), String(steps)]
    const { status, stderr } = spawnSync('strace', [...watch, process.execPath, ...child], { encoding: 'utf8' })
    if (status !== 0) throw new Error(`the store did not do its work: ${stderr}`)
    return [...callsIn(readFileSync(trace, 'latin1'), store, notes)]
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
}

/** Serializes and compresses calls; the inverse of `unpackCalls`. */
export function packCalls(calls: readonly Call[]): Buffer {
  const lines = calls.map((call) => JSON.stringify('bytes' in call ? { ...call, bytes: call.bytes.toString('base64') } : call))
  return gzipSync(lines.join('\n'), { level: 9 })
}

export function unpackCalls(packed: Buffer): Call[] {
  return gunzipSync(packed)
    .toString('utf8')
    .split('\n')
    .map((line) => {
      const call = JSON.parse(line) as { readonly kind: Call['kind']; readonly bytes?: string }
      return (call.bytes === undefined ? call : { ...call, bytes: Buffer.from(call.bytes, 'base64') }) as Call
    })
}

/** Files to ignore: LevelDB's info log and lock file, which contain no state. */
const IGNORED = /(^|\/)(LOG|LOG\.old|LOCK)$/

function* callsIn(trace: string, store: string, notes: string): Generator<Call> {
  const begun = new Map<string, string>()
  for (const line of trace.split('\n')) {
    const [, pid = '', rest = ''] = /^(\d+) +(.*)$/.exec(line) ?? []
    const beginning = /^(.*) <unfinished \.\.\.>$/.exec(rest)?.[1]
    const resumed = /^<\.\.\. \w+ resumed>(.*)$/.exec(rest)?.[1]
    if (beginning !== undefined) begun.set(pid, beginning)
    const isWrite = /^p?write/.test(beginning ?? begun.get(pid) ?? '')
    let text = rest
    // A call that strace split over two lines is placed at its start if it is a write, and at its end otherwise.
    if (beginning !== undefined) text = isWrite ? `${beginning}) = 0` : ''
    else if (resumed !== undefined) text = isWrite ? '' : `${begun.get(pid)}${resumed}`
    if (resumed !== undefined) begun.delete(pid)
    const call = callOf(
      text,
      (path) => (path === store ? '' : path.startsWith(`${store}/`) ? path.slice(store.length + 1) : undefined),
      notes,
    )
    if (call !== undefined) yield call
  }
}

function callOf(text: string, inStore: (path: string) => string | undefined, notes: string): Call | undefined {
  const [, name = '', args = '', result = ''] = /^(\w+)\((.*)\)\s+= (.*)$/.exec(text) ?? []
  if (name === '' || result.startsWith('-')) return undefined
  const strings = [...args.matchAll(/"([^"]*)"/g)].map(([, hex = '']) => bytesOf(hex))
  const fileOf = (part: string): string => String(bytesOf(/^\d+<([^>]*)>/.exec(part)?.[1] ?? ''))
  const isByName = name === 'openat' || name === 'rename' || name === 'unlink' || name === 'mkdir'
  const file = name === 'openat' ? fileOf(result) : isByName ? String(strings[0]) : fileOf(args)
  if (file === notes && name === 'write') return { kind: 'acknowledged', text: String(strings[0]).trimEnd() }
  const path = inStore(file)
  if (path === undefined || IGNORED.test(path)) return undefined
  switch (name) {
    case 'openat':
      return { kind: args.includes('O_CREAT') ? 'create' : 'open', path }
    case 'write':
      return { kind: 'write', path, position: undefined, bytes: Buffer.concat(strings) }
    case 'pwrite64':
    case 'pwritev':
      return { kind: 'write', path, position: Number(/, (\d+)$/.exec(args)?.[1]), bytes: Buffer.concat(strings) }
    case 'ftruncate':
      return { kind: 'truncate', path, sizeBytes: Number(/, (\d+)$/.exec(args)?.[1]) }
    case 'rename':
      return { kind: 'rename', path, to: inStore(String(strings[1])) ?? '' }
    case 'unlink':
    case 'mkdir':
      return { kind: name, path }
    default:
      return { kind: 'sync', path }
  }
}

/** Decodes `\x41` escapes and leaves other characters unchanged. */
function bytesOf(text: string): Buffer {
  return Buffer.from(
    text.replaceAll(/\\x([0-9a-f]{2})/g, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16))),
    'latin1',
  )
}
