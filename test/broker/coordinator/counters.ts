/** A minimal coordinator state: one counter per key, which requests increment. */
import type { Decision, Entity, EntityKind } from '../../../broker/coordinator/shard.ts'

export interface CounterRecord {
  readonly key: string
  /** The value of the counter, or null if the counter was deleted. */
  readonly value: number | null
}

export class Counter implements Entity<CounterRecord> {
  readonly key: string
  writtenOffset = 0
  changedOffset = 0
  countedBytes = 0
  value = 0
  /** The last change time that the shard reported. */
  changedAtMs: number | undefined
  isDismissed = false

  constructor(key: string) {
    this.key = key
  }

  get isGone(): boolean {
    return this.value === 0
  }

  get memoryBytes(): number {
    return 100 + this.value
  }

  apply({ value }: CounterRecord): void {
    this.value = value ?? 0
  }

  changed(nowMs: number): void {
    this.changedAtMs = nowMs
  }

  abortRequests(): void {
    this.isDismissed = true
  }

  /** Increments the counter by `count`. The response is the new value. */
  add(count: number): Decision<CounterRecord, number> {
    return { records: [{ key: this.key, value: this.value + count }], respond: () => this.value }
  }

  remove(): Decision<CounterRecord, number> {
    return { records: [{ key: this.key, value: null }], respond: () => this.value }
  }

  read(): Decision<CounterRecord, number> {
    return { records: [], respond: () => this.value }
  }
}

export const COUNTERS: EntityKind<Counter, CounterRecord> = {
  noun: 'counter',
  plural: 'counters',
  create: (key) => new Counter(key),
  keyOf: ({ key }) => key,
  subjectOf: ({ key }) => key.charAt(0),
  encode: ({ key, value }) => ({ key: Buffer.from(key), value: value === null ? null : Buffer.from(String(value)) }),
  decode: (key, value) => ({ key: String(key), value: value && Number(value) }),
}
