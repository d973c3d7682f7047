/** Seeded random choices. */
import { testRandom } from '../../../controller/raft/random.ts'

export class Choices {
  private readonly next: () => number

  constructor(seed: number) {
    this.next = testRandom(seed)
  }

  below(limit: number): number {
    return Math.floor(this.next() * limit)
  }

  oneIn(count: number): boolean {
    return this.below(count) === 0
  }

  pick<T>(options: readonly T[]): T {
    return options[this.below(options.length)] as T
  }

  list<T>(min: number, max: number, create: () => T): T[] {
    return Array.from({ length: min + this.below(max - min + 1) }, create)
  }

  /** An independent sequence. Its use does not affect later choices of this one. */
  fork(variation = 0): Choices {
    return new Choices(this.below(2 ** 30) + variation)
  }
}
