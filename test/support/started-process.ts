/** A restartable child process that reports how each run ended. */
import { type ChildProcess, spawn } from 'node:child_process'
import { createWriteStream } from 'node:fs'

export interface Ended {
  /** The exit status, or null if the process was killed by a signal. */
  readonly exitCode: number | null
  readonly signal: NodeJS.Signals | null
  /** The signal that `stop` sent. Undefined if the process exited by itself or was killed in another way. */
  readonly told: NodeJS.Signals | undefined
  readonly stderr: string
}

/** One run of the process. */
interface ProcessRun {
  readonly child: ChildProcess
  readonly ended: Promise<void>
  told?: NodeJS.Signals
  isPaused: boolean
  stderr: string
}

export class StartedProcess {
  /** A file to which the standard error of each run is appended. */
  logPath: string | undefined
  /** Called whenever the process ends. */
  onEnd: ((ended: Ended) => void) | undefined
  #run: ProcessRun | undefined

  get pid(): number {
    return this.#run?.child.pid ?? -1
  }

  /** The standard error of the current run. */
  get stderr(): string {
    return this.#run?.stderr ?? ''
  }

  /** False if the process was never started or has exited. */
  get isRunning(): boolean {
    return this.#run !== undefined && this.#run.child.exitCode === null && this.#run.child.signalCode === null
  }

  /** True if the process is running and not paused by SIGSTOP. */
  get isAwake(): boolean {
    return this.isRunning && this.#run?.isPaused === false
  }

  /** Starts a run of the process. With `stdin: 'pipe'`, the child can detect the exit of this process, because that closes the pipe. */
  protected spawn(command: readonly string[], environment: Readonly<Record<string, string>>, stdin: 'ignore' | 'pipe'): void {
    const [program = '', ...words] = command
    const child = spawn(program, words, { stdio: [stdin, 'ignore', 'pipe'], env: { ...process.env, ...environment } })
    const { promise: ended, resolve } = Promise.withResolvers<void>()
    const run: ProcessRun = { child, ended, isPaused: false, stderr: '' }
    this.#run = run
    child.stdin?.on('error', () => {})
    child.stderr?.on('data', (chunk: Buffer) => {
      run.stderr += chunk.toString()
    })
    if (this.logPath !== undefined) child.stderr?.pipe(createWriteStream(this.logPath, { flags: 'a' }))
    child.once('close', (exitCode: number | null, signal: NodeJS.Signals | null) => {
      this.onEnd?.({ exitCode, signal, told: run.told, stderr: run.stderr })
      resolve()
    })
  }

  /** Waits for the process to exit, and resolves with its status, or with null if it was killed by a signal. */
  async ended(): Promise<number | null> {
    await this.#run?.ended
    return this.#run?.child.exitCode ?? null
  }

  /** Sends a signal without waiting for an exit. Use `stop` to terminate the process. */
  signal(signal: NodeJS.Signals): void {
    if (this.#run === undefined) return
    this.#run.child.kill(signal)
    if (signal === 'SIGSTOP' || signal === 'SIGCONT') this.#run.isPaused = signal === 'SIGSTOP'
  }

  /** Sends a signal, and waits until the process has exited. */
  async stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    const run = this.#run
    if (run === undefined) return
    if (this.isRunning) {
      run.told = signal
      run.child.kill(signal)
    }
    await run.ended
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
