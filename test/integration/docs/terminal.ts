/** A user's terminal: an empty directory with the `tidemark` command, in which examples from the documentation run. */
import { type ChildProcess, spawn } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, dirname, join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect } from 'vitest'
import { type Finished, finished, NO_CONTEXTS, untilPrinted } from '../../cli/support.ts'
import { reservePorts } from '../../support/ports.ts'
import { PROGRAM } from '../../support/program.ts'

export const ROOT = join(import.meta.dirname, '../../..')

export interface Example {
  readonly language: string
  readonly code: string
}

/** Patterns for examples that run until they are interrupted, each with the output that shows that the example works. */
const ENDLESS: readonly (readonly [code: RegExp, output: RegExp])[] = [
  [/curl -N/, /^data: .*\n/m],
  [/\.(run|work)\(/, /\n/],
]

/** An example must not use a default port, where an unrelated node may be listening. */
const DEFAULT_PORT = /\b909\d\b/

/** A project that has installed the package, and the Node.js binary to run it with. */
export interface Installation {
  readonly project: string
  readonly node: string
}

/** A script that runs in the background. */
export interface Running {
  /** The standard output so far. */
  output(): string
  /** Presses Ctrl-C, and waits for the script to exit. */
  stop(): Promise<Finished>
  readonly exited: Promise<Finished>
}

export class Terminal {
  readonly #installation: Installation | undefined
  readonly #directory: string
  readonly #started = new Map<ChildProcess, Promise<Finished>>()

  /** Without an installation, the examples use this source tree. */
  constructor(installation?: Installation) {
    this.#installation = installation
    this.#directory = mkdtempSync(join(installation?.project ?? tmpdir(), 'tidemark-examples-'))
    const program = installation === undefined ? [process.execPath, PROGRAM] : [join(installation.project, 'node_modules/.bin/tidemark')]
    const command = `#!/bin/sh\nexec '${program.join("' '")}' "$@"\n`
    writeFileSync(join(this.#directory, 'tidemark'), command, { mode: 0o755 })
    // An error response makes curl fail, which ends the script.
    writeFileSync(join(this.#directory, '.curlrc'), 'fail-with-body\nsilent\nshow-error\nwrite-out = "\\n"\n')
  }

  /** Runs `tidemark dev` on free ports. Resolves with the addresses of its nodes. */
  async startDev(nodeCount: number, flags = ''): Promise<string[]> {
    const nodes = nodeCount === 1 ? '' : `--nodes ${nodeCount}`
    const dev = this.#start(`exec ./tidemark dev ${nodes} ${flags} --port ${await reservePorts(nodeCount)} --set limits.disk_min_free=0B`)
    const banner = /^tidemark runs at ([^;]+);/m
    return banner.exec(await untilPrinted(dev, banner))?.[1]?.split(', ') ?? []
  }

  /** Runs an example against the node at `address` instead of the default address. Resolves with its standard output. */
  async run({ language, code }: Example, address: string): Promise<string> {
    const text = code.replaceAll('127.0.0.1:9092', address)
    expect(text).not.toMatch(DEFAULT_PORT)
    const child = this.#start(language === 'ts' ? this.#commandFor(text) : text, { TIDEMARK_BOOTSTRAP: address })
    const awaited = ENDLESS.find(([pattern]) => pattern.test(code))?.[1]
    if (awaited !== undefined) {
      await untilPrinted(child, awaited)
      interrupt(child)
    }
    const { code: status, stdout, stderr } = await (this.#started.get(child) as Promise<Finished>)
    if (awaited === undefined) expect(status, `${code}\n${stdout}${stderr}`).toBe(0)
    else expect(stdout, `${code}\n${stderr}`).toMatch(awaited)
    return stdout
  }

  /** Starts a shell script without waiting for it. Its commands connect to `bootstrap`. */
  launch(script: string, bootstrap: string): Running {
    expect(script).not.toMatch(DEFAULT_PORT)
    const child = this.#start(script, { TIDEMARK_BOOTSTRAP: bootstrap })
    const exited = this.#started.get(child) as Promise<Finished>
    let output = ''
    child.stdout?.on('data', (chunk: Buffer) => {
      output += chunk.toString()
    })
    const stop = (): Promise<Finished> => {
      interrupt(child)
      return exited
    }
    return { output: () => output, stop, exited }
  }

  /** Saves a file in the terminal's directory. */
  save(name: string, program: string): void {
    expect(program).not.toMatch(DEFAULT_PORT)
    writeFileSync(join(this.#directory, name), this.#installation === undefined ? importingSources(program) : program)
  }

  /** Stops everything that is still running, and removes the directory. */
  async close(): Promise<void> {
    for (const child of this.#started.keys()) interrupt(child)
    await Promise.all(this.#started.values())
    rmSync(this.#directory, { recursive: true, force: true })
  }

  /** Saves a TypeScript example to a file and returns the shell command that runs it. */
  #commandFor(program: string): string {
    this.save('example.mts', program)
    return 'exec node example.mts'
  }

  #start(script: string, variables: Readonly<Record<string, string>> = {}): ChildProcess {
    const inherited = Object.entries(process.env).filter(([name]) => !/^(TIDEMARK_|NODE_OPTIONS|NODE_EXTRA_CA_CERTS)/.test(name))
    const PATH = [dirname(this.#installation?.node ?? process.execPath), process.env['PATH']].join(delimiter)
    const env = { ...Object.fromEntries(inherited), ...NO_CONTEXTS, PATH, CURL_HOME: this.#directory, ...variables }
    const child = spawn('sh', ['-ec', script], { cwd: this.#directory, env, detached: true, stdio: ['ignore', 'pipe', 'pipe'] })
    this.#started.set(child, finished(child))
    return child
  }
}

/** Redirects the imports of `tidemark` to this source tree. */
function importingSources(program: string): string {
  const source = (path: string): string => `from '${pathToFileURL(join(ROOT, path)).href}'`
  return program
    .replace("from 'tidemark'", source('client/index.ts'))
    .replace("from 'tidemark/streams'", source('client/streams/index.ts'))
    .replace("from 'tidemark/schemas'", source('client/schemas/index.ts'))
    .replace("from 'tidemark/testing'", source('testing/index.ts'))
}

/** Signals the whole process group of a script, as a terminal does. */
function interrupt({ pid, exitCode, signalCode }: ChildProcess): void {
  if (pid !== undefined && exitCode === null && signalCode === null) process.kill(-pid, 'SIGINT')
}
