/**
 * The files and directories behind `MemoryFiles`: their current state, and the state that would survive a crash.
 *
 * A file keeps an undo record for each unsynced change. A directory keeps its synced entries and the changes since the last sync.
 */

import type { Hash } from 'node:crypto'

const SECTOR_BYTES = 512

export type MemoryNode = MemoryDirectory | MemoryFile

/** Splits a path into its components. */
export function partsOf(path: string): string[] {
  return path.split('/').filter((part) => part !== '' && part !== '.')
}

/** Decides which unsynced changes reach the disk in a crash. */
export interface Survival {
  /** Called for each 512-byte sector, each truncation, and each directory with changed entries. Returns true if the change survives. */
  readonly keep: () => boolean
  /**
   * Called for a file that was extended by writes whose data is lost. If it returns true, the file keeps its size and the lost bytes read
   * as zeros. Default: false.
   */
  readonly keepSize?: () => boolean
  /** How many of a directory's `count` unsynced changes survive, oldest first. Default: all or none, as decided by `keep`. */
  readonly keepNames?: (count: number) => number
}

const ALL: Survival = { keep: () => true }

/** Sets a directory entry, or removes it if `node` is undefined. */
type EntryChange = readonly [name: string, node: MemoryNode | undefined]

export class MemoryDirectory {
  readonly #entries = new Map<string, MemoryNode>()
  /** The entries that survive any crash. */
  readonly #synced = new Map<string, MemoryNode>()
  /** The changes since the last sync. They are stored as deltas and not as snapshots, because a directory may have thousands of entries. */
  #changes: (readonly EntryChange[])[] = []

  get entries(): ReadonlyMap<string, MemoryNode> {
    return this.#entries
  }

