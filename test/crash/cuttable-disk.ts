/**
 * A real disk on which a power loss can be simulated: an ext4 image file stored on XFS, which clones a file atomically. The clone contains
 * the data that the kernel had written back by then, in the order and amount that the kernel chose, and nothing that was only in the page
 * cache.
 */
import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, renameSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { canRun } from '../support/commands.ts'

/** Sizes of the ext4 image and of the XFS image that contains it. Both are sparse files. */
const DISK_SIZE = '2G'
const BELOW_SIZE = '8G'

export class CuttableDisk {
  /** Mount point. */
  readonly path: string
  readonly #place: string
  readonly #image: string
  readonly #clone: string

  private constructor(place: string) {
    this.#place = place
    this.path = join(place, 'files')
    this.#image = join(place, 'below/image')
    this.#clone = join(place, 'below/clone')
  }

  /** Creates an empty disk. Returns undefined if this process cannot mount file systems or XFS is unavailable. */
  static make(): CuttableDisk | undefined {
    const place = mkdtempSync(join(tmpdir(), 'tidemark-power-'))
    const disk = new CuttableDisk(place)
    const below = join(place, 'below')
    for (const directory of [below, disk.path]) mkdirSync(directory)
    const isMade =
      canRun('truncate', '-s', BELOW_SIZE, `${below}.image`) &&
      canRun('mkfs.xfs', '-q', '-m', 'reflink=1', `${below}.image`) &&
      canRun('mount', '-o', 'loop', `${below}.image`, below) &&
      canRun('truncate', '-s', DISK_SIZE, disk.#image) &&
      canRun('mkfs.ext4', '-q', '-F', disk.#image) &&
      canRun('mount', '-o', 'loop', disk.#image, disk.path)
    if (isMade) return disk
    disk.close()
    return undefined
  }

  /** Captures the disk state that a power loss would leave now. The files remain usable until `restore`. */
  cut(): void {
    execFileSync('cp', ['--reflink=always', this.#image, this.#clone])
  }

  /** Reverts the disk to the state that the last `cut` captured. No file on the disk may be open. */
  restore(): void {
    execFileSync('umount', [this.path])
    renameSync(this.#clone, this.#image)
    execFileSync('mount', ['-o', 'loop', this.#image, this.path])
  }

  /** Unmounts and deletes the disk. Also works while a process that was just killed still has open files on it. */
  close(): void {
    for (const mounted of [this.path, join(this.#place, 'below')]) canRun('umount', '--lazy', mounted)
    rmSync(this.#place, { recursive: true })
  }
}
