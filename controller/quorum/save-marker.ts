/**
 * A file outside the Raft store that holds the number of the store's latest save. It reveals that the store's whole directory was replaced
 * by an older copy, which is consistent in itself.
 *
 * The content is a uint32 CRC-32C of the rest and a uint48 save number, overwritten in place. The number is a lower bound: versions that do
 * not know the file leave it behind, and a missing or corrupt file counts as 0.
 */
import { crc32c } from '../../protocol/records/crc32c.ts'
import type { FileHandle, Files } from '../../runtime/runtime.ts'

const MARKER_BYTES = 10

export class SaveMarker {
  readonly path: string
  readonly #handle: FileHandle
  #closing: Promise<void> | undefined

  private constructor(path: string, handle: FileHandle) {
    this.path = path
    this.#handle = handle
  }

  /** Opens or creates the file. The caller syncs its directory. */
  static async open(path: string, files: Files): Promise<SaveMarker> {
    return new SaveMarker(path, await files.open(path, 'create'))
  }

  async read(): Promise<number> {
    const content = Buffer.alloc(MARKER_BYTES)
    await this.#handle.read(content, 0, MARKER_BYTES, 0)
    return crc32c(content, 4) === content.readUInt32BE(0) ? content.readUIntBE(4, 6) : 0
  }

  /** Durably records a save, which must itself be durable. */
  async write(save: number): Promise<void> {
    const content = Buffer.alloc(MARKER_BYTES)
    content.writeUIntBE(save, 4, 6)
    content.writeUInt32BE(crc32c(content, 4), 0)
    await this.#handle.write([content], 0)
    await this.#handle.datasync()
  }

  close(): Promise<void> {
    this.#closing ??= this.#handle.close()
    return this.#closing
  }
}
