/**
 * An in-memory implementation of `Files`, for `tidemark/testing` and for tidemark's own tests.
 *
 * The fault model:
 * - `inject` makes a write, truncation or datasync fail with any error code.
 * - When the disk is full (`capacityBytes`), a write stores only the prefix that fits.
 * - After a failed datasync, the affected writes are never made durable by a later one, as in real kernels.
 * - `crash` simulates a power loss: file content without `datasync` and directory entries without `syncDirectory` are lost. Its `keep`
 *   function can let individual unsynced 512-byte sectors and directories survive, as on real disks.
 * - `kill` simulates a process crash, which keeps unsynced data.
 *
 * `crash` and `kill` return the files as the next process would find them. The old instance is then dead: calls on it never settle.
 */
import { createHash } from 'node:crypto'
import type { DirectoryLock, FileHandle, Files, FileStat, OpenMode } from '../runtime/runtime.ts'
import { type Fault, FaultQueue, failure, type FileOperation } from './memory-faults.ts'
import { MemoryHandle } from './memory-handle.ts'
import { MemoryDirectory, MemoryFile, type MemoryNode, partsOf, type Survival } from './memory-tree.ts'

export interface MemoryFilesOptions {
  /** The capacity of the simulated disk. Default: no limit. */
  readonly capacityBytes?: number
  /**
   * Simulates I/O latency: each file operation waits for the returned promise, so that operations overlap as they do on a disk. Default:
   * the next microtask.
   */
  readonly pause?: (operation: FileOperation) => Promise<void>
}

const UNLIMITED = Number.MAX_SAFE_INTEGER

export class MemoryFiles implements Files {
  capacityBytes: number
  /** The number of calls of each operation. */
  readonly counts: Map<FileOperation, number> = new Map()
  readonly #pause: (operation: FileOperation) => Promise<void>
  #root = new MemoryDirectory()
  readonly #locks = new Set<string>()
  readonly #faults = new FaultQueue()
  #isDead = false
  #openHandleCount = 0

  constructor(options: MemoryFilesOptions = {}) {
    this.capacityBytes = options.capacityBytes ?? UNLIMITED
    this.#pause = options.pause ?? (() => Promise.resolve())
  }

  /** True after `crash` or `kill`. Internal. */
  get isDead(): boolean {
    return this.#isDead
  }

  get openHandleCount(): number {
    return this.#openHandleCount
  }

  get usedBytes(): number {
    return this.#root.usedBytes()
  }

  /** Makes a future call fail. */
  inject(fault: Fault): void {
    this.#faults.add(fault)
  }

  /**
   * Simulates a power loss, and returns the files as the next process finds them. `keep` decides which unsynced changes survive. Default:
   * none.
   */
  crash(keep: () => boolean = () => false): MemoryFiles {
    this.#isDead = true
    return this.imageAfterCrash({ keep })
  }

  /** A snapshot of the files after a power loss at this moment. This instance remains usable. Internal. */
  imageAfterCrash(survival: Survival, pause: MemoryFilesOptions['pause'] = this.#pause): MemoryFiles {
    return this.#with(this.#root.afterCrash(survival), pause)
  }

  /** A digest of all file names and contents. Internal. */
  digest(): string {
    const hash = createHash('sha1')
    this.#root.addTo(hash)
    return hash.digest('base64')
  }

  /**
   * Simulates a process crash, and returns the files as the next process finds them: all data is present, and unsynced data is still
   * unsynced.
   */
  kill(): MemoryFiles {
    this.#isDead = true
    this.#root.settleAll()
    return this.#with(this.#root)
  }

  /** A snapshot of the current files, like a backup. */
  copy(): MemoryFiles {
    return this.imageAfterCrash({ keep: () => true })
  }

