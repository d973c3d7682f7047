/** Generates the pipeline and the steps of a seed. The plan does not depend on the product, so a seed means the same on every commit. */
import { between, type Chance, pick, pickWeighted, streamOf } from '../../support/random.ts'

export type Conditions = readonly string[]

export interface TopicPlan {
  readonly name: string
  readonly partitions: number
  readonly partitioner: 'murmur3' | 'murmur2'
  /** `idle`: the topic has `cleanup.policy=compact`, but never rolls a segment. `eager`: it is compacted within a second. */
  readonly compaction: 'none' | 'idle' | 'eager'
  readonly deleteRetentionMs: number
}

export interface RoutePlan {
  readonly name: string
  readonly from: string
  readonly to: string
  readonly filter: Conditions
  readonly start: 'earliest' | 'latest'
}

/** A table or a queue. */
export interface ReaderPlan {
  readonly name: string
  readonly topic: string
  readonly filter: Conditions
}

export interface Write {
  /** Unique in the plan. It is stored in the header `id` and in the value. */
  readonly id: string
  readonly topic: string
  readonly key: string
  /** Null for a tombstone. */
  readonly value: string | null
  /** The header `type`. */
  readonly type: string
  /** Whether a Kafka producer writes the record. Never true in a transaction. */
  readonly isFromKafka: boolean
}

export type Step =
  | { readonly kind: 'write'; readonly writes: readonly Write[] }
  | {
      readonly kind: 'transaction'
      readonly writes: readonly Write[]
      readonly openMs: number
      /** `crash` kills the client, which leaves the transaction to the coordinator. */
      readonly end: 'commit' | 'abort' | 'crash'
    }
  | { readonly kind: 'create route'; readonly route: RoutePlan }
  | { readonly kind: 'update route'; readonly name: string; readonly filter: Conditions }
  | { readonly kind: 'pause route'; readonly name: string; readonly ms: number }
  | { readonly kind: 'open table'; readonly table: ReaderPlan }
  | { readonly kind: 'start queue'; readonly queue: ReaderPlan }
  | { readonly kind: 'add partition'; readonly topic: string }
  | { readonly kind: 'failover'; readonly nodeId: number; readonly fault: 'kill' | 'stop' | 'freeze'; readonly ms: number }
  | { readonly kind: 'wait'; readonly ms: number }

export interface Plan {
  readonly topics: readonly TopicPlan[]
  readonly steps: readonly Step[]
}

const FILTERS: readonly Conditions[] = [
  [],
  [],
  ['key=*1', 'key=*2'],
  ['value.region=eu'],
  ['value.region=eu'],
  ['value.region=eu', 'value.region=us'],
  ['value=*"us"*'],
  ['value.tags=red'],
  ['header.type=order.*'],
  ['key=*0', 'key=*1', 'key=*2', 'value.region=eu'],
  ['header.type=order.*', 'value.size.width=1'],
]
const NESTED_FILTERS: readonly Conditions[] = [['value.geo.zone=north'], ['value.items.sku=A']]

/** Magic byte 0 and schema id 7, as a schema registry's serializer writes them. */
const SCHEMA_PREFIX = '\0\0\0\0\x07'
const KEYS_PER_TOPIC = 5
const ACTIVITY_STEPS = 24

export function planOf(seed: number): Plan {
  return new Planner(streamOf(seed, 'pipeline')).plan()
}

/** The topics and every step except the writes, as text. */
export function describePlan({ topics, steps }: Plan): string[] {
  const structural = steps.filter(({ kind }) => kind !== 'write' && kind !== 'transaction' && kind !== 'wait')
  return [...topics.map((topic) => `topic ${JSON.stringify(topic)}`), ...structural.map(describeStep)]
}

export function describeStep({ kind, ...fields }: Step): string {
  return `${kind} ${JSON.stringify(fields)}`
}

/** Each seed enables only some features. If every seed had all of them, nearly every route would have a warning that excuses it. */
class Planner {
  readonly #chance: Chance
  readonly #topics: readonly TopicPlan[]
  readonly #routes: RoutePlan[] = []
  /** Whether values can have a schema prefix, and filters can name dotted fields and fields in arrays. */
  readonly #hasNestedJson: boolean
  /** The topic that a Kafka producer also writes to. */
  readonly #kafkaTopic: string | undefined
  #writeCount = 0

