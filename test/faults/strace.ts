/** Faults of system calls, injected into a running process by strace. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { canRun } from '../support/commands.ts'

/** strace takes milliseconds to let go of a process. */
const LET_GO_MS = 10_000

/** Whether strace may attach to processes of ours. */
export function canTrace(): boolean {
  return canRun('strace', '-o', '/dev/null', 'true')
}

export interface Injection {
  /** The process is left alone again. */
  stop(): Promise<void>
}

/** `fault` in strace's words, as in `fdatasync:error=EIO`. Resolves once every thread of the process is held to it. */
export async function inject(pid: number, fault: string): Promise<Injection> {
  const words = ['-f', '-p', String(pid), '-e', `trace=${fault.slice(0, fault.indexOf(':'))}`, '-e', `inject=${fault}`]
  const child: ChildProcess = spawn('strace', words, { stdio: ['ignore', 'ignore', 'pipe'] })
  await new Promise<void>((resolve, reject) => {
    child.stderr?.on('data', (chunk: Buffer) => {
      if (chunk.toString().includes('attached')) resolve()
    })
    child.once('exit', (code) => reject(new Error(`strace ended with ${code}`)))
  })
  return {
    async stop() {
      if (child.exitCode !== null || child.signalCode !== null) return
      const ended = once(child, 'exit')
      child.kill('SIGINT')
      // strace lets go of one thread after the other, and may wait for ever for one that ends meanwhile. When it is killed, the kernel lets go
      // of all.
      const impatient = setTimeout(() => child.kill('SIGKILL'), LET_GO_MS)
      await ended
      clearTimeout(impatient)
    },
  }
}
