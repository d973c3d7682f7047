/**
 * A data directory's `salvaged/`: copies of records that a follower had to truncate although they may have been acknowledged. Each file has
 * the format of a segment, and stays until an operator removes it.
 */
import { readLastOffset } from '../protocol/records/batch-header.ts'
import { splitBatches } from '../protocol/records/batch-reader.ts'
import { totalBytes } from '../protocol/bytes/buffers.ts'
import { TidemarkError } from '../protocol/errors.ts'
import { replaceFileWith } from '../runtime/atomic-file.ts'
import type { FileHandle, Runtime, Timer } from '../runtime/runtime.ts'
import { makeDurableDirectory, withStorageErrors } from './directory/data-dir-files.ts'
import { asideName, LOG_SUFFIX } from './file-names.ts'
import type { PartitionLog } from './partition-log.ts'

const SALVAGE_DIRECTORY = 'salvaged'
const READ_BYTES = 1024 * 1024
/** The interval of the check for files that an operator has removed. */
const REFRESH_MS = 2000

export class Salvage {
  readonly #directory: string
  readonly #runtime: Runtime
  readonly #diskMinFreeBytes: number
  #paths: readonly string[] = []
  #timer: Timer | undefined
  #isClosed = false

  constructor(dataDir: string, runtime: Runtime, diskMinFreeBytes: number) {
    this.#directory = `${dataDir}/${SALVAGE_DIRECTORY}`
    this.#runtime = runtime
    this.#diskMinFreeBytes = diskMinFreeBytes
  }

  /** The files with salvaged records. */
  get paths(): readonly string[] {
    return this.#paths
  }

  /** Lists the files, and repeats that periodically while there are any. Never rejects. */
  async refresh(): Promise<void> {
    const { files, timers, log } = this.#runtime
    try {
      const names = (await files.stat(this.#directory)) === undefined ? [] : await files.list(this.#directory)
      this.#paths = names.flatMap((name) => (name.endsWith(LOG_SUFFIX) ? `${this.#directory}/${name}` : [])).sort()
    } catch (error) {
      log.debug('salvage.not-listed', { error })
    }
    this.#timer?.cancel()
    if (this.#paths.length > 0 && !this.#isClosed) this.#timer = timers.after(REFRESH_MS, () => void this.refresh())
  }

  /** Durably copies the batches of a log from `offset` on. Nothing may be appended meanwhile. Throws `DISK_FULL` if they do not fit. */
  async save(log: PartitionLog, offset: number): Promise<void> {
    const { files } = this.#runtime
    const { topic, partition, topicId, latestEpoch, logEndOffset: endOffset } = log
    // The name identifies the records, so that a repeated attempt replaces only its own file.
    const label = `${partition}.${offset}-${endOffset - 1}.${latestEpoch}.${topicId.slice(0, 6)}`
    const name = asideName(topic, label, LOG_SUFFIX)
    await log.flush()
    await withStorageErrors(this.#directory, async () => {
      await makeDurableDirectory(files, this.#directory)
      const missingBytes = log.estimateBytesFrom(offset) + this.#diskMinFreeBytes - (await files.freeBytes(this.#directory))
      if (missingBytes > 0) throw new TidemarkError('DISK_FULL', `${this.#directory} needs ${missingBytes} more bytes of free space`)
      await replaceFileWith(files, this.#directory, name, (handle) => this.#copy(log, offset, handle))
      await files.syncDirectory(this.#directory)
    })
    this.#runtime.log.warn('replica.salvaged', { topic, partition, offset, endOffset, path: `${this.#directory}/${name}` })
    await this.refresh()
  }

  close(): void {
    this.#isClosed = true
    this.#timer?.cancel()
  }

  /** Copies up to the end of the log, or up to the first corruption, which a retry could not read either. */
  async #copy(log: PartitionLog, from: number, handle: FileHandle): Promise<void> {
    const { topic, partition, logEndOffset } = log
    for (let offset = from, position = 0; offset < logEndOffset;) {
      const read = await log.read(offset, READ_BYTES, logEndOffset).catch((error: unknown) => {
        if (!TidemarkError.is(error) || error.code !== 'CORRUPT_LOG') throw error
        this.#runtime.log.warn('salvage.incomplete', { topic, partition, offset, error })
        return []
      })
      const last = read.flatMap(splitBatches).at(-1)
      if (last === undefined) return
      offset = readLastOffset(last) + 1
      await handle.write(read, position)
      position += totalBytes(read)
    }
  }
}
