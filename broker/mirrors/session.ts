/** The work of one node on a running mirror. A pause, the promotion or a change of the settings ends the session. */
import { responsibleNode } from '../../controller/metadata/lookup.ts'
import type { StoredMirror } from '../../controller/metadata/mirror-state.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { MirrorWarning } from '../../protocol/gen/tidemark/v1/mirror_nodes.ts'
import { RateLimiter } from '../partitions/replication/rate-limiter.ts'
import { Fetcher, type FetcherHost } from './fetcher.ts'
import type { PartitionCopy } from './partition-copy.ts'
import { alterMirror, type Link, type MirrorServices, openSourceOf } from './services.ts'
import type { Source, SourceCluster } from './source.ts'
import { syncAccess } from './sync/access.ts'
import { copyGroups } from './sync/groups.ts'
import { findUncopied } from './sync/promoted.ts'
import { syncSchemas } from './sync/schemas.ts'
import { syncTopics } from './sync/topics.ts'

/** The interval of metadata requests while a partition has an error. */
const RETRY_MS = 1000
const FAST_MS = 5000
const SLOW_MS = 30_000

interface Task {
  /** When the last run ended (monotonic). Infinity while it runs. */
  endedAtMs: number
  hasFailed?: boolean
  warnings: readonly MirrorWarning[]
}

/** The tasks that one node runs for the whole cluster. It is harmless if two nodes briefly run them at once. */
const CLUSTER_TASKS: readonly (readonly [string, number, (link: Link) => Promise<MirrorWarning[]>])[] = [
  ['copy new topics', FAST_MS, (link) => syncTopics(link, 'new')],
  ['copy the topic settings', SLOW_MS, (link) => syncTopics(link, 'all')],
  ['copy the ACLs and quotas', SLOW_MS, syncAccess],
  ['copy the schemas', SLOW_MS, syncSchemas],
  ['watch the promoted topics', FAST_MS, findUncopied],
]

export class Session implements FetcherHost {
  readonly broker: MirrorServices
  readonly throttle: RateLimiter | undefined
  readonly copies: () => readonly PartitionCopy[]
  /** The mirror as it was at the start. */
  readonly mirror: StoredMirror
  readonly #abort = new AbortController()
  readonly #tasks = new Map<string, Task>()
  /** The source brokers that have a fetcher. */
  readonly #fetching = new Set<number>()
  /** The copies that are older than `#cluster`. Older metadata could describe an earlier topic with the same name. */
  #described: ReadonlySet<PartitionCopy> = new Set()
  #source: Source | undefined
  #cluster: SourceCluster | undefined

  constructor(broker: MirrorServices, mirror: StoredMirror, copies: () => readonly PartitionCopy[]) {
    const rate = mirror.settings?.throttleBytesPerSecond
    this.broker = broker
    this.mirror = mirror
    this.copies = copies
    this.throttle = rate ? new RateLimiter(broker.runtime.clock, rate) : undefined
  }

  get signal(): AbortSignal {
    return this.#abort.signal
  }

