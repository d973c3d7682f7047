/**
 * The child processes of `tidemark queue work`. Each command runs in a process group of its own: a terminal's Ctrl-C does not reach it, and
 * terminating it also terminates its children.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { constants, tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Job, RunningJob } from '../../client/index.ts'
import type { RateLimited } from '../../client/queue/rate-limited.ts'
import { Reject } from '../../client/queue/reject.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { RESULT_BYTES_MAX } from '../../protocol/jobs/job-results.ts'
import { note } from '../terminal/output.ts'

/** The exit status that dead-letters a job. */
const EX_DATAERR = 65

/** The exit status that reports a rate limit, if the worker has a pause for that. */
const EX_TEMPFAIL = 75

/** Time between SIGTERM and SIGKILL. */
const KILL_AFTER_MS = 1000

const HAS_PROCESS_GROUPS = process.platform !== 'win32'

/** The key and the value that a command receives. */
export type JobInput = Pick<Job<Buffer, Buffer>, 'rawKey' | 'raw'>

export class JobCommands {
  readonly #program: readonly string[]
  readonly #capturesOutput: boolean
  readonly #rateLimited: RateLimited | undefined
  readonly #running = new Set<ChildProcess>()
  /** The temporary directories of the running commands. */
  readonly #directories = new Set<string>()

  /** Registers exit handlers that terminate the commands that are still running when this process exits. */
  constructor(program: readonly string[], capturesOutput: boolean, rateLimited?: RateLimited) {
    this.#rateLimited = rateLimited
    this.#program = program
    this.#capturesOutput = capturesOutput
    process.once('exit', () => {
      this.#terminateAll()
      for (const directory of this.#directories) this.#remove(directory)
    })
    // Exit explicitly on these signals. Their default action would kill the process without the `exit` event that terminates the commands.
    for (const name of ['SIGHUP', 'SIGQUIT'] as const) process.once(name, () => process.exit(128 + constants.signals[name]))
  }

  get runningCount(): number {
    return this.#running.size
  }

  /**
   * Runs the command for one job, and resolves with its captured output if it exits with status 0. Throws `Reject` for status 65 or too
   * much output, an ordinary error for any other status, and `USAGE` if the command cannot be started. Aborting `signal` terminates it.
   */
  async run(job: RunningJob<Buffer, Buffer>, input: JobInput, signal: AbortSignal): Promise<Buffer> {
    if (job.after.length === 0) return this.#spawn(job, input, undefined, signal)
    // The ids are passed in a file, because an environment variable holds at most 128 KiB on Linux, and less on Windows.
    const directory = mkdtempSync(join(tmpdir(), 'tidemark-job-'))
    this.#directories.add(directory)
    try {
      const afterFile = join(directory, 'after')
      writeFileSync(afterFile, `${job.after.join('\n')}\n`)
      return await this.#spawn(job, input, afterFile, signal)
    } finally {
      this.#remove(directory)
    }
  }

  #remove(directory: string): void {
    this.#directories.delete(directory)
    try {
      rmSync(directory, { recursive: true, force: true })
    } catch (error) {
      // Throwing would repeat a job that has succeeded.
      note(`warning: cannot remove ${directory}: ${(error as Error).message}`)
    }
  }

  async #spawn(job: RunningJob<Buffer, Buffer>, input: JobInput, afterFile: string | undefined, signal: AbortSignal): Promise<Buffer> {
    const [name = '', ...args] = this.#program
    const child = spawn(name, args, {
      env: environmentOf(job, input, afterFile),
      stdio: ['pipe', this.#capturesOutput ? 'pipe' : 'inherit', 'inherit'],
      detached: HAS_PROCESS_GROUPS,
    })
    const output: Buffer[] = []
    let outputBytes = 0
    child.stdout?.on('data', (chunk: Buffer) => {
      outputBytes += chunk.length
      if (outputBytes <= RESULT_BYTES_MAX) output.push(chunk)
    })
    const exited = new Promise<number | string | null>((resolve, reject) => {
      child.once('error', (cause) => reject(new TidemarkError('USAGE', `cannot run ${name}: ${cause.message}`, { cause })))
      child.once('close', (code, signalName) => resolve(code ?? signalName))
    })
    // Ignore write errors, because not every command reads its input to the end.
    child.stdin?.on('error', () => {})
    child.stdin?.end(input.raw ?? Buffer.alloc(0))
    let terminated: Promise<void> | undefined
    const abort = (): void => {
      terminated = terminate(child)
    }
    signal.addEventListener('abort', abort, { once: true })
    this.#running.add(child)
    try {
      const status = await exited
      if (status === EX_DATAERR) throw new Reject(`${name} exited with status ${status}`)
      if (status === EX_TEMPFAIL && this.#rateLimited !== undefined) throw this.#rateLimited
      if (status !== 0) throw new Error(`${name} ${typeof status === 'number' ? 'exited with status' : 'was killed by'} ${status}`)
      if (outputBytes > RESULT_BYTES_MAX)
        throw new Reject(`RESULT_TOO_LARGE: ${name} printed ${outputBytes} bytes, at most ${RESULT_BYTES_MAX} are allowed`)
      return Buffer.concat(output)
    } finally {
      signal.removeEventListener('abort', abort)
      await terminated
      this.#running.delete(child)
    }
  }

  /**
   * Sends SIGTERM and then SIGKILL to all running commands. It blocks in between, because the event loop no longer runs when the process
   * exits.
   */
  #terminateAll(): void {
    if (this.#running.size === 0) return
    for (const child of this.#running) signalGroup(child, 'SIGTERM')
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, KILL_AFTER_MS)
    for (const child of this.#running) signalGroup(child, 'SIGKILL')
  }
}

async function terminate(child: ChildProcess): Promise<void> {
  signalGroup(child, 'SIGTERM')
  await new Promise((resolve) => setTimeout(resolve, KILL_AFTER_MS))
  signalGroup(child, 'SIGKILL')
}

function signalGroup(child: ChildProcess, signal: NodeJS.Signals): void {
  try {
    if (HAS_PROCESS_GROUPS && child.pid !== undefined) process.kill(-child.pid, signal)
    else child.kill(signal)
  } catch {
    // All processes of the group have exited.
  }
}

function environmentOf(
  { id, idempotencyKey, topic, partition, offset, attempt }: RunningJob<Buffer, Buffer>,
  { rawKey }: JobInput,
  afterFile: string | undefined,
): NodeJS.ProcessEnv {
  return {
    ...process.env,
    // Undefined removes a variable that this process has inherited.
    TIDEMARK_JOB_ID: id,
    TIDEMARK_JOB_IDEMPOTENCY_KEY: idempotencyKey,
    TIDEMARK_JOB_AFTER_FILE: afterFile,
    TIDEMARK_JOB_TOPIC: topic,
    TIDEMARK_JOB_PARTITION: String(partition),
    TIDEMARK_JOB_OFFSET: String(offset),
    TIDEMARK_JOB_ATTEMPT: String(attempt),
    ...(rawKey !== null && !rawKey.includes(0) && { TIDEMARK_JOB_KEY: rawKey.toString() }),
  }
}