  async open(path: string, mode: OpenMode): Promise<FileHandle> {
    await this.enter('open', path)
    const { parent, name } = this.#parentOf(path)
    let file = parent.entries.get(name)
    if (file === undefined && mode === 'create') {
      file = new MemoryFile()
      parent.change([name, file])
    }
    if (file === undefined) throw failure('ENOENT', path)
    if (file instanceof MemoryDirectory) throw failure('EISDIR', path)
    this.#openHandleCount++
    return new MemoryHandle(this, path, file, mode !== 'read', () => this.#openHandleCount--)
  }

  async list(path: string): Promise<string[]> {
    await this.enter('list', path)
    return [...this.#directory(path).entries.keys()]
  }

  async stat(path: string): Promise<FileStat | undefined> {
    await this.#settle('read')
    const node = this.#find(path)
    if (node === undefined) return undefined
    return node instanceof MemoryDirectory
      ? { isDirectory: true, sizeBytes: 0, modifiedMs: 0 }
      : { isDirectory: false, sizeBytes: node.sizeBytes, modifiedMs: 0 }
  }

  async makeDirectory(path: string): Promise<void> {
    await this.enter('makeDirectory', path)
    let directory = this.#root
    for (const name of partsOf(path)) {
      let next = directory.entries.get(name)
      if (next instanceof MemoryFile) throw failure('EEXIST', path)
      if (next === undefined) {
        next = new MemoryDirectory()
        directory.change([name, next])
      }
      directory = next
    }
  }

  async rename(from: string, to: string): Promise<void> {
    await this.enter('rename', from)
    const source = this.#parentOf(from)
    const target = this.#parentOf(to)
    const node = source.parent.entries.get(source.name)
    if (node === undefined) throw failure('ENOENT', from)
    if (source.parent === target.parent) source.parent.change([source.name, undefined], [target.name, node])
    else {
      source.parent.change([source.name, undefined])
      target.parent.change([target.name, node])
    }
  }

  async remove(path: string): Promise<void> {
    await this.enter('remove', path)
    this.#unlink(path)
  }

  async removeTree(path: string): Promise<void> {
    await this.enter('remove', path)
    this.#unlink(path)
  }

  async syncDirectory(path: string): Promise<void> {
    await this.enter('syncDirectory', path)
    // A crash can happen between the end of `enter` and this line. Its image lacks the entries, so the sync must not succeed.
    if (this.#isDead) return new Promise(() => {})
    this.#directory(path).sync()
  }

  async freeBytes(path: string): Promise<number> {
    await this.enter('freeBytes', path)
    return this.roomBytes()
  }

  async totalBytes(path: string): Promise<number> {
    await this.enter('totalBytes', path)
    return this.capacityBytes
  }

  async lock(path: string): Promise<DirectoryLock> {
    await this.#settle('open')
    this.#parentOf(path)
    if (this.#locks.has(path)) throw Object.assign(new Error(`${path} is held by this process`), { code: 'ELOCKED' })
    this.#locks.add(path)
    return {
      release: async () => {
        this.#locks.delete(path)
      },
    }
  }

  /** Starts a call: counts it, waits for its simulated latency, and throws an injected fault if one applies. Internal. */
  async enter(operation: FileOperation, path: string): Promise<void> {
    const fault = this.takeFault(operation, path)
    await this.#settle(operation)
    if (fault !== undefined) throw failure(fault.code, path)
  }

  /** Counts a call, and returns the injected fault that applies to it. Internal. */
  takeFault(operation: FileOperation, path: string): Fault | undefined {
    this.counts.set(operation, (this.counts.get(operation) ?? 0) + 1)
    return this.#faults.take(operation, path)
  }

  /** Waits for a call's simulated latency. Never resolves on a dead instance. Internal. */
  async settle(operation: FileOperation): Promise<void> {
    await this.#settle(operation)
  }

  /** The free space in bytes. Internal. */
  roomBytes(): number {
    return this.capacityBytes === UNLIMITED ? UNLIMITED : Math.max(0, this.capacityBytes - this.usedBytes)
  }

  #with(root: MemoryDirectory, pause = this.#pause): MemoryFiles {
    const files = new MemoryFiles({ capacityBytes: this.capacityBytes, pause })
    files.#root = root
    return files
  }

  async #settle(operation: FileOperation): Promise<void> {
    await this.#pause(operation)
    if (this.#isDead) await new Promise<never>(() => {})
  }

  #unlink(path: string): void {
    const { parent, name } = this.#parentOf(path, true)
    if (parent?.entries.has(name) === true) parent.change([name, undefined])
  }

  #find(path: string): MemoryNode | undefined {
    let node: MemoryNode | undefined = this.#root
    for (const name of partsOf(path)) node = node instanceof MemoryDirectory ? node.entries.get(name) : undefined
    return node
  }

  #directory(path: string): MemoryDirectory {
    const node = this.#find(path)
    if (node === undefined) throw failure('ENOENT', path)
    if (!(node instanceof MemoryDirectory)) throw failure('ENOTDIR', path)
    return node
  }

  #parentOf(path: string): { parent: MemoryDirectory; name: string }
  #parentOf(path: string, allowMissing: true): { parent: MemoryDirectory | undefined; name: string }
  #parentOf(path: string, allowMissing = false): { parent: MemoryDirectory | undefined; name: string } {
    const parts = partsOf(path)
    const name = parts.pop() ?? ''
    const parent = this.#find(parts.join('/'))
    if (parent instanceof MemoryDirectory) return { parent, name }
    if (allowMissing) return { parent: undefined, name }
    throw failure(parent === undefined ? 'ENOENT' : 'ENOTDIR', path)
  }
}
