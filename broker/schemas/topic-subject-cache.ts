/**
 * Caches the subjects of each topic, so that writes rarely wait for the registry. An in-sync replica of `__schemas` has every acknowledged
 * change, so on its node an entry is valid until that log grows. On other nodes, and with an external registry, entries expire.
 */
import { LRUCache } from 'lru-cache'
import { TidemarkError } from '../../protocol/errors.ts'
import { SCHEMAS_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { waitAtMost } from '../../protocol/retry.ts'
import { needsEncoding } from '../../schemas/record-encoder.ts'
import { findSubjects, SUBJECTS_WAIT_MS, type TopicSubjects } from '../../schemas/topic-subjects.ts'
import type { PartitionServices } from '../partitions/services.ts'
import { READ_SCHEMA_WAIT_MS } from '../records/framed-records.ts'
import type { RegistryDeps } from './operations/registry.ts'
import { registryOfNode } from './schema-cache.ts'

const TOPICS_MAX = 10_000

/** The age at which an entry that is in use is refreshed in the background, and the age at which a write waits for that. */
const AGES: Readonly<Record<Entry['state'], { readonly refreshMs: number; readonly expiryMs: number }>> = {
  tracked: { refreshMs: 60_000, expiryMs: Number.POSITIVE_INFINITY },
  remote: { refreshMs: 500, expiryMs: 1000 },
  external: { refreshMs: 5000, expiryMs: 10_000 },
  failed: { refreshMs: 500, expiryMs: 10_000 },
}

export type TopicSubjectCacheDeps = RegistryDeps & Pick<PartitionServices, 'partitions'>

interface Stamp {
  readonly atMs: number
  /** The end of the local replica when the lookup started. */
  readonly offset: number | undefined
}

interface Entry extends Stamp {
  readonly subjects: TopicSubjects | TidemarkError
  readonly state: 'tracked' | 'remote' | 'external' | 'failed'
  /** Set after a failure, if the last successful lookup found no subject. */
  readonly hadNone?: boolean
}

interface Refresh extends Stamp {
  readonly done: Promise<Entry>
}

export class TopicSubjectCache {
  readonly #node: TopicSubjectCacheDeps
  readonly #entries = new LRUCache<string, Entry>({ max: TOPICS_MAX })
  readonly #pending = new Map<string, Refresh>()

  constructor(node: TopicSubjectCacheDeps) {
    this.#node = node
  }

  /** Whether a write may proceed if `find` fails. Only an external registry has rules, which such a write would bypass. */
  survivesOutage(topic: string): boolean {
    return this.#node.config.schemaRegistryUrl === '' || hadNone(this.#entries.get(topic))
  }

  /** Never rejects. A caller that needs the result waits through a failover, and does not rely on a cached failure or absence. */
  async find(topic: string, isRequired: boolean): Promise<Entry['subjects']> {
    const isStrict = isRequired || !this.survivesOutage(topic)
    const { clock, timers } = this.#node.runtime
    const now = { atMs: clock.monotonic(), offset: this.#localOffset() }
    const entry = this.#entries.get(topic)
    if (entry !== undefined && isValid(entry, now) && (!isStrict || hasSubjects(entry))) {
      if (now.atMs - entry.atMs > AGES[entry.state].refreshMs) this.#refresh(topic, now)
      return entry.subjects
    }
    const { done, atMs } = this.#refresh(topic, now)
    let found = hasSubjects(entry) ? entry : undefined
    const waitMs = isStrict && found === undefined ? READ_SCHEMA_WAIT_MS : Math.ceil(atMs + SUBJECTS_WAIT_MS - now.atMs)
    if (waitMs > 0)
      await waitAtMost(
        timers,
        waitMs,
        done.then((fresh) => (found = fresh)),
      )
    return found?.subjects ?? new TidemarkError('REGISTRY_UNAVAILABLE')
  }

  #localOffset(): number | undefined {
    const { config, partitions, view } = this.#node
    const topic = config.schemaRegistryUrl === '' ? view.image.topics.get(SCHEMAS_TOPIC) : undefined
    const replica = topic && partitions.peekById(topic.topicId, 0)
    return replica?.metadata.isr.includes(config.nodeId) ? replica.log.logEndOffset : undefined
  }

  #refresh(topic: string, now: Stamp): Refresh {
    const pending = this.#pending.get(topic)
    if (pending !== undefined && pending.offset === now.offset) return pending
    const done: Promise<Entry> = this.#fetch(topic, now).then((entry) => {
      if (this.#pending.get(topic)?.done !== done) return entry
      this.#pending.delete(topic)
      this.#entries.set(topic, entry)
      return entry
    })
    const refresh = { ...now, done }
    this.#pending.set(topic, refresh)
    return refresh
  }

  async #fetch(topic: string, start: Stamp): Promise<Entry> {
    const { offset } = start
    try {
      return {
        ...start,
        subjects: await findSubjects(registryOfNode(this.#node), topic),
        state: offset !== undefined ? 'tracked' : this.#node.config.schemaRegistryUrl === '' ? 'remote' : 'external',
      }
    } catch (error) {
      const [previous, atMs] = [this.#entries.get(topic), this.#node.runtime.clock.monotonic()]
      if (previous?.state === 'tracked' && previous.offset === offset) return { ...previous, atMs }
      const known = hasSubjects(previous) ? previous?.subjects : undefined
      return {
        atMs,
        offset,
        state: 'failed',
        hadNone: hadNone(previous),
        subjects: known ?? new TidemarkError('REGISTRY_UNAVAILABLE', TidemarkError.from(error).message),
      }
    }
  }
}

function isValid({ offset, state, atMs }: Entry, now: Stamp): boolean {
  return offset === now.offset && now.atMs - atMs < AGES[state].expiryMs
}

function hadNone(entry: Entry | undefined): boolean {
  return entry !== undefined && (TidemarkError.is(entry.subjects) ? entry.hadNone === true : !hasSubjects(entry))
}

function hasSubjects(entry: Entry | undefined): boolean {
  return entry !== undefined && !TidemarkError.is(entry.subjects) && needsEncoding([], entry.subjects)
}
