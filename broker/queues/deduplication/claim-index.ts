/**
 * A multimap from 32-bit hashes to page slots, with open addressing in typed arrays. A `Map` would need three times the memory, and would
 * pause the node while it rehashes millions of entries. Pure.
 */

/** The index is split into `2 ** SHARD_BITS` tables that are resized separately. */
const SHARD_BITS = 6
const CAPACITY_MIN = 8

interface Table {
  /** Pairs of a hash and its slot plus one. An empty pair has the slot 0. */
  cells: Uint32Array
  count: number
}

export class ClaimIndex {
  readonly #tables: (Table | undefined)[] = []

  slotsOf(hash: number): number[] {
    const { cells } = this.#tableOf(hash)
    const slots: number[] = []
    for (let at = homeOf(cells, hash); cells[at + 1] !== 0; at = after(cells, at))
      if (cells[at] === hash) slots.push((cells[at + 1] as number) - 1)
    return slots
  }

  add(hash: number, slot: number): void {
    const table = this.#tableOf(hash)
    if (++table.count * 3 > table.cells.length) resize(table, table.cells.length * 2)
    insert(table.cells, hash, slot + 1)
  }

  /** The entry must exist. */
  delete(hash: number, slot: number): void {
    const table = this.#tableOf(hash)
    const { cells } = table
    let at = homeOf(cells, hash)
    while (cells[at] !== hash || cells[at + 1] !== slot + 1) at = after(cells, at)
    cells[at + 1] = 0
    // A lookup ends at the first empty cell, so insert the entries behind the new gap again.
    for (at = after(cells, at); cells[at + 1] !== 0; at = after(cells, at)) {
      const value = cells[at + 1] as number
      cells[at + 1] = 0
      insert(cells, cells[at] as number, value)
    }
    if (--table.count * 16 < cells.length && cells.length > 2 * CAPACITY_MIN) resize(table, cells.length / 2)
  }

  #tableOf(hash: number): Table {
    return (this.#tables[hash >>> (32 - SHARD_BITS)] ??= { cells: new Uint32Array(2 * CAPACITY_MIN), count: 0 })
  }
}

function homeOf(cells: Uint32Array, hash: number): number {
  return (hash << 1) & (cells.length - 1)
}

function after(cells: Uint32Array, at: number): number {
  return (at + 2) & (cells.length - 1)
}

function insert(cells: Uint32Array, hash: number, value: number): void {
  let at = homeOf(cells, hash)
  while (cells[at + 1] !== 0) at = after(cells, at)
  cells[at] = hash
  cells[at + 1] = value
}

function resize(table: Table, length: number): void {
  const { cells } = table
  table.cells = new Uint32Array(length)
  for (let at = 0; at < cells.length; at += 2) if (cells[at + 1] !== 0) insert(table.cells, cells[at] as number, cells[at + 1] as number)
}
