/** Injects system call faults into a running process with strace. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { canRun } from '../support/commands.ts'

/** Timeout for strace to detach, which normally takes milliseconds. */
const DETACH_MS = 10_000

/** Whether strace is installed and may trace our processes. */
export function canTrace(): boolean {
  return canRun('strace', '-o', '/dev/null', 'true')
}

export interface Injection {
  /** Stops the injection and detaches from the process. */
  stop(): Promise<void>
}

/**
 * Injects a system call fault into a process. `fault` uses strace's syntax, as in `fdatasync:error=EIO`. Resolves once strace has attached
 * to every thread.
 */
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
      // strace detaches from one thread at a time, and can hang if a thread exits meanwhile. Killing it makes the kernel detach all
      // threads.
      const impatient = setTimeout(() => child.kill('SIGKILL'), DETACH_MS)
      await ended
      clearTimeout(impatient)
    },
  }
}
