/** Damage that removes records from the disk of a stopped node. The node detects some kinds, and others look like a torn write. */
import { journalFiles } from '../../log/journal/journal-replay.ts'
import { type Chance, pick } from '../support/random.ts'
import type { SimDisk } from './disk.ts'

const DATA = '/data'

/** Keeps only the first `share` of a file. */
export async function shorten({ files }: SimDisk, path: string, share: number): Promise<void> {
  const handle = await files.open(path, 'readWrite')
  await handle.truncate(Math.floor(share * (await handle.stat()).sizeBytes))
  await handle.datasync()
  await handle.close()
}

export async function remove({ files }: SimDisk, path: string): Promise<void> {
  await files.removeTree(path)
  await files.syncDirectory(path.slice(0, path.lastIndexOf('/')))
}

/** Damages the journal and about half of the partitions. */
export async function loseRecords(disk: SimDisk, chance: Chance): Promise<void> {
  const { files } = disk
  for (const { path } of await journalFiles(files, DATA)) {
    const sizeBytes = (await files.stat(path))?.sizeBytes ?? 0
    const flip = (): Promise<void> => disk.flip(path, Math.floor(chance() * sizeBytes))
    if (sizeBytes > 0) await pick(chance, [flip, () => shorten(disk, path, chance()), () => remove(disk, `${DATA}/journal`)])()
  }
  for (const name of (await files.list(`${DATA}/topics`)).sort()) {
    const directory = `${DATA}/topics/${name}`
    const segment = (await files.list(directory)).sort().findLast((file) => file.endsWith('.log'))
    if (segment === undefined || chance() < 0.5) continue
    await (chance() < 0.4 ? remove(disk, directory) : shorten(disk, `${directory}/${segment}`, chance()))
  }
}
