/**
 * A real disk whose power can be cut: ext4 in a file that lies on XFS, which clones a file at once. The clone has what the kernel had written by then,
 * in an order and to an extent that the kernel chose, and nothing of what it still held in memory.
 */
import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, renameSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { canRun } from '../support/commands.ts'

/** Neither takes more room than what is written to it. */
const DISK_SIZE = '2G'
const BELOW_SIZE = '8G'

export class CuttableDisk {
  /** Where its files are. */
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

  /** An empty one; undefined where this process may not mount anything, or XFS is not there. */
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

  /** The power goes now. Returns when it is known what is on the disk; until `restore`, files can be used as if nothing had happened. */
  cut(): void {
    execFileSync('cp', ['--reflink=always', this.#image, this.#clone])
  }

  /** The disk as the last cut left it. Nobody may have a file open there. */
  restore(): void {
    execFileSync('umount', [this.path])
    renameSync(this.#clone, this.#image)
    execFileSync('mount', ['-o', 'loop', this.#image, this.path])
  }

  /** Also where a process that was just killed has files open there. */
  close(): void {
    for (const mounted of [this.path, join(this.#place, 'below')]) canRun('umount', '--lazy', mounted)
    rmSync(this.#place, { recursive: true })
  }
}
