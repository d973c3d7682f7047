/** Runs the CLI in a separate process, as users do. */
import { type ChildProcess, spawn } from 'node:child_process'
import { tmpdir } from 'node:os'
import { PROGRAM } from '../support/program.ts'

/** Environment that hides the developer's own saved contexts. */
export const NO_CONTEXTS: Readonly<Record<string, string>> = { XDG_CONFIG_HOME: '/nonexistent', APPDATA: '/nonexistent' }

export interface Finished {
  readonly code: number | null
  readonly stdout: string
  readonly stderr: string
}

export interface CliOptions {
  readonly input?: string | Buffer
  readonly cwd?: string
  readonly env?: Readonly<Record<string, string>>
  /** A file descriptor to use for standard output instead of a pipe. */
  readonly stdout?: number
}

/**
 * Starts a command. It does not inherit tidemark, npm or test runner settings from the environment, nor the machine's extra CA
 * certificates, which Node parses at every start.
 */
export function startCli(args: readonly string[], { cwd = tmpdir(), env = {}, stdout }: CliOptions = {}): ChildProcess {
  const inherited = Object.entries(process.env).filter(([name]) => !/^(TIDEMARK_|npm_|NODE_OPTIONS|NODE_EXTRA_CA_CERTS|VITEST)/.test(name))
  return spawn(process.execPath, [PROGRAM, ...args], {
    cwd,
    env: { ...Object.fromEntries(inherited), ...env },
    stdio: ['pipe', stdout ?? 'pipe', 'pipe'],
  })
}

/** Runs a command to completion. */
export function runCli(args: readonly string[], options: CliOptions = {}): Promise<Finished> {
  const child = startCli(args, options)
  child.stdin?.on('error', () => {}) // a command that fails immediately does not read its input
  child.stdin?.end(options.input ?? '')
  return finished(child)
}

export function finished(child: ChildProcess): Promise<Finished> {
  const stdout: Buffer[] = []
  const stderr: Buffer[] = []
  child.stdout?.on('data', (chunk: Buffer) => stdout.push(chunk))
  child.stderr?.on('data', (chunk: Buffer) => stderr.push(chunk))
  return new Promise((resolve, reject) => {
    child.once('error', reject)
    child.once('close', (code) => resolve({ code, stdout: Buffer.concat(stdout).toString(), stderr: Buffer.concat(stderr).toString() }))
  })
}

/** Resolves with all output so far once it matches `pattern`. Rejects if the command exits first. */
export function untilPrinted(child: ChildProcess, pattern: RegExp): Promise<string> {
  let text = ''
  return new Promise((resolve, reject) => {
    const take = (chunk: Buffer): void => {
      text += chunk.toString()
      if (pattern.test(text)) resolve(text)
    }
    child.stdout?.on('data', take)
    child.stderr?.on('data', take)
    child.once('close', (code) => reject(new Error(`ended with ${code} before it printed ${pattern}: ${text}`)))
  })
}
