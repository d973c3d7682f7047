/** A process that can be started again and again, and how it ended each time. */
import { type ChildProcess, spawn } from 'node:child_process'
import { createWriteStream } from 'node:fs'

export interface Ended {
  /** Null: a signal has ended it. */
  readonly exitCode: number | null
  readonly signal: NodeJS.Signals | null
  /** The signal that this object sent to end the process. Undefined: the process ended by itself, or somebody else ended it. */
  readonly told: NodeJS.Signals | undefined
  /** What the process wrote to standard error. */
  readonly stderr: string
}

/** One run of the process. */
interface Life {
  readonly child: ChildProcess
  readonly ended: Promise<void>
  told?: NodeJS.Signals
  isPaused: boolean
  stderr: string
}

export class StartedProcess {
  /** A file that also gets its standard error, one run after the other. */
  logPath: string | undefined
  /** Called whenever the process ends. */
  onEnd: ((ended: Ended) => void) | undefined
  #life: Life | undefined

  get pid(): number {
    return this.#life?.child.pid ?? -1
  }

  /** What the present run wrote to standard error. */
  get stderr(): string {
    return this.#life?.stderr ?? ''
  }

  /** False when the process was never started, or has ended for whatever reason. */
  get isRunning(): boolean {
    return this.#life !== undefined && this.#life.child.exitCode === null && this.#life.child.signalCode === null
  }

  /** True when the process runs and is not stopped by a signal. */
  get isAwake(): boolean {
    return this.isRunning && this.#life?.isPaused === false
  }

  /** `stdin`: a pipe is closed when this process ends, which the started one can notice. */
  protected spawn(command: readonly string[], environment: Readonly<Record<string, string>>, stdin: 'ignore' | 'pipe'): void {
    const [program = '', ...words] = command
    const child = spawn(program, words, { stdio: [stdin, 'ignore', 'pipe'], env: { ...process.env, ...environment } })
    const { promise: ended, resolve } = Promise.withResolvers<void>()
    const life: Life = { child, ended, isPaused: false, stderr: '' }
    this.#life = life
    child.stdin?.on('error', () => {})
    child.stderr?.on('data', (chunk: Buffer) => {
      life.stderr += chunk.toString()
    })
    if (this.logPath !== undefined) child.stderr?.pipe(createWriteStream(this.logPath, { flags: 'a' }))
    child.once('close', (exitCode: number | null, signal: NodeJS.Signals | null) => {
      this.onEnd?.({ exitCode, signal, told: life.told, stderr: life.stderr })
      resolve()
    })
  }

  /** Resolves when the process has ended by itself, with its exit code. Null: a signal has ended it. */
  async ended(): Promise<number | null> {
    await this.#life?.ended
    return this.#life?.child.exitCode ?? null
  }

  /** Sends a signal that does not end the process. */
  signal(signal: NodeJS.Signals): void {
    if (this.#life === undefined) return
    this.#life.child.kill(signal)
    if (signal === 'SIGSTOP' || signal === 'SIGCONT') this.#life.isPaused = signal === 'SIGSTOP'
  }

  /** Sends a signal, and waits until the process has ended. */
  async stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    const life = this.#life
    if (life === undefined) return
    if (this.isRunning) {
      life.told = signal
      life.child.kill(signal)
    }
    await life.ended
  }
}

/** A process that runs the same command at each launch. */
export class CommandProcess extends StartedProcess {
  readonly #command: readonly string[]

  constructor(command: readonly string[]) {
    super()
    this.#command = command
  }

  launch(): void {
    this.spawn(this.#command, {}, 'ignore')
  }
}
