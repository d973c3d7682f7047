/** What a node has recently heard from the workers of each workflow. It is not stored. */
import type { Clock } from '../../runtime/runtime.ts'

/** A worker that has not called for this long counts as gone. A busy one calls every ten seconds. */
export const SILENCE_MS = 25_000

/** Bounds what workers can make a node remember. */
const VERSIONS_MAX = 100
const RETIRED_MAX = 10_000

interface Version {
  readonly heardMs: number
  readonly events: readonly string[]
}

export class Workers {
  readonly #clock: Pick<Clock, 'monotonic'>
  /** By topic id and version, least recently heard first. */
  readonly #workflows = new Map<string, Map<number, Version>>()

  /** The requests for runs that their workers have given up, oldest first. */
  readonly #retired = new Set<number>()

  constructor(clock: Pick<Clock, 'monotonic'>) {
    this.#clock = clock
  }

  heard(topicId: string, version: number, events: readonly string[]): void {
    const versions = this.#workflows.getOrInsertComputed(topicId, () => new Map())
    versions.delete(version)
    versions.set(version, { heardMs: this.#clock.monotonic(), events })
    if (versions.size > VERSIONS_MAX) versions.delete(versions.keys().next().value as number)
  }

  /** Whether a worker requests the runs of this version. Every worker takes those of version 0. */
  serves(topicId: string, version: number): boolean {
    const sinceMs = this.#clock.monotonic() - SILENCE_MS
    const isServing = ([own, { heardMs }]: [number, Version]): boolean => (version === 0 || own === version) && heardMs > sinceMs
    return this.#workflows.get(topicId)?.entries().some(isServing) === true
  }

  /** The events that any version declares. Undefined if no worker has called. */
  eventsOf(topicId: string): string[] | undefined {
    const versions = this.#workflows.get(topicId)
    return versions && [...new Set(versions.values().flatMap(({ events }) => events))]
  }

  retire(leases: readonly number[]): void {
    for (const lease of leases) this.#retired.add(lease)
    for (const lease of this.#retired.values().take(Math.max(0, this.#retired.size - RETIRED_MAX))) this.#retired.delete(lease)
  }

  isRetired(lease: number): boolean {
    return this.#retired.has(lease)
  }

  forget(topicId: string): void {
    this.#workflows.delete(topicId)
  }
}