  constructor(chance: Chance) {
    this.#chance = chance
    this.#topics = Array.from({ length: pick(chance, [2, 3, 3, 4, 5]) }, (_, at) => ({
      name: `topic${at}`,
      partitions: pick(chance, [1, 2, 2, 3]),
      partitioner: this.#maybe(0.2) ? 'murmur2' : 'murmur3',
      compaction: pick(chance, ['none', 'idle', 'eager', 'eager'] as const),
      deleteRetentionMs: pick(chance, [500, 500, 86_400_000]),
    }))
    this.#hasNestedJson = this.#maybe(0.3)
    this.#kafkaTopic = this.#maybe(0.2) ? this.#topics.find(({ partitions }) => partitions > 1)?.name : undefined
  }

  plan(): Plan {
    const chance = this.#chance
    this.#addRoutes()
    const steps = Array.from({ length: ACTIVITY_STEPS }, () => this.#activity())
    const insert = (step: Step, from = 0): number => {
      const at = Math.floor(between(chance, from, steps.length))
      steps.splice(at, 0, step)
      return at
    }
    for (let count = pick(chance, [0, 1, 1, 2, 3]); count > 0; count--) {
      const fault = pick(chance, ['kill', 'kill', 'stop', 'freeze'] as const)
      insert({ kind: 'failover', nodeId: pick(chance, [1, 2, 3]), fault, ms: this.#ms(200, 3500) })
    }
    for (let count = pick(chance, [0, 0, 0, 0, 1, 2]); count > 0; count--)
      insert({ kind: 'add partition', topic: pick(chance, this.#topics).name })
    if (this.#maybe(0.15)) {
      // A transaction that stays open for longer than a current table may lag.
      const at = insert({ kind: 'transaction', writes: this.#writes(), openMs: 20_000, end: pick(chance, ['commit', 'abort'] as const) })
      steps.splice(at + 1, 0, { kind: 'write', writes: this.#writes() })
    }
    for (const reader of this.#readers()) {
      if (this.#maybe(0.7)) steps.unshift(reader)
      else insert(reader)
    }
    for (const route of this.#routes) {
      const { name } = route
      const at = this.#maybe(0.7) ? 0 : Math.floor(between(chance, 0, steps.length))
      steps.splice(at, 0, { kind: 'create route', route })
      if (this.#maybe(0.4)) insert({ kind: 'pause route', name, ms: this.#ms(500, 8000) }, at + 1)
      if (this.#maybe(0.08)) insert({ kind: 'update route', name, filter: this.#filter() }, at + 1)
    }
    return { topics: this.#topics, steps }
  }

  /** Routes lead only to topics with higher numbers, which allows chains, fan-out, merges and duplicates, but no loops. */
  #addRoutes(): void {
    const add = (from: string, to: string): void => {
      const start = this.#maybe(0.25) ? 'latest' : 'earliest'
      this.#routes.push({ name: `route${this.#routes.length}`, from, to, filter: this.#filter(), start })
    }
    for (const [at, { name }] of this.#topics.entries()) {
      const count = at === 0 ? 0 : pick(this.#chance, at === 1 ? [1] : [1, 1, 2])
      for (const from of new Set(Array.from({ length: count }, () => pick(this.#chance, this.#topics.slice(0, at))))) add(from.name, name)
    }
    const { from, to } = pick(this.#chance, this.#routes)
    if (this.#maybe(0.08)) add(from, to)
  }

  #readers(): Step[] {
    return this.#topics.flatMap(({ name: topic, compaction }, at) => {
      const steps: Step[] = []
      if (compaction !== 'none' && this.#maybe(0.7))
        steps.push({ kind: 'open table', table: { name: `table${at}`, topic, filter: this.#maybe(0.5) ? this.#filter() : [] } })
      if (this.#maybe(0.25)) steps.push({ kind: 'start queue', queue: { name: `queue${at}`, topic, filter: this.#filter() } })
      return steps
    })
  }

  #activity(): Step {
    const { kind } = pickWeighted(this.#chance, [
      { kind: 'write', weight: 6 },
      { kind: 'transaction', weight: 2 },
      { kind: 'wait', weight: 3 },
    ] as const)
    if (kind === 'wait') return { kind, ms: this.#ms(100, 2000) }
    if (kind === 'write') return { kind, writes: this.#writes(this.#kafkaTopic) }
    const end = this.#maybe(0.05) ? 'crash' : pick(this.#chance, ['commit', 'commit', 'abort'] as const)
    return { kind, writes: this.#writes(), openMs: pick(this.#chance, [0, 50, 1000]), end }
  }

  /** Most records go to the first topic. Keys start with the number of their topic, so they meet in a merge only after a fan-out. */
  #writes(kafkaTopic?: string): Write[] {
    const chance = this.#chance
    return Array.from({ length: pick(chance, [1, 2, 4, 6]) }, () => {
      const number = this.#maybe(0.65) ? 0 : Math.floor(chance() * this.#topics.length)
      const [id, topic] = [`w${this.#writeCount++}`, `topic${number}`]
      return {
        id,
        topic,
        key: `${number}-${Math.floor(chance() * KEYS_PER_TOPIC)}`,
        value: this.#maybe(0.25) ? null : this.#value(id),
        type: pick(chance, ['order.paid', 'order.sent', 'refund']),
        isFromKafka: topic === kafkaTopic && this.#maybe(0.5),
      }
    })
  }

  #value(id: string): string {
    const chance = this.#chance
    if (this.#maybe(0.02)) return `${id} is not JSON`
    const zone = pick(chance, ['north', 'south'])
    const json = JSON.stringify({
      id,
      region: pick(chance, ['eu', 'eu', 'us', 'asia', null]),
      tags: ['red', 'blue'].filter(() => this.#maybe(0.5)),
      size: { width: pick(chance, [1, 1, 2]) },
      ...(this.#maybe(0.5) ? { 'geo.zone': zone } : { geo: { zone } }),
      items: ['B', 'A'].filter(() => this.#maybe(0.5)).map((sku) => ({ sku })),
    })
    return this.#hasNestedJson && this.#maybe(0.3) ? SCHEMA_PREFIX + json : json
  }

  #filter(): Conditions {
    return pick(this.#chance, this.#hasNestedJson && this.#maybe(0.5) ? NESTED_FILTERS : FILTERS)
  }

  #ms(from: number, to: number): number {
    return Math.round(between(this.#chance, from, to))
  }

  #maybe(probability: number): boolean {
    return this.#chance() < probability
  }
}
