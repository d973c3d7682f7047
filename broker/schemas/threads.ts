/** Runs the schema libraries off the event loop. They generate code from schemas, so their time and memory must be bounded from outside. */
import { fileURLToPath } from 'node:url'
import workerpool from 'workerpool'
import { TidemarkError } from '../../protocol/errors.ts'
import { checkInstallation } from '../../runtime/installation.ts'
import type { Timer, Timers } from '../../runtime/runtime.ts'
import type { PreparedSchema, SchemaSource } from '../../schemas/format.ts'
import type { SchemaParser } from './registry-call.ts'
import { SerialTasks } from './serial-tasks.ts'
import type { PayloadBatch, PayloadResult, ThreadTasks } from './thread-main.ts'

export interface ThreadLimits {
  /** The time limit of one task. It excludes the wait for other tasks, the start of the thread and the loading of libraries. */
  readonly taskMs: number
  readonly heapMiB: number
  /** A thread ends after this time without a task. */
  readonly idleMs: number
}

export const THREAD_LIMITS: ThreadLimits = { taskMs: 10_000, heapMiB: 512, idleMs: 60_000 }

const WAITING_TASKS_MAX = 10_000

export class SchemaThreads implements SchemaParser {
  readonly #parsing: SchemaThread
  /** Separate threads, so that a slow registration or validation does not delay readers. */
  readonly #decoding: SchemaThread
  readonly #encoding: SchemaThread

  constructor(timers: Timers, limits: ThreadLimits = THREAD_LIMITS) {
    this.#parsing = new SchemaThread(timers, limits)
    this.#encoding = new SchemaThread(timers, limits)
    this.#decoding = new SchemaThread(timers, limits)
  }

  prepare(source: SchemaSource): Promise<PreparedSchema> {
    return this.#parsing.run('prepare', source)
  }

  incompatibilities(reader: SchemaSource, writer: SchemaSource): Promise<readonly string[]> {
    return this.#parsing.run('incompatibilities', reader, writer)
  }

  serialized(source: SchemaSource): Promise<string> {
    return this.#parsing.run('serialized', source)
  }

  compile(digest: string, source: SchemaSource, size: number): Promise<void> {
    return this.#decoding.run('compile', digest, source, size)
  }

  decode(batch: PayloadBatch): Promise<PayloadResult[]> {
    return this.#decoding.run('decode', batch)
  }

  encode(...args: Parameters<ThreadTasks['encode']>): ReturnType<ThreadTasks['encode']> {
    return this.#encoding.run('encode', ...args)
  }

  close(reason: TidemarkError): void {
    this.#encoding.close(reason)
    this.#decoding.close(reason)
    this.#parsing.close(reason)
  }
}

type ResultOf<Name extends keyof ThreadTasks> = Awaited<ReturnType<ThreadTasks[Name]>>

/** One thread, which starts on demand and runs one task at a time. A task that exceeds a limit ends the thread, and fails alone. */
class SchemaThread {
  readonly #timers: Timers
  readonly #limits: ThreadLimits
  readonly #tasks = new SerialTasks(WAITING_TASKS_MAX, 'tasks of the schema thread')
  #pool: workerpool.Pool | undefined
  /** Ends the thread, at the time limit of a task or when it is idle. */
  #timer: Timer | undefined
  #closed: TidemarkError | undefined

  constructor(timers: Timers, limits: ThreadLimits) {
    this.#timers = timers
    this.#limits = limits
  }

  run<Name extends keyof ThreadTasks>(name: Name, ...args: Parameters<ThreadTasks[Name]>): Promise<ResultOf<Name>> {
    return this.#tasks.run(async (): Promise<ResultOf<Name>> => {
      try {
        if (this.#closed !== undefined) throw this.#closed
        this.#timer?.cancel()
        this.#pool ??= createPool(this.#limits)
        if (this.#pool.stats().totalWorkers === 0) checkInstallation()
        return (await this.#pool.exec(name, args, { on: () => this.#endAfter(this.#limits.taskMs) })) as ResultOf<Name>
      } catch (error) {
        throw this.#closed ?? this.#errorOf(error)
      } finally {
        if (this.#pool !== undefined) this.#endAfter(this.#limits.idleMs)
      }
    })
  }

  close(reason: TidemarkError): void {
    this.#closed ??= reason
    this.#end()
  }

  #endAfter(delayMs: number): void {
    this.#timer?.cancel()
    this.#timer = this.#timers.after(delayMs, () => this.#end())
  }

  #end(): void {
    this.#timer?.cancel()
    void this.#pool?.terminate(true)
    this.#pool = undefined
  }

  #errorOf(error: unknown): TidemarkError {
    const { taskMs, heapMiB } = this.#limits
    // An error from the thread has lost its class.
    if (TidemarkError.is(error)) return new TidemarkError(error.code, error.message)
    const { message } = TidemarkError.from(error)
    if (this.#pool === undefined) return exceeded(`the time limit of ${taskMs} ms`)
    if (message.includes('memory limit')) return exceeded(`the memory limit of ${heapMiB} MiB`)
    if (message.includes('call stack size')) return exceeded('the stack limit, because its types are nested too deeply')
    // The thread may have failed to load a format.
    checkInstallation()
    return new TidemarkError('INTERNAL', `the schema thread failed: ${message}`, { cause: error })
  }
}

function exceeded(limit: string): TidemarkError {
  return new TidemarkError('INVALID_SCHEMA', `processing the schema exceeded ${limit}`)
}

function createPool({ heapMiB }: ThreadLimits): workerpool.Pool {
  const url = import.meta.url
  return workerpool.pool(fileURLToPath(new URL(`./thread-main.${url.endsWith('.ts') ? 'ts' : 'js'}`, url)), {
    workerType: 'thread',
    maxWorkers: 1,
    workerTerminateTimeout: 1,
    // A thread cannot start with some options of the process, such as `--input-type`.
    workerThreadOpts: { execArgv: [], resourceLimits: { maxOldGenerationSizeMb: heapMiB } },
  })
}
