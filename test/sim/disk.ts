/**
 * The disk of a node, which persists across restarts: its files and its controller's quorum store.
 *
 * Fault model: operations take time, and a disk may become slow or hang. All writes survive a process kill. After a power loss, each
 * unsynced sector survives or not at random. The quorum store writes batches atomically, like LevelDB's log, so an in-flight batch survives
 * completely or not at all. A disk may be wiped, or replaced by an earlier image of itself.
 */
import { MemoryRaftStore } from '../../controller/quorum/memory-raft-store.ts'
import type { Snapshot } from '../../controller/raft/messages.ts'
import type { RaftChange, RaftState, RaftStore } from '../../controller/quorum/raft-store.ts'
import { MemoryFiles } from '../../testing/memory-files.ts'
import type { SimProcess } from './process.ts'
import type { Chance } from '../support/random.ts'

/** Maximum latency in milliseconds, by operation. Other operations complete immediately. */
const SLOW: ReadonlyMap<string, number> = new Map([
  ['write', 0.5],
  ['datasync', 4],
  ['truncate', 2],
  ['save', 5],
])

/** A point-in-time copy of a disk. */
export interface DiskImage {
  readonly files: MemoryFiles
  readonly quorum: RaftState
}

export class SimDisk {
  readonly #chance: Chance
  files: MemoryFiles
  #store = new MemoryRaftStore()
  /** The process that currently uses the disk. */
  #process: SimProcess | undefined
  /** In-flight writes to the quorum store. */
  readonly #saving = new Set<() => Promise<void>>()
  /** Factor by which the latency of disk operations is multiplied. The slow disk fault raises it. */
  slowness = 1
  /** Additional latency of each fsync of a file (`datasync`), and of each write to the quorum store (`save`). */
  extraMs: Readonly<Partial<Record<string, number>>> = {}
  /** Called when a disk operation with simulated latency completes, so that the simulation can add it to its trace. */
  onOperation: (operation: string) => void = () => {}

  constructor(chance: Chance) {
    this.#chance = chance
    this.files = new MemoryFiles({ pause: (operation) => this.#take(operation) })
  }

  /** Attaches the disk to a process, and returns the Raft store for that process to use. */
  use(process: SimProcess): RaftStore {
    this.#process = process
    return this.#storeOf(process)
  }

  /** Updates the disk after its process was killed. All writes survive, including unsynced ones. */
  killed(): void {
    this.#process = undefined
    this.files = this.files.kill()
    // In-flight writes have reached the kernel, so they survive.
    this.#settleSaves(() => true)
  }

  /** Simulates a power loss. With `isAllLost`, all unsynced data is lost; otherwise a random part of it survives. */
  powerLost(isAllLost: boolean = this.#chance() < 0.3): void {
    this.#process = undefined
    this.files = this.files.crash(() => !isAllLost && this.#chance() < 0.5)
    this.#settleSaves(() => this.#chance() < 0.5 && !isAllLost)
  }

  /** Erases the disk. */
  wiped(): void {
    this.files.kill()
    this.files = new MemoryFiles({ pause: (operation) => this.#take(operation) })
    this.#store = new MemoryRaftStore()
    this.#saving.clear()
  }

  /** Takes a backup of the disk. */
  async image(): Promise<DiskImage> {
    return { files: this.files.copy(), quorum: await this.#store.load() }
  }

  /** Replaces the disk's contents with an image. No process may be using the disk. */
  restored({ files, quorum }: DiskImage): void {
    this.files.kill()
    this.files = files.copy()
    this.#store = new MemoryRaftStore(quorum)
    this.#saving.clear()
  }

  /** Flips one bit of a file, to simulate silent corruption. */
  async flip(path: string, position: number): Promise<void> {
    const handle = await this.files.open(path, 'readWrite')
    const byte = Buffer.alloc(1)
    await handle.read(byte, 0, 1, position)
    await handle.write([Buffer.from([(byte[0] as number) ^ 0x10])], position)
    await handle.datasync()
    await handle.close()
  }

  #take(operation: string): Promise<void> {
    const slowMs = SLOW.get(operation)
    const process = this.#process
    if (slowMs === undefined || process === undefined) return Promise.resolve()
    return new Promise((resolve) => {
      process.time.after(this.slowness * slowMs * this.#chance() + (this.extraMs[operation] ?? 0), () => {
        this.onOperation(operation)
        process.run(resolve)
      })
    })
  }

  #settleSaves(isKept: () => boolean): void {
    for (const save of this.#saving) if (isKept()) void save()
    this.#saving.clear()
  }

  #storeOf(process: SimProcess): RaftStore {
    const store = this.#store
    const write = async (change: () => Promise<void>): Promise<void> => {
      // Pending microtasks still run after a process has died. Their writes must not be applied at the next crash.
      if (process.isAlive) this.#saving.add(change)
      await this.#take('save')
      // If the process died during the write, never resolve: the simulated kill or power loss has already applied or discarded the write.
      if (!process.isAlive || !this.#saving.delete(change)) return new Promise<never>(() => {})
      await change()
    }
    return {
      load: (): Promise<RaftState> => store.load(),
      save: (change: RaftChange) => write(() => store.save(change)),
      saveSnapshot: (snapshot: Snapshot, options) => write(() => store.saveSnapshot(snapshot, options)),
      reset: (generation) => write(() => store.reset(generation)),
      close: async () => {},
    }
  }
}
