/** Shared by the scripts: the project's root directory, and a function that runs a tool. */
import { spawnSync } from 'node:child_process'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'

export const root = dirname(dirname(fileURLToPath(import.meta.url)))

/** Runs a tool or script in the project's root directory, with inherited stdio. Returns true on success. */
export function runTool(name: string, ...args: readonly string[]): boolean {
  const done = spawnSync(process.execPath, [join(root, 'scripts/run.mjs'), name, ...args], { cwd: root, stdio: 'inherit' })
  return done.status === 0
}
