/**
 * Breadth-first search over the states of a model. Each reachable state is visited once, nearest first, so the path to the first violation
 * is a shortest one.
 *
 * A state is a list of integers whose meaning the model defines. Visited states are stored and compared in full, so a hash collision cannot
 * hide a state.
 */

export interface Model {
  readonly roots: readonly (readonly number[])[]
  /** Maps all equivalent states to one of them, so that the search visits only that one. */
  canonical(state: readonly number[]): readonly number[]
  /** Calls `reach` with each possible event and the resulting state. `wrong` is the invariant that the event itself violated, if any. */
  expand(state: readonly number[], reach: (event: number, next: readonly number[], wrong?: string) => void): void
  /** Returns the invariant that the state violates, if any. */
  violation(state: readonly number[]): string | undefined
  describeEvent(event: number): string
  describeState(state: readonly number[]): string
}

export interface Outcome {
  readonly states: number
  readonly transitions: number
  /** Number of events on the shortest path from an initial state to the farthest visited state. */
  readonly depth: number
  /** True if all reachable states were explored. */
  readonly isComplete: boolean
  readonly violation: { readonly rule: string; readonly path: readonly string[] } | undefined
}

export function search(model: Model, statesMax: number): Outcome {
  const visited = new Visited()
  const found: Violation[] = []
  let transitions = 0
  const visit = (state: readonly number[], from: number): void => {
    if (!visited.add(model.canonical(state), from)) return
    const rule = model.violation(state)
    if (rule !== undefined) found.push({ rule, at: visited.count - 1, isEvent: false })
  }
  for (const root of model.roots) visit(root, -1)
  let at = 0
  for (; at < visited.count && visited.count < statesMax && found.length === 0; at++) {
    const from = at
    model.expand(visited.state(from), (_event, next, wrong) => {
      transitions++
      if (wrong === undefined) visit(next, from)
      else found.push({ rule: wrong, at: from, isEvent: true })
    })
  }
  const [first] = found
  return {
    states: visited.count,
    transitions,
    depth: visited.path(visited.count - 1).length - 1,
    isComplete: at === visited.count && first === undefined,
    violation: first && replay(model, visited, first),
  }
}

interface Violation {
  readonly rule: string
  /** The number of the state that violates the invariant or, if `isEvent` is true, of the state in which the violating event occurs. */
  readonly at: number
  readonly isEvent: boolean
}

/**
 * Builds the trace to a violation by replaying its events. The states are not mapped through `canonical`, which may rename nodes, so node
 * ids are consistent across the trace and the violation message.
 */
function replay(model: Model, visited: Visited, { at, isEvent, rule }: Violation): NonNullable<Outcome['violation']> {
  const path = visited.path(at).map((number) => visited.state(number).join())
  let state = model.roots.find((root) => model.canonical(root).join() === path[0]) as readonly number[]
  let broken: string | undefined
  const lines = [model.describeState(state)]
  const advance = (isNext: (next: readonly number[], wrong: string | undefined) => boolean): void => {
    let step: { event: number; next: readonly number[] } | undefined
    model.expand(state, (event, next, wrong) => {
      if (step !== undefined || !isNext(next, wrong)) return
      step = { event, next }
      broken = wrong
    })
    if (step === undefined) throw new Error(`cannot replay the path to "${rule}"`)
    state = step.next
    lines.push(`${(lines.length + 1) / 2}. ${model.describeEvent(step.event)}`, model.describeState(state))
  }
  for (const expected of path.slice(1)) advance((next) => model.canonical(next).join() === expected)
  if (isEvent) advance((_next, wrong) => wrong !== undefined)
  return { rule: broken ?? model.violation(state) ?? rule, path: lines }
}

/** The visited states, numbered in order of discovery, each with the state from which it was first reached. */
class Visited {
  /** All states, concatenated. */
  #cells = new Int32Array(1 << 20)
  /** Start of each state in `#cells`, plus a final entry for the end. */
  #starts = new Float64Array(1 << 16)
  #parents = new Int32Array(1 << 16)
  /** Hash table with open addressing. A slot holds a state number plus one, or 0 if it is free. */
  #table = new Int32Array(1 << 18)
  count = 0

  /** Adds a state that was reached from state number `parent`. Returns false if it was already visited. */
  add(state: readonly number[], parent: number): boolean {
    if (this.count * 2 >= this.#table.length) this.#growTable()
    let slot = hashOf(state) & (this.#table.length - 1)
    for (;;) {
      const known = this.#table[slot] as number
      if (known === 0) break
      if (this.#isSame(known - 1, state)) return false
      slot = (slot + 1) & (this.#table.length - 1)
    }
    const number = this.count++
    this.#table[slot] = number + 1
    this.#ensureCapacity(state.length)
    const start = this.#starts[number] as number
    for (let at = 0; at < state.length; at++) this.#cells[start + at] = state[at] as number
    this.#starts[number + 1] = start + state.length
    this.#parents[number] = parent
    return true
  }

  state(number: number): number[] {
    return Array.from(this.#cells.subarray(this.#starts[number], this.#starts[number + 1]))
  }

  /** Returns the state numbers from the root to the given state. */
  path(number: number): number[] {
    const path: number[] = []
    for (let at = number; at >= 0; at = this.#parents[at] as number) path.push(at)
    return path.reverse()
  }

  #isSame(number: number, state: readonly number[]): boolean {
    const start = this.#starts[number] as number
    if ((this.#starts[number + 1] as number) - start !== state.length) return false
    for (let at = 0; at < state.length; at++) if (this.#cells[start + at] !== state[at]) return false
    return true
  }

  #ensureCapacity(length: number): void {
    if (this.count + 2 > this.#starts.length) {
      this.#starts = grown(this.#starts, new Float64Array(this.#starts.length * 2))
      this.#parents = grown(this.#parents, new Int32Array(this.#parents.length * 2))
    }
    const end = (this.#starts[this.count - 1] as number) + length
    if (end > this.#cells.length) this.#cells = grown(this.#cells, new Int32Array(this.#cells.length * 2))
  }

  #growTable(): void {
    const table = new Int32Array(this.#table.length * 2)
    for (let number = 0; number < this.count; number++) {
      let slot = hashOf(this.#cells.subarray(this.#starts[number], this.#starts[number + 1])) & (table.length - 1)
      while (table[slot] !== 0) slot = (slot + 1) & (table.length - 1)
      table[slot] = number + 1
    }
    this.#table = table
  }
}

function grown<Cells extends Int32Array | Float64Array>(from: Cells, to: Cells): Cells {
  to.set(from)
  return to
}

/** Hashes a list of integers with Murmur3. */
function hashOf(numbers: ArrayLike<number>): number {
  let hash = numbers.length
  for (let at = 0; at < numbers.length; at++) {
    let mixed = Math.imul(numbers[at] as number, 0xcc9e2d51)
    mixed = Math.imul((mixed << 15) | (mixed >>> 17), 0x1b873593)
    hash ^= mixed
    hash = Math.imul((hash << 13) | (hash >>> 19), 5) + 0xe6546b64
  }
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b)
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35)
  return (hash ^ (hash >>> 16)) >>> 0
}
