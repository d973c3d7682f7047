/** The result of comparing an outcome with the reference model. */
import type { Entry } from './outcome.ts'

export interface Violation {
  /** A stable name, by which violations are counted. */
  readonly kind: string
  readonly message: string
}

export type Counts = Record<string, number>

export class Verdict {
  readonly violations: Violation[] = []
  /** How much was compared, for example `tables exact` or `route tables excused`. */
  readonly counts: Counts = {}

  fail(kind: string, message: string): void {
    this.violations.push({ kind, message })
  }

  count(name: string, amount = 1): void {
    this.counts[name] = (this.counts[name] ?? 0) + amount
  }

  /** Runs a comparison and counts it, unless it finds a violation. It returns `empty` if there was nothing to compare. */
  compare(subject: string, comparison: () => 'exact' | 'excused' | 'empty'): void {
    const before = this.violations.length
    const result = comparison()
    if (result !== 'empty' && this.violations.length === before) this.count(`${subject} ${result}`)
  }
}

export function addCounts(sum: Counts, part: Counts): Counts {
  for (const [name, amount] of Object.entries(part)) sum[name] = (sum[name] ?? 0) + amount
  return sum
}

export function describeEntry(topic: string, { partition, offset, key, value, headers }: Entry): string {
  return `${topic}/${partition}/${offset} (${value === null ? 'tombstone' : 'record'} ${headers['id'] ?? 'without id'} of key ${key})`
}

/** Describes each of `keys` whose value differs. */
export function differences(keys: Iterable<string>, expected: ReadonlyMap<string, string>, actual: ReadonlyMap<string, string>): string[] {
  const idOf = (value: string | undefined): string => /w\d+/.exec(value ?? '')?.[0] ?? 'absent'
  return [...new Set(keys)]
    .filter((key) => expected.get(key) !== actual.get(key))
    .map((key) => `key ${key} is ${idOf(actual.get(key))}, expected ${idOf(expected.get(key))}`)
}
