/**
 * Chooses the directory of a partition, including on case-insensitive file systems (the default on macOS and Windows).
 *
 * A partition uses `<topic>-<partition>`. If that path resolves to the directory of a topic whose name differs only in case, the partition
 * gets an alternate name, and keeps it until it is deleted. A case-sensitive file system never needs an alternate name.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Files } from '../../runtime/runtime.ts'
import { ALTERNATE_MARK, alternateDirectoryName, partitionDirectoryName } from '../file-names.ts'
import { type PartitionFile, readPartitionFile } from './partition-directory.ts'

export interface Location {
  readonly name: string
  readonly path: string
  /**
   * Reads the directory's `partition.json`, which identifies the partition stored there. Rejects with `CORRUPT_LOG` if that file is
   * damaged.
   */
  readonly owner: () => Promise<PartitionFile | undefined>
}

export class DirectoryNames {
  readonly #files: Files
  readonly #root: string
  /** The directory names that may have been created to avoid a collision between topics that differ only in case. */
  readonly #alternates: Set<string>
  /** The most recently queued operation for each lower-cased directory name. Operations on names that could collide run one at a time. */
  readonly #pending = new Map<string, Promise<unknown>>()

  /** `root` is the directory that contains the partition directories, and `names` lists its entries. */
  constructor(files: Files, root: string, names: readonly string[]) {
    this.#files = files
    this.#root = root
    this.#alternates = new Set(names.filter((name) => name.includes(ALTERNATE_MARK)))
  }

  /**
   * Runs `work` with the location of the partition's directory, which `work` may create or remove. Calls for names that differ only in case
   * run one at a time.
   */
  async use<Result>(topic: string, partition: number, work: (location: Location) => Promise<Result>): Promise<Result> {
    const key = partitionDirectoryName(topic, partition).toLowerCase()
    const run = async (): Promise<Result> => work(await this.#locate(topic, partition))
    const result = this.#pending.get(key)?.then(run, run) ?? run()
    this.#pending.set(key, result)
    try {
      return await result
    } finally {
      if (this.#pending.get(key) === result) this.#pending.delete(key)
    }
  }

  async #locate(topic: string, partition: number): Promise<Location> {
    if (this.#alternates.size > 0) {
      const alternate = this.#locationOf(alternateDirectoryName(topic, partition))
      if (this.#alternates.has(alternate.name) && (await this.#files.stat(alternate.path)) !== undefined) return alternate
      this.#alternates.delete(alternate.name)
    }
    const plain = this.#locationOf(partitionDirectoryName(topic, partition))
    if (!(await this.#belongsToCaseVariant(plain, topic))) return plain
    const alternate = this.#locationOf(alternateDirectoryName(topic, partition))
    this.#alternates.add(alternate.name)
    return alternate
  }

  async #belongsToCaseVariant({ name, owner }: Location, topic: string): Promise<boolean> {
    try {
      const other = (await owner())?.topic ?? topic
      return other !== topic && other.toLowerCase() === topic.toLowerCase()
    } catch (error) {
      if (!TidemarkError.is(error) || error.code !== 'CORRUPT_LOG') throw error
      // `partition.json` is damaged, so use the directory listing instead. Case-insensitive file systems preserve case, so the exact name
      // is missing from the listing if the directory belongs to the other topic.
      return !(await this.#files.list(this.#root)).includes(name)
    }
  }

  #locationOf(name: string): Location {
    const path = `${this.#root}/${name}`
    let owner: Promise<PartitionFile | undefined> | undefined
    return { name, path, owner: () => (owner ??= readPartitionFile(this.#files, path)) }
  }
}
