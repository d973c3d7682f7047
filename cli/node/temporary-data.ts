/** Deletes the data of `dev --temporary`, except for directories still in use by a node that was restarted manually. */
import { existsSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { nodeFiles } from '../../runtime/node-files.ts'

/**
 * Deletes `directory`, which is one node's data directory or the parent of several. Subdirectories that a node is still using are kept and
 * reported.
 */
export async function removeUnused(directory: string): Promise<void> {
  if (!existsSync(directory)) return
  const names = await readdir(directory)
  const used = await Promise.all(names.filter((name) => name.startsWith('node-')).map((name) => removeUnlessLocked(join(directory, name))))
  const inUse = used.filter((path) => path !== undefined)
  if (inUse.length === 0) return nodeFiles.removeTree(directory)
  for (const path of inUse)
    process.stderr.write(`Keeping ${path} because a node is still using it. Delete it after the node has stopped.\n`)
}

/** Deletes a node's data directory. If the directory is locked, keeps it and resolves to its path. */
async function removeUnlessLocked(path: string): Promise<string | undefined> {
  const { lockDataDir } = await import('../../log/directory/data-dir.ts')
  try {
    const lock = await lockDataDir(nodeFiles, path)
    await nodeFiles.removeTree(path)
    await lock.release()
    return undefined
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ELOCKED') return path
    throw error
  }
}
