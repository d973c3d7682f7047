/**
 * Tracks how far the consumers of the topic have read. A `Follower` here is a standalone reader or a whole consumer group, not a replica.
 */
import { closeSync, fstatSync, openSync, readdirSync, readSync } from 'node:fs'
import { join } from 'node:path'
import { endOf } from './check-order.ts'
import type { Entry } from './history.ts'

export interface Follower {
  readonly name: string
  readonly isGroup: boolean
  /** Monotonic time at which the consumer started. For a restarted reader, the time of its latest start. */
  readonly sinceMs: number
  /** The offset after the last delivered record, by partition. */
  readonly ends: Map<number, number>
  /** When the process stopped cleanly. */
  stoppedMs: number | undefined
}

export class Followers {
  readonly #byName = new Map<string, Follower>()
  readonly #byProcess = new Map<string, Follower>()

  get all(): Iterable<Follower> {
    return this.#byName.values()
  }

  /** Updates the consumers' progress from a history entry. The entries of each process must be passed in time order. */
  take(entry: Entry): void {
    const { process } = entry
    if (entry.op === 'start' && entry.role === 'reader') this.#begin(process, process.replace(/\.\d+$/, ''), false, entry.t)
    else if (entry.op === 'start' && entry.role === 'member') {
      const name = `group ${entry.group}`
      const group = this.#byName.get(name)
      if (group === undefined) this.#begin(process, name, true, entry.t)
      else this.#byProcess.set(process, group)
    }
    const follower = this.#byProcess.get(process)
    if (follower === undefined) return
    if (entry.op === 'stop') follower.stoppedMs = entry.t
    if (entry.op === 'poll') follower.ends.set(entry.partition, Math.max(endOf(entry.records), follower.ends.get(entry.partition) ?? 0))
  }

  #begin(process: string, name: string, isGroup: boolean, t: number): void {
    const follower: Follower = { name, isGroup, sinceMs: t, ends: new Map(), stoppedMs: undefined }
    this.#byName.set(name, follower)
    this.#byProcess.set(process, follower)
  }
}

/** Tracks the progress of the consumers while a run is in progress, by tailing their history files. */
export class LiveFollowers {
  readonly #directory: string
  readonly #names: RegExp
  readonly #followers = new Followers()
  /** Bytes read so far from each history file. */
  readonly #taken = new Map<string, number>()

  /** `names` matches the names of the history files to read in `directory`. */
  constructor(directory: string, names = /^(reader|member)-/) {
    this.#directory = directory
    this.#names = names
  }

  /** Returns the consumers that have not yet read every partition up to its offset in `ends`. */
  behind(ends: ReadonlyMap<number, number>): readonly Follower[] {
    for (const name of readdirSync(this.#directory).sort(byLife)) if (this.#names.test(name)) this.#take(name)
    return [...this.#followers.all].filter((follower) => [...ends].some(([partition, end]) => (follower.ends.get(partition) ?? 0) < end))
  }

  #take(name: string): void {
    const from = this.#taken.get(name) ?? 0
    const text = readFrom(join(this.#directory, name), from)
    const whole = text.subarray(0, text.lastIndexOf('\n') + 1)
    this.#taken.set(name, from + whole.length)
    const process = name.slice(0, -'.ndjson'.length)
    for (const line of whole.toString().split('\n')) if (line !== '') this.#followers.take({ process, ...JSON.parse(line) } as Entry)
  }
}

/** Sorts `reader-1.10` after `reader-1.9`. */
function byLife(a: string, b: string): number {
  return a.localeCompare(b, 'en', { numeric: true })
}

function readFrom(path: string, from: number): Buffer {
  const file = openSync(path, 'r')
  try {
    const bytes = Buffer.alloc(fstatSync(file).size - from)
    return bytes.subarray(0, readSync(file, bytes, 0, bytes.length, from))
  } finally {
    closeSync(file)
  }
}
