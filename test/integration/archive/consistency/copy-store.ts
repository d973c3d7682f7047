/** Copies a file store that running nodes write to, as it is at one instant. */
import { globSync, linkSync, mkdirSync, readdirSync, readFileSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { TEMPORARY_FOLDER } from '../../../../broker/archive/store/store-rules.ts'
import type { NodeProcess } from '../../../support/node-process.ts'

/** Pauses the nodes meanwhile. Hard links suffice, because the store never changes a file. Needs /proc. */
export function copyStore(nodes: readonly NodeProcess[], source: string, target: string): void {
  const running = nodes.filter(({ isRunning }) => isRunning)
  for (const node of running) node.signal('SIGSTOP')
  try {
    // A thread finishes its current system call, such as a rename, before it stops.
    while (running.some(hasRunningThread)) continue
    for (const entry of readdirSync(source, { recursive: true, withFileTypes: true })) {
      const key = relative(source, join(entry.parentPath, entry.name))
      if (!entry.isFile() || key.startsWith(TEMPORARY_FOLDER)) continue
      mkdirSync(dirname(join(target, key)), { recursive: true })
      linkSync(join(source, key), join(target, key))
    }
  } finally {
    for (const node of running) node.signal('SIGCONT')
  }
}

function hasRunningThread({ pid }: NodeProcess): boolean {
  return globSync(`/proc/${pid}/task/*/status`).some((path) => {
    try {
      return !/^State:\s+[TZX]/m.test(readFileSync(path, 'utf8'))
    } catch {
      // The thread has exited.
      return false
    }
  })
}