  /** Adds and removes entries. The changes of one call are atomic in a crash. */
  change(...entryChanges: readonly EntryChange[]): void {
    apply(entryChanges, this.#entries)
    this.#changes.push(entryChanges)
  }

  sync(): void {
    for (const entryChanges of this.#changes) apply(entryChanges, this.#synced)
    this.#changes = []
  }

  usedBytes(): number {
    let bytes = 0
    for (const node of this.entries.values()) bytes += node instanceof MemoryDirectory ? node.usedBytes() : node.sizeBytes
    return bytes
  }

  settleAll(): void {
    for (const node of this.entries.values()) node.settleAll()
  }

  /** Adds the names and bytes to a digest. */
  addTo(hash: Hash): void {
    for (const [name, node] of [...this.entries].sort(([a], [b]) => (a < b ? -1 : 1))) {
      hash.update(`${name}\0`)
      node.addTo(hash)
    }
    hash.update('/')
  }

  afterCrash(survival: Survival): MemoryDirectory {
    const survivor = new MemoryDirectory()
    const changeCount = this.#changes.length
    const kept = survival.keepNames?.(changeCount) ?? (survival.keep() ? changeCount : 0)
    const names = new Map(this.#synced)
    for (const entryChanges of this.#changes.slice(0, kept)) apply(entryChanges, names)
    for (const [name, node] of names) survivor.change([name, node.afterCrash(survival)])
    survivor.sync()
    return survivor
  }
}

function apply(entryChanges: readonly EntryChange[], names: Map<string, MemoryNode>): void {
  for (const [name, node] of entryChanges) {
    if (node === undefined) names.delete(name)
    else names.set(name, node)
  }
}

/** An unsynced change to a file, with the data to undo it. */
export interface Change {
  readonly kind: 'write' | 'truncate'
  readonly position: number
  readonly length: number
  readonly oldSizeBytes: number
  /** The previous bytes at `position`. */
  readonly oldBytes: Buffer
  /** The bytes that the change wrote at `position`. */
  newBytes: Buffer
  isSettled: boolean
  isDurable: boolean
  /** A sync of this change has failed. The kernel then marks its pages clean, so no later sync writes them. */
  hasSyncFailed: boolean
}

export class MemoryFile {
  #bytes = Buffer.alloc(0)
  sizeBytes = 0
  /** The changes that are not synced, oldest first. */
  #changes: Change[] = []

  read(buffer: Buffer, offset: number, length: number, position: number): number {
    return this.#bytes.copy(buffer, offset, Math.min(position, this.sizeBytes), Math.min(position + length, this.sizeBytes))
  }

  /**
   * Writes the buffers at `position`. The file may grow by at most `roomBytes`. At most `lengthMax` bytes are written, to simulate a write
   * that fails partway.
   */
  write(buffers: readonly Buffer[], position: number, roomBytes: number, lengthMax: number): { change: Change; isComplete: boolean } {
    const requestedBytes = buffers.reduce((sum, buffer) => sum + buffer.length, 0)
    const growth = Math.max(0, position + requestedBytes - this.sizeBytes)
    const fitting = growth > roomBytes ? Math.max(0, requestedBytes - (growth - roomBytes)) : requestedBytes
    const length = Math.min(fitting, lengthMax)
    const change = this.#recordChange('write', position, length)
    this.#resize(Math.max(this.sizeBytes, position + length))
    let at = position
    for (const buffer of buffers) at += buffer.copy(this.#bytes, at, 0, Math.max(0, Math.min(buffer.length, position + length - at)))
    change.newBytes = Buffer.from(this.#bytes.subarray(position, position + length))
    return { change, isComplete: length === requestedBytes }
  }

  truncate(sizeBytes: number): Change {
    const change = this.#recordChange('truncate', sizeBytes, Math.max(0, this.sizeBytes - sizeBytes))
    this.#resize(sizeBytes)
    return change
  }

  /** Starts a sync of the changes whose calls have completed so far. `end` makes those changes durable, and `fail` marks them as failed. */
  beginSync(): { end(): void; fail(): void } {
    const covered = this.#changes.filter((change) => change.isSettled && !change.hasSyncFailed)
    return {
      end: () => {
        for (const change of covered) change.isDurable = true
        const firstVolatile = this.#changes.findIndex((change) => !change.isDurable)
        this.#changes.splice(0, firstVolatile < 0 ? this.#changes.length : firstVolatile)
      },
      fail: () => {
        for (const change of covered) change.hasSyncFailed = true
      },
    }
  }

  addTo(hash: Hash): void {
    hash.update(`${this.sizeBytes}\0`).update(this.#bytes.subarray(0, this.sizeBytes))
  }

  settleAll(): void {
    for (const change of this.#changes) change.isSettled = true
  }

  afterCrash(survival: Survival): MemoryFile {
    const survivor = new MemoryFile()
    survivor.#bytes = Buffer.from(this.#bytes.subarray(0, this.sizeBytes))
    survivor.sizeBytes = this.sizeBytes
    for (const change of this.#changes.toReversed()) {
      survivor.#resize(change.oldSizeBytes)
      change.oldBytes.copy(survivor.#bytes, change.position)
    }
    for (const change of this.#changes) survivor.#redo(change, change.isDurable ? ALL : survival)
    return survivor
  }

  #redo(change: Change, { keep, keepSize }: Survival): void {
    if (change.kind === 'truncate') {
      if (keep()) this.#resize(change.position)
      return
    }
    const end = change.position + change.length
    for (let at = change.position; at < end;) {
      const sectorEnd = Math.min(end, (Math.floor(at / SECTOR_BYTES) + 1) * SECTOR_BYTES)
      if (keep()) {
        this.#resize(Math.max(this.sizeBytes, sectorEnd))
        change.newBytes.copy(this.#bytes, at, at - change.position, sectorEnd - change.position)
      }
      at = sectorEnd
    }
    if (this.sizeBytes < end && keepSize?.() === true) this.#resize(end)
  }

  #recordChange(kind: Change['kind'], position: number, length: number): Change {
    const oldBytes = Buffer.from(this.#bytes.subarray(Math.min(position, this.sizeBytes), Math.min(position + length, this.sizeBytes)))
    const change: Change = {
      kind,
      position,
      length,
      oldSizeBytes: this.sizeBytes,
      oldBytes,
      newBytes: Buffer.alloc(0),
      isSettled: false,
      isDurable: false,
      hasSyncFailed: false,
    }
    this.#changes.push(change)
    return change
  }

  #resize(sizeBytes: number): void {
    if (sizeBytes > this.#bytes.length) {
      const grown = Buffer.alloc(Math.max(sizeBytes, this.#bytes.length * 2))
      this.#bytes.copy(grown, 0, 0, this.sizeBytes)
      this.#bytes = grown
    } else if (sizeBytes < this.sizeBytes) {
      this.#bytes.fill(0, sizeBytes, this.sizeBytes)
    }
    this.sizeBytes = sizeBytes
  }
}
