/**
 * What is done once the start of a node is over.
 *
 * Memory that only the start needed is given back. V8 keeps the room that it has made, and a node with little work never makes it collect
 * again. One collection when the node is idle frees about an eighth of what the process holds.
 *
 * Compiled code is written to disk before that, for the next start.
 */
import { writeFileAtomic } from '../../runtime/atomic-file.ts'
import { nodeFiles } from '../../runtime/node-files.ts'
import { countBuffersApart } from './external-memory.ts'
import { collectGarbage } from './garbage-limit.ts'
import { compiledCode } from '../kept-code.ts'

const LOOK_EVERY_MS = 1000

/** The collection takes tens of milliseconds, so nothing may be waiting. */
const IDLE_BELOW = 0.05

/** Settles once, as soon as the process is idle. `stop` does at least what the next start needs. */
export function settleOnceIdle(): { stop(): Promise<void> } {
  let before = performance.eventLoopUtilization()
  let kept: Promise<void> | undefined
  const timer = setInterval(() => {
    const now = performance.eventLoopUtilization()
    const { utilization } = performance.eventLoopUtilization(now, before)
    before = now
    if (utilization >= IDLE_BELOW) return
    clearInterval(timer)
    kept = keepCompiled(true)
    void kept.then(() => collectGarbage('last-resort'))
  }, LOOK_EVERY_MS).unref()
  return {
    stop: () => {
      clearInterval(timer)
      kept ??= keepCompiled(false)
      return kept
    },
  }
}

/** What cannot be written is compiled again by the next start. */
async function keepCompiled(isOver: boolean): Promise<void> {
  process.getBuiltinModule('node:module').flushCompileCache?.()
  // V8 takes code only under the settings that it was compiled with, and the next start begins without this one.
  countBuffersApart(false)
  const files = compiledCode(isOver)
  countBuffersApart()
  for (const { directory, name, content } of files) await writeFileAtomic(nodeFiles, directory, name, content).catch(() => {})
}
