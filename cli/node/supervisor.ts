/** Runs nodes as child processes, for `serve --cores` and `dev --nodes`. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import net from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { formatAddress } from '../../protocol/naming/addresses.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { systemCodeOf } from '../../runtime/runtime.ts'
import { PROGRAM } from '../command-line.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { type NodeStage, type QuiesceStep, STOP_WITH_PARENT } from '../terminal/interrupts.ts'

/** The backoff before a restart. It doubles, and is reset by a process that runs for the maximum. */
const BACKOFF_FIRST_MS = 250
const BACKOFF_MAX_MS = 30_000

export interface NodeExit {
  readonly status: number
  /** The signal, the exit code, or why the process could not be started. */
  readonly reason: string
  /** Whether the process was killed or never started, and therefore could not log a cause itself. */
  readonly isSilent: boolean
}

const NOT_RUNNING: NodeExit = { status: EXIT.ok, reason: 'not running', isSilent: false }

export class SupervisedNode {
  readonly #line: readonly string[]
  readonly #environment: NodeJS.ProcessEnv
  /** The stages that the current process has reported. */
  readonly #stages = new Set<unknown>()
  #child: ChildProcess | undefined
  #exited: Promise<NodeExit> = Promise.resolve(NOT_RUNNING)
  #restart: NodeJS.Timeout | undefined
  #isStopping = false
  #hasTimedOut = false

  /** `line` has the arguments of the `tidemark` command. */
  constructor(line: readonly string[], environment: NodeJS.ProcessEnv) {
    this.#line = line
    this.#environment = { ...environment, [STOP_WITH_PARENT]: 'true' }
  }

  get pid(): number {
    return this.#child?.pid ?? -1
  }

  /** Resolves when the current process has exited. */
  get exited(): Promise<NodeExit> {
    return this.#exited
  }

  start(): void {
    // A separate process group keeps Ctrl-C from reaching the node directly. The node stops gracefully when its IPC channel
    // closes, which also works if this process is killed, and on Windows, where SIGTERM cannot be handled.
    const child = spawn(process.execPath, [PROGRAM, ...this.#line], {
      stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
      env: this.#environment,
      windowsHide: true,
      detached: true,
    })
    this.#child = child
    this.#stages.clear()
    child.on('message', (stage) => this.#stages.add(stage))
    this.#exited = new Promise((resolve) => {
      child.once('exit', (code, signal) => {
        if (signal === null) resolve({ status: code ?? EXIT.failed, reason: `exit code ${code}`, isSilent: false })
        else resolve({ status: EXIT.failed, reason: this.#hasTimedOut ? 'killed after shutdown_timeout' : signal, isSilent: true })
      })
      child.on('error', ({ message }) => resolve({ status: EXIT.failed, reason: message, isSilent: true }))
    })
  }

  /** Resolves to false if the process exits before it reaches the stage. */
  reaches(stage: NodeStage): Promise<boolean> {
    return new Promise((resolve) => {
      if (this.#stages.has(stage)) resolve(true)
      this.#child?.on('message', (reported) => reported === stage && resolve(true))
      void this.#exited.then(() => resolve(false))
    })
  }

  /** Restarts the node whenever it exits, until `stop` is called. */
  keepRunning(onExit: (exit: NodeExit, backoffMs: number) => void, backoffMs = BACKOFF_FIRST_MS): void {
    const startedMs = performance.now()
    void this.#exited.then((exit) => {
      if (this.#isStopping) return
      const waitMs = performance.now() - startedMs >= BACKOFF_MAX_MS ? BACKOFF_FIRST_MS : backoffMs
      onExit(exit, waitMs)
      this.#exited = Promise.resolve(NOT_RUNNING)
      this.#restart = setTimeout(() => {
        this.start()
        this.keepRunning(onExit, Math.min(2 * waitMs, BACKOFF_MAX_MS))
      }, waitMs)
    })
  }

  /** Runs a step of `RunningNode.quiesce`, unless the node is still starting. Resolves to false if the step has timed out. */
  async quiesce(step: QuiesceStep, timeoutMs: number): Promise<boolean> {
    if (!this.#stages.has('ready')) return true
    // Webhooks that are aborted after the grace period get half as much time again.
    this.#child?.send([step, timeoutMs / 2], () => {})
    return Promise.race([this.reaches(step).then(() => true), sleep(timeoutMs, false, { ref: false })])
  }

  /** Shuts the node down gracefully, and kills it if it still runs after `timeoutMs`. */
  stop(timeoutMs?: number): Promise<NodeExit> {
    this.#isStopping = true
    clearTimeout(this.#restart)
    if (this.#child?.connected) this.#child.disconnect()
    if (timeoutMs !== undefined)
      setTimeout(() => {
        this.#hasTimedOut = true
        this.kill()
      }, timeoutMs).unref()
    return this.#exited
  }

  kill(): void {
    this.#child?.kill('SIGKILL')
  }
}

/**
 * Returns `requested` if that port is free, or any free port if `requested` is 0. Throws `ADDRESS_IN_USE` if the port is taken. Ports are
 * checked before any node starts, so that a conflict is reported at once and changes nothing.
 */
export async function freePort(host: string, requested: number, advice: string): Promise<number> {
  const server = net.createServer((socket) => socket.destroy())
  server.listen(requested, host)
  await once(server, 'listening').catch((cause: Error) => {
    const address = formatAddress(host, requested)
    if (systemCodeOf(cause) === 'EADDRINUSE')
      throw new TidemarkError('ADDRESS_IN_USE', `${address} is already in use; ${advice}`, { cause })
    throw new TidemarkError('INVALID_CONFIG', `cannot listen on ${address}: ${cause.message}`, { cause })
  })
  const { port } = server.address() as net.AddressInfo
  // A connection that the server closes leaves the port in TIME_WAIT. The node can still bind it, but Linux does not assign it to another
  // process in the meantime.
  if (requested === 0) await once(net.connect(port, host).resume(), 'close')
  server.close()
  await once(server, 'close')
  return port
}
