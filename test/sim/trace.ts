/**
 * The trace of a simulation run. It hashes all events, so that two runs of a seed can be compared, and keeps the notable events as text.
 */
import type { VirtualTime } from './virtual-time.ts'

export class Trace {
  readonly #time: VirtualTime
  readonly #print: ((line: string) => void) | undefined
  #hash = 0x811c9dc5
  /** The most recent lines. */
  readonly #recent: string[] = []

  constructor(time: VirtualTime, print?: (line: string) => void) {
    this.#time = time
    this.#print = print
  }

  get hash(): number {
    return this.#hash
  }

  get recent(): readonly string[] {
    return this.#recent
  }

  /** Adds an event to the hash but not to the readable trace. Used for frequent events such as network frames. */
  mix(text: string): void {
    let hash = this.#hash
    for (let at = 0; at < text.length; at++) hash = Math.imul(hash ^ text.charCodeAt(at), 0x01000193)
    this.#hash = Math.imul(hash ^ Math.floor(this.#time.elapsedMs * 1000), 0x01000193) >>> 0
  }

  /** Adds a notable event to the hash and to the readable trace. */
  say(who: string, what: string): void {
    this.mix(`${who} ${what}`)
    const line = `${this.#time.elapsedMs.toFixed(1).padStart(9)} ${who.padEnd(4)} ${what}`
    this.#recent.push(line)
    if (this.#recent.length > RECENT_MAX) this.#recent.shift()
    this.#print?.(line)
  }
}

const RECENT_MAX = 60

/** Formats a thrown value. */
export function reasonOf(failure: unknown): string {
  return failure instanceof Error ? failure.message : JSON.stringify(failure)
}
