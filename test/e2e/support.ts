/** Helpers for the end-to-end tests: a clean environment, child processes and temporary directories. */
import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { delimiter, dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'

export const root = dirname(dirname(dirname(fileURLToPath(import.meta.url))))

/** The minimum Node.js version in the `engines` field of package.json. */
export const OLDEST_NODE = '26.15.0'

/** A release that cannot run the package. The scripts of a clone start on it, and download a newer one. */
export const UNSUPPORTED_NODE = '20.20.2'

/** The newest Node.js release that the package is tested on. */
export const NEWEST_NODE = '26.15.1'

export interface Finished {
  readonly code: number
  readonly stdout: string
  readonly stderr: string
}

export interface RunOptions {
  readonly cwd: string
  readonly env?: NodeJS.ProcessEnv
  readonly input?: string
}

/**
 * The timeout for one command. It is longer than any command needs and shorter than the test timeout, so that a hanging command is killed
 * and reported.
 */
const STEP_TIMEOUT_MS = 600_000

/** Runs a program to completion. Does not reject on a non-zero exit status. */
export function run(file: string, args: readonly string[], { cwd, env = userEnvironment(), input = '' }: RunOptions): Promise<Finished> {
  return new Promise((resolve) => {
    const child = execFile(file, [...args], { cwd, env, maxBuffer: 1 << 26, timeout: STEP_TIMEOUT_MS }, (error, stdout, stderr) => {
      const code = error === null ? 0 : typeof error.code === 'number' ? error.code : 1
      resolve({ code, stdout, stderr: error?.killed === true ? `${stderr}ended after ${STEP_TIMEOUT_MS} ms` : stderr })
    })
    // The write fails with EPIPE if the program has already exited.
    child.stdin?.on('error', () => {}).end(input)
  })
}

/** Runs a program, and throws with its output if it fails. */
export async function runOk(file: string, args: readonly string[], options: RunOptions): Promise<Finished> {
  const done = await run(file, args, options)
  if (done.code !== 0) throw new Error(`${file} ${args.join(' ')} ended with ${done.code}\n${done.stdout}\n${done.stderr}`)
  return done
}

/**
 * Returns an environment like a user's shell. The variables that npm, Vitest and scripts/run.mjs add are removed, except for npm's registry
 * settings.
 */
export function userEnvironment(): NodeJS.ProcessEnv {
  const ours = /^(npm_|VITEST|TIDEMARK_|(INIT_CWD|NODE_ENV|NODE_OPTIONS|NODE_CHANNEL_FD|NODE|TEST|PATH)$)/
  const reachesRegistry = /^npm_config_(registry|ca|cafile|strict_ssl|proxy|https_proxy|noproxy|cache|userconfig|globalconfig)$/
  const inherited = Object.entries(process.env).filter(([name]) => reachesRegistry.test(name) || !ours.test(name))
  return { ...Object.fromEntries(inherited), PATH: pathOutside().join(delimiter) }
}

/** `userEnvironment` with `node` first on the PATH. */
export function environmentWithNode(node = process.execPath): NodeJS.ProcessEnv {
  return { ...userEnvironment(), PATH: [dirname(node), ...pathOutside()].join(delimiter) }
}

function pathOutside(): string[] {
  return (process.env.PATH ?? '').split(delimiter).filter((directory) => directory !== '' && !directory.includes('node_modules'))
}

/** Installs a Node.js version from npm into a directory, and returns the path of its binary. */
export async function fetchNode(version: string, directory: string): Promise<string> {
  const name = `node-${process.platform}-${process.arch}`
  const options = ['--no-save', '--no-package-lock', '--ignore-scripts', '--no-audit', '--no-fund']
  await runOk('npm', ['install', '--prefix', directory, ...options, `${name}@${version}`], { cwd: directory })
  return join(directory, 'node_modules', name, 'bin/node')
}

/** A temporary directory that is removed by `await using`. */
export async function temporaryDirectory(): Promise<AsyncDisposable & { readonly path: string }> {
  const path = await mkdtemp(join(tmpdir(), 'tidemark-e2e-'))
  return { path, [Symbol.asyncDispose]: () => rm(path, { recursive: true, force: true, maxRetries: 5 }) }
}

const SERVER_STOP_MS = 40_000

/** A server in its own process group. Disposal stops it, and kills it after a timeout. */
export class Server implements AsyncDisposable {
  readonly #child: ChildProcess
  readonly #ended: Promise<number>
  #output = ''
  #onOutput: () => void = () => {}

  constructor(file: string, args: readonly string[], { cwd, env = userEnvironment() }: RunOptions) {
    this.#child = spawn(file, [...args], { cwd, env, stdio: ['ignore', 'pipe', 'pipe'], detached: true })
    for (const stream of [this.#child.stdout, this.#child.stderr]) {
      stream?.setEncoding('utf8').on('data', (text: string) => {
        this.#output += text
        this.#onOutput()
      })
    }
    // 'close' fires only when every process of the group has closed the output pipes.
    this.#ended = new Promise((resolve) => {
      this.#child.on('close', (code) => resolve(code ?? -1))
      this.#child.on('error', () => resolve(-1))
    })
  }

  get output(): string {
    return this.#output
  }

  /** Waits for the output to match `pattern`. Rejects if the process exits first. */
  async said(pattern: RegExp): Promise<RegExpExecArray> {
    const found = new Promise<RegExpExecArray>((resolve) => {
      this.#onOutput = () => {
        const match = pattern.exec(this.#output)
        if (match !== null) resolve(match)
      }
      this.#onOutput()
    })
    const ended = this.#ended.then((code) => {
      throw new Error(`ended with ${code} before it said ${pattern}:\n${this.#output}`)
    })
    return await Promise.race([found, ended])
  }

  /** Sends SIGTERM to the group leader, and waits until all processes of the group have exited. */
  async stop(): Promise<void> {
    this.#child.kill('SIGTERM')
    const giveUp = setTimeout(() => this.#killGroup(), SERVER_STOP_MS)
    await this.#ended
    clearTimeout(giveUp)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop()
  }

  #killGroup(): void {
    this.#output += `\nkilled: it did not stop within ${SERVER_STOP_MS} ms`
    if (this.#child.pid !== undefined) process.kill(-this.#child.pid, 'SIGKILL')
  }
}
