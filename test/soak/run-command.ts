/** Runs one command of a soak test in its own process group and temporary directory. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { appendFileSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { root } from '../../scripts/tools.ts'

/** The time that a stopped command has to unmount its disks and remove its network devices. */
export const GRACE_MS = 5000

export interface CommandResult {
  readonly status: 'passed' | 'failed' | 'stopped'
  /** The non-empty lines that the command printed before it exited or was stopped. */
  readonly lines: readonly string[]
}

/** Writes the output to `output.log` in `directory`. Stops the command and its child processes when `signal` is aborted. */
export async function runCommand(command: string, directory: string, signal: AbortSignal): Promise<CommandResult> {
  const log = join(directory, 'output.log')
  mkdirSync(directory, { recursive: true })
  writeFileSync(log, '')
  // A suite replaces its earlier results, so each run gets its own directory for them.
  const figures = process.env['TIDEMARK_FIGURES'] && join(process.env['TIDEMARK_FIGURES'], basename(directory))
  const env = { ...process.env, TMPDIR: directory, TIDEMARK_FIGURES: figures, NO_COLOR: '1', npm_config_loglevel: 'silent' }
  const child = spawn(command, { cwd: root, env, shell: true, detached: true, stdio: ['ignore', 'pipe', 'pipe'] })
  let status: CommandResult['status'] | undefined
  let killTimer: NodeJS.Timeout | undefined
  const finish = (result: CommandResult['status']): void => {
    if (status !== undefined) return
    status = result
    signalGroup(child.pid, 'SIGTERM')
    killTimer = setTimeout(() => signalGroup(child.pid, 'SIGKILL'), GRACE_MS)
  }
  const stop = (): void => finish('stopped')
  // Errors that a command reports because its child processes were stopped are not findings.
  for (const output of [child.stdout, child.stderr])
    output.on('data', (chunk: Buffer) => status === 'stopped' || appendFileSync(log, chunk))
  child.once('exit', (code) => finish(code === 0 ? 'passed' : 'failed'))
  signal.addEventListener('abort', stop)
  await once(child, 'close')
  signal.removeEventListener('abort', stop)
  clearTimeout(killTimer)
  // A paused node does not handle SIGTERM.
  signalGroup(child.pid, 'SIGKILL')
  return {
    status: status ?? 'failed',
    lines: readFileSync(log, 'utf8')
      .split('\n')
      .filter((line) => line.trim() !== ''),
  }
}

function signalGroup(pid: number | undefined, signal: NodeJS.Signals): void {
  try {
    if (pid !== undefined) process.kill(-pid, signal)
  } catch {
    // All processes of the group have exited.
  }
}
