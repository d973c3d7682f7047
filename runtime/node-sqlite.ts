/** SQLite files on the real disk. */
import { mkdirSync, rmSync } from 'node:fs'
import { dirname } from 'node:path'
import { DatabaseSync } from 'node:sqlite'

/** Creates the file and its directory if they are missing. The empty path opens a temporary file. */
export function open(path: string): DatabaseSync {
  if (path !== '') mkdirSync(dirname(path), { recursive: true, mode: 0o700 })
  return new DatabaseSync(path)
}

export function remove(path: string): void {
  for (const suffix of ['-wal', '']) rmSync(path + suffix, { force: true })
}
