/** Runs the mirrors of a node. Each node copies the partitions that it leads, so copying moves with leadership. */
import { isDeepStrictEqual } from 'node:util'
import { isCopying, type StoredMirror } from '../../controller/metadata/mirror-state.ts'
import type { MirrorReport } from '../../protocol/gen/tidemark/v1/mirror_nodes.ts'
import type { Timer } from '../../runtime/runtime.ts'
import { everyOnceUsed } from '../coordinator/once-used.ts'
import type { Partition } from '../partitions/partition.ts'
import { PartitionCopy } from './partition-copy.ts'
import type { Link, MirrorServices } from './services.ts'
import { Session } from './session.ts'
import { ownerProblem } from './settings.ts'

const TICK_MS = 250

/** The time to catch up is estimated from this many ticks. */
const LAG_SAMPLES = 120

interface LocalMirror {
  copies: readonly PartitionCopy[]
  session: Session | undefined
  /** The total lag of `copies`, oldest first. */
  lags: { readonly lag: number; readonly atMs: number }[]
}

export class Mirrors {
  readonly #broker: MirrorServices
  readonly #mirrors = new Map<string, LocalMirror>()
  #timer: Timer | undefined
  readonly #unsubscribe: () => void

  constructor(broker: MirrorServices) {
    this.#broker = broker
    this.#unsubscribe = broker.view.subscribe(() => this.#endOutdatedSessions())
  }

  start(): void {
    const { view } = this.#broker
    this.#timer = everyOnceUsed(
      this.#broker,
      () => view.image.mirrors.size > 0,
      TICK_MS,
      () => this.#tick(),
    )
  }

  /** This node's part of a mirror. */
  report(name: string): MirrorReport {
    const { copies = [], session, lags = [] } = this.#mirrors.get(name) ?? {}
    const [first, last] = [lags[0], lags.at(-1)]
    const rate = first && last ? (first.lag - last.lag) / (last.atMs - first.atMs) : 0
    const partitions = copies.filter(({ isCurrent }) => isCurrent).map(({ progress }) => progress)
    const lag = partitions.reduce((sum, one) => sum + (one.lag ?? 0), 0)
    const estimate = rate > 0 ? Math.min(Number.MAX_SAFE_INTEGER, Math.ceil(lag / rate)) : undefined
    return { partitions, warnings: session?.warnings ?? [], remainingMs: lag === 0 ? 0 : estimate }
  }

  /** The copies with a lasting error that no warning of the session explains. */
  failingCopies(name: string): PartitionCopy[] {
    const { copies = [], session } = this.#mirrors.get(name) ?? {}
    return session?.link === undefined ? [] : copies.filter(({ lastingError }) => lastingError !== undefined)
  }

  linkOf(name: string): Link | undefined {
    return this.#mirrors.get(name)?.session?.link
  }

  close(): void {
    this.#timer?.cancel()
    this.#unsubscribe()
    for (const { session } of this.#mirrors.values()) session?.close()
  }

  #mayRun(mirror: StoredMirror): boolean {
    return !mirror.paused && ownerProblem(this.#broker.guard, mirror) === undefined
  }

  #endOutdatedSessions(): void {
    for (const [name, local] of this.#mirrors) {
      const [mirror, started] = [this.#broker.view.image.mirrors.get(name), local.session?.mirror]
      if (mirror === undefined) this.#mirrors.delete(name)
      else if (this.#mayRun(mirror) && isUnchanged(mirror, started)) continue
      local.session?.close()
      local.session = undefined
    }
  }

  #tick(): void {
    const {
      view: { image },
      partitions,
      config,
    } = this.#broker
    if (image.mirrors.size === 0 || !config.roles.includes('broker')) return
    this.#endOutdatedSessions()
    const led = partitions
      .open()
      .filter(({ isMirrored, isLeader, topic }) => isMirrored && isLeader && isCopying(image.topics.get(topic) ?? {}))
    const byMirror = Map.groupBy(led, ({ topic }) => image.topics.get(topic)?.mirror?.name)
    for (const [name, mirror] of image.mirrors) {
      const local = this.#mirrors.get(name) ?? { copies: [], session: undefined, lags: [] }
      this.#mirrors.set(name, local)
      this.#assign(local, byMirror.get(name) ?? [])
      if (this.#mayRun(mirror)) local.session ??= new Session(this.#broker, mirror, () => local.copies)
      local.session?.tick()
    }
  }

  #assign(local: LocalMirror, led: readonly Partition[]): void {
    const current = new Map(local.copies.filter(({ isCurrent }) => isCurrent).map((copy) => [copy.partition, copy]))
    const hasLostCopies = current.size < local.copies.length
    local.copies = led.map((partition) => current.get(partition) ?? new PartitionCopy(this.#broker, partition))
    const lag = local.copies.reduce((sum, { progress }) => sum + (progress.lag ?? 0), 0)
    // The estimate starts again from each new maximum, such as the first known lag of a partition.
    if (hasLostCopies || local.session === undefined || lag > (local.lags[0]?.lag ?? 0)) local.lags = []
    local.lags = [...local.lags.slice(1 - LAG_SAMPLES), { lag, atMs: this.#broker.runtime.clock.monotonic() }]
  }
}

function isUnchanged({ mirrorId, promoted, settings }: StoredMirror, started: StoredMirror | undefined): boolean {
  return mirrorId === started?.mirrorId && promoted === started.promoted && isDeepStrictEqual(settings, started.settings)
}
