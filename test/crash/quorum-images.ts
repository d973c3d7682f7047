/**
 * Derives the disk states that a crash during a save can leave in a controller's Raft store. LevelDB's native I/O cannot be intercepted, so
 * they are derived from the files before and after the save. During a save, LevelDB only appends to a write-ahead log and syncs it, first
 * in the database `log` and then in `log.end`. Each appended sector may survive or not, and the file may end anywhere in the appended
 * range.
 */
import { mkdir, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { Chance } from '../support/random.ts'
import { must } from '../sim/oracles.ts'

const SECTOR_BYTES = 512

/** File contents by path, relative to the store's directory. */
export type Content = ReadonlyMap<string, Buffer>

/** Files to ignore: LevelDB's info log and lock file, which contain no state. */
const IGNORED = /(^|\/)(LOG|LOG\.old|LOCK)$/

export async function readContent(path: string): Promise<Content> {
  const content = new Map<string, Buffer>()
  for (const entry of await readdir(path, { withFileTypes: true, recursive: true })) {
    const name = join(entry.parentPath, entry.name).slice(path.length + 1)
    if (entry.isFile() && !IGNORED.test(name)) content.set(name, await readFile(join(path, name)))
  }
  return content
}

/** Replaces the contents of the directory with these files. */
export async function writeContent(path: string, content: Content): Promise<void> {
  await rm(path, { recursive: true, force: true })
  for (const [name, bytes] of content) {
    await mkdir(join(path, dirname(name)), { recursive: true })
    await writeFile(join(path, name), bytes)
  }
}

/**
 * Yields disk states that a crash between `before` and `after` could leave: at most `countMax` for each of the store's two LevelDB
 * databases. Some may be identical.
 */
export function* imagesBetween(before: Content, after: Content, countMax: number, chance: Chance): Generator<Content> {
  // Include both the old and the new snapshot file. The new one is synced before the databases refer to it, and the old one is removed only
  // after they are synced.
  let settled: Content = new Map([...before, ...[...after].filter(([name]) => !name.includes('/'))])
  for (const database of ['log/', 'log.end/']) {
    const grown = [...after].filter(([name, bytes]) => name.startsWith(database) && !before.get(name)?.equals(bytes))
    for (const [name, bytes] of grown) {
      const old = before.get(name)
      must(name.endsWith('.log') && old !== undefined && bytes.subarray(0, old.length).equals(old), `${name} was not only appended to`)
      for (let n = 0; n < countMax; n++) yield new Map([...settled, [name, torn(bytes, old?.length ?? 0, n, chance)]])
      settled = new Map([...settled, [name, bytes]])
    }
  }
}

/**
 * Simulates a torn append. After `from`, it keeps no bytes (n = 0), all bytes (n = 1), a prefix (other even n), or a prefix with random
 * sectors zeroed (other odd n).
 */
function torn(bytes: Buffer, from: number, n: number, chance: Chance): Buffer {
  if (n === 0) return bytes.subarray(0, from)
  if (n === 1) return bytes
  const image = Buffer.from(bytes.subarray(0, from + Math.ceil(chance() * (bytes.length - from))))
  if (n % 2 === 0) return image
  for (let at = from; at < image.length;) {
    const end = Math.min(image.length, (Math.floor(at / SECTOR_BYTES) + 1) * SECTOR_BYTES)
    if (chance() < 0.5) image.fill(0, at, end)
    at = end
  }
  return image
}