  get warnings(): MirrorWarning[] {
    return [...this.#tasks.values()].flatMap(({ warnings }) => warnings)
  }

  /** Undefined while the source is unreachable. */
  get link(): Link | undefined {
    const { broker, signal } = this
    const [source, cluster, mirror] = [this.#source, this.#cluster, broker.view.image.mirrors.get(this.mirror.name)]
    return source && cluster && mirror && { broker, mirror, source, cluster, signal }
  }

  /** Starts the work that is due. */
  tick(): void {
    const { view, config } = this.broker
    const copies = this.copies()
    const waiting = copies.filter((copy) => copy.isActive && (copy.position === undefined || this.#cluster === undefined))
    const refreshMs = waiting.some((copy) => !this.#described.has(copy)) ? 0 : waiting.length > 0 ? RETRY_MS : FAST_MS
    this.#runIfDue('read the metadata of the source', refreshMs, () => this.#describe())
    this.#runIfDue('save the checkpoints', 0, () => this.saveCheckpoints(copies).then(() => []))
    this.#runIfDue('delete old records', RETRY_MS, async () => {
      for (const copy of copies) await copy.followLogStart(this.mirror.settings?.retentionMs ?? 0)
      return []
    })
    this.#startFetchers()
    this.#runLinked('copy the group offsets', FAST_MS, copyGroups)
    for (const [name, periodMs, run] of CLUSTER_TASKS) {
      if (responsibleNode(view.image) !== config.nodeId) this.#tasks.delete(name)
      else this.#runLinked(name, periodMs, run)
    }
  }

  async saveCheckpoints(copies: readonly PartitionCopy[]): Promise<void> {
    const partitions = copies.flatMap(({ partition: { topicId, partition }, leaderEpoch, unsaved: checkpoint }) =>
      checkpoint === undefined ? [] : [{ topicId, partition, leaderEpoch, checkpoint }],
    )
    if (partitions.length > 0) await alterMirror(this.broker, this.mirror, { $case: 'checkpoints', value: { partitions } })
    for (const copy of copies) copy.noteSaved()
  }

  close(): void {
    this.#abort.abort()
    this.#source?.close()
    for (const copy of this.copies()) copy.disconnect()
  }

  async #describe(): Promise<MirrorWarning[]> {
    this.#described = new Set(this.copies())
    try {
      this.#source ??= await openSourceOf(this.broker, this.mirror)
      if (this.signal.aborted) this.#source.close()
      this.#cluster = await this.#source.describe()
    } catch (error) {
      this.#cluster = undefined
      // These copies have no fetcher that could report the error.
      for (const copy of this.#described)
        if (copy.located === undefined && !this.signal.aborted) copy.fail(TidemarkError.from(error).message)
      throw error
    }
    if (this.signal.aborted) return []
    for (const copy of this.#described) copy.locate(this.#cluster)
    this.#startFetchers()
    return []
  }

  #startFetchers(): void {
    for (const copy of this.copies()) {
      const leader = copy.located?.leader
      if (leader === undefined || this.#source === undefined || this.#fetching.has(leader) || !copy.isDue) continue
      this.#fetching.add(leader)
      void new Fetcher(this, leader).run(this.#source).then(() => this.#fetching.delete(leader))
    }
  }

  /** While the source is unreachable, a task cannot confirm its warnings, and only uncopied records are certain to remain. */
  #runLinked(name: string, periodMs: number, run: (link: Link) => Promise<MirrorWarning[]>): void {
    const [link, task] = [this.link, this.#tasks.get(name)]
    if (link !== undefined) this.#runIfDue(name, periodMs, () => run(link))
    else if (task !== undefined) task.warnings = task.warnings.filter(({ uncopied }) => uncopied !== undefined)
  }

  /** The result or error of a run becomes the task's warnings. */
  #runIfDue(name: string, periodMs: number, run: () => Promise<MirrorWarning[]>): void {
    const { clock, log } = this.broker.runtime
    const task: Task = this.#tasks.get(name) ?? { endedAtMs: Number.NEGATIVE_INFINITY, warnings: [] }
    if (clock.monotonic() - task.endedAtMs < (task.hasFailed ? Math.min(periodMs, FAST_MS) : periodMs)) return
    this.#tasks.set(name, task)
    task.endedAtMs = Number.POSITIVE_INFINITY
    task.hasFailed = false
    const failed = (error: unknown): MirrorWarning[] => {
      task.hasFailed = true
      const message = `cannot ${name}: ${TidemarkError.from(error).message}`
      if (!this.signal.aborted && message !== task.warnings[0]?.message)
        log.warn('mirror.failed', { mirror: this.mirror.name, error: message })
      return [{ topic: '', message }]
    }
    void run()
      .catch(failed)
      .then((warnings) => Object.assign(task, { warnings, endedAtMs: clock.monotonic() }))
  }
}
