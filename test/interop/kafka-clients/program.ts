/** Runs one command of a client's test program, and captures its output and exit status. */
import { type ChildProcess, type ChildProcessByStdio, spawn } from 'node:child_process'
import { once } from 'node:events'
import type { Readable, Writable } from 'node:stream'

/** The timeout for one command. A working program finishes in seconds, but can take minutes on a busy machine. */
const TIMEOUT_MS = 600_000
const LINES_OF_ERRORS = 5

/** Running programs, which are killed when this process exits. */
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
    this.#child.stdin.on('error', () => {}) // the program has exited, which `done` reports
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
    }, TIMEOUT_MS)
  }

  #read(text: string): void {
    const lines = (this.#unfinished + text).split('\n')
    this.#unfinished = lines.pop() ?? ''
    this.lines.push(...lines)
    this.#notify()
  }

  /** Wakes the callers of `printed`. */
  #notify(): void {
    this.#changed.resolve()
    this.#changed = Promise.withResolvers()
  }

  get hasEnded(): boolean {
    return this.#isEnded
  }

  /** The program's standard error. Kafka's tools can exit with status 0 after a failure. */
  get errors(): string {
    return this.#errors
  }

  /** Writes lines to the program's standard input. Resolves when it can accept more. */
  async write(lines: readonly string[]): Promise<void> {
    const isRoom = this.#child.stdin.write(lines.map((line) => `${line}\n`).join(''))
    if (!isRoom && !this.#isEnded) await Promise.race([once(this.#child.stdin, 'drain'), once(this.#child, 'close')])
  }

  /** Resolves when the program has printed `count` lines or has exited. */
  async printed(count: number): Promise<void> {
    while (this.lines.length < count && !this.#isEnded) await this.#changed.promise
  }

  /** Closes standard input and waits for the program to exit. Resolves with its output on success, and otherwise rejects with its error. */
  async done(): Promise<readonly string[]> {
    this.#child.stdin.end()
    await this.printed(Number.POSITIVE_INFINITY)
    clearTimeout(this.#timer)
    const { exitCode, signalCode } = this.#child
    if (exitCode === 0) return this.lines
    const how = this.#isLate ? `was not done after ${TIMEOUT_MS / 1000} s` : `ended with ${exitCode ?? signalCode}`
    const lines = this.#errors.trimEnd().split('\n')
    // A stack trace can push the message out of the last lines.
    const message = lines.slice(0, -LINES_OF_ERRORS).findLast((line) => /^\S*(Error|Exception)/.test(line))
    const errors = [message ?? [], lines.slice(-LINES_OF_ERRORS)].flat().join('\n')
    throw new Error(`\`${this.#command}\` ${how} after ${this.lines.length} lines: ${errors || 'it gives no reason'}`)
  }

  /** Kills the program. */
  stop(): void {
    clearTimeout(this.#timer)
    this.#child.kill('SIGKILL')
  }
}
