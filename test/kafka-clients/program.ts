/** The program of a client at one of its commands: what it was told, what it prints, how it ends. */
import { type ChildProcess, type ChildProcessByStdio, spawn } from 'node:child_process'
import { once } from 'node:events'
import type { Readable, Writable } from 'node:stream'

/** How long a program may take. Those that work end in seconds, but on a machine that is busy with other things in minutes. */
const PATIENCE_MS = 600_000
const LINES_OF_ERRORS = 5

/** Programs at work. They end with this process, whatever ends it. */
const running = new Set<ChildProcess>()
process.on('exit', () => {
  for (const child of running) child.kill('SIGKILL')
})

export class Program {
  readonly lines: string[] = []
  readonly #command: string
  readonly #child: ChildProcessByStdio<Writable, Readable, Readable>
  readonly #timer: NodeJS.Timeout
  #unfinished = ''
  #errors = ''
  #isLate = false
  #changed = Promise.withResolvers<void>()
  #isEnded = false

  constructor(words: readonly string[], ...command: readonly string[]) {
    const [program = '', ...first] = words
    this.#command = command.join(' ')
    this.#child = spawn(program, [...first, ...command], { stdio: ['pipe', 'pipe', 'pipe'] })
    this.#child.stdin.on('error', () => {}) // it has ended, and `ended` says how
    this.#child.stdout.setEncoding('utf8').on('data', (text: string) => this.#read(text))
    this.#child.stderr.setEncoding('utf8').on('data', (text: string) => (this.#errors += text))
    running.add(this.#child)
    this.#child.once('close', () => {
      running.delete(this.#child)
      this.#isEnded = true
      this.#notify()
    })
    this.#timer = setTimeout(() => {
      this.#isLate = true
      this.#child.kill('SIGKILL')
    }, PATIENCE_MS)
  }

  #read(text: string): void {
    const lines = (this.#unfinished + text).split('\n')
    this.#unfinished = lines.pop() ?? ''
    this.lines.push(...lines)
    this.#notify()
  }

  /** Everybody who waits looks again. */
  #notify(): void {
    this.#changed.resolve()
    this.#changed = Promise.withResolvers()
  }

  /** What it wrote to standard error. Tools end with 0 however they fare. */
  get errors(): string {
    return this.#errors
  }

  /** Gives it lines to read. Resolves when it takes more. */
  async write(lines: readonly string[]): Promise<void> {
    const isRoom = this.#child.stdin.write(lines.map((line) => `${line}\n`).join(''))
    if (!isRoom && !this.#isEnded) await Promise.race([once(this.#child.stdin, 'drain'), once(this.#child, 'close')])
  }

  /** Resolves when it has printed that many lines, or has ended. */
  async printed(count: number): Promise<void> {
    while (this.lines.length < count && !this.#isEnded) await this.#changed.promise
  }

  /** Ends its input. Resolves with what it printed when it has done its work, else rejects with its reason. */
  async done(): Promise<readonly string[]> {
    this.#child.stdin.end()
    await this.printed(Number.POSITIVE_INFINITY)
    clearTimeout(this.#timer)
    const { exitCode, signalCode } = this.#child
    if (exitCode === 0) return this.lines
    const how = this.#isLate ? `was not done after ${PATIENCE_MS / 1000} s` : `ended with ${exitCode ?? signalCode}`
    const errors = this.#errors.trimEnd().split('\n').slice(-LINES_OF_ERRORS).join('\n')
    throw new Error(`\`${this.#command}\` ${how} after ${this.lines.length} lines: ${errors || 'it gives no reason'}`)
  }

  /** Ends it, however far it is. */
  stop(): void {
    clearTimeout(this.#timer)
    this.#child.kill('SIGKILL')
  }
}
