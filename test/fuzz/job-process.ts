/** A child process of `jobs.ts`. It runs each target that its parent requests, and responds with the result. */
import type { JobRequest } from './jobs.ts'
import { runTarget } from './run-target.ts'
import { targets } from './targets.ts'

process.on('message', ({ name, executions, seed }: JobRequest) => {
  const target = targets.find((one) => one.name === name)
  if (target === undefined) throw new Error(`unknown fuzz target ${name}`)
  void runTarget({ target, executions }, seed).then((outcome) => process.send?.(outcome))
})

// Exit explicitly, because pending operations of a client under test would keep the process alive.
process.on('disconnect', () => process.exit(0))
