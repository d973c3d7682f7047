/** The server and client interfaces of the comparison, and control of a server process. */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readdirSync, readFileSync } from 'node:fs'
import net from 'node:net'
import { join } from 'node:path'
import { residentMib } from '../harness.ts'

export interface Peer {
  readonly name: string
  /** Returns the server's version, or undefined if it is not installed. */
  version(): string | undefined
  /** The server setting that enables fsync before acknowledgement. Undefined if that is not a server-wide setting. */
  readonly syncing: string | undefined
  /** Prepares an empty data directory. One-time initialization happens here, so that it is not timed. */
  prepare(directory: string, isDurable: boolean): Promise<Launch>
}

export interface Launch {
  /** The port on 127.0.0.1 that the server listens on. */
  readonly port: number
  start(): ServerProcess
}

/** Changes to the nodes of a cluster, for injecting faults. */
export interface ClusterOptions {
  /** Environment variables, as `NAME=value` entries. */
  readonly environment?: readonly string[]
  /** Returns the port to advertise for a port that a node listens on. By default, it is the same port. */
  readonly advertise?: (port: number, nodeId: number) => Promise<number>
}

export interface Load {
  readonly recordBytes: number
  readonly batchBytes: number
  readonly recordCount: number
  /** The duration of each transaction. Omitted for a producer without transactions. Only Kafka's tools support it. */
  readonly transactionMs?: number
}

/** A client in a separate process, so that its CPU time and garbage do not affect other clients. Supports one call at a time. */
export interface Client {
  createTopic(topic: string, isDurable: boolean): Promise<unknown>
  deleteTopic(topic: string): Promise<unknown>
  /** Produces the load, and returns the throughput in records/s, measured until the last record is acknowledged. */
  produce(topic: string, load: Load): Promise<number>
  /** Consumes the topic from its start, and returns the throughput in records/s. */
  consume(topic: string, load: Load): Promise<number>
  /** Returns the median latency in ms of `count` sequential sends of one 1 KiB record. */
  send(topic: string, count: number): Promise<number>
  close(): unknown
}

/** The operations of a client library, without timing. */
export interface Library {
  createTopic(topic: string, isDurable: boolean): Promise<unknown>
  deleteTopic(topic: string): Promise<unknown>
  /** Resolves when all records are acknowledged. */
  produce(topic: string, load: Load, values: readonly Buffer[]): Promise<unknown>
  /** Reads `count` records from the start of the topic. */
  consume(topic: string, count: number): Promise<unknown>
  /** Resolves when the record is acknowledged. */
  send(topic: string, value: Buffer): Promise<unknown>
}

// A process that is killed by a signal does not emit `exit`, which would leave the servers running.
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => process.exit(130))

/** A server process and its descendants. */
export class ServerProcess {
  readonly #child: ChildProcess
  #output = ''

  constructor(program: string, ...args: readonly string[]) {
    this.#child = spawn(program, args, { stdio: ['ignore', 'pipe', 'pipe'] })
    for (const stream of [this.#child.stdout, this.#child.stderr])
      stream?.on('data', (chunk: Buffer) => {
        this.#output = `${this.#output}${chunk.toString()}`.slice(-OUTPUT_CHARACTERS_MAX)
      })
    // Also kills the server after an uncaught exception.
    const kill = (): void => void this.#child.kill('SIGKILL')
    process.once('exit', kill)
    this.#child.once('exit', () => process.off('exit', kill))
  }

  get pids(): number[] {
    return this.#child.pid === undefined ? [] : treeOf(this.#child.pid)
  }

  /** CPU seconds used so far, including threads and children that have exited. */
  get processorSeconds(): number {
    return this.#child.pid === undefined ? 0 : processorSecondsOf(this.#child.pid)
  }

  /** Throws if the server has exited. */
  checkAlive(): void {
    const { exitCode, signalCode, spawnfile } = this.#child
    if (exitCode !== null || signalCode !== null) throw new Error(`${spawnfile} ended: ${this.#output}`)
  }

  /** Resolves when the server accepts connections on `port`. */
  async untilListening(port: number): Promise<void> {
    const deadlineMs = performance.now() + READY_TIMEOUT_MS
    while (!(await isListening(port))) {
      this.checkAlive()
      if (performance.now() > deadlineMs) throw new Error(`nothing listens on ${port}`)
      await new Promise((resolve) => setTimeout(resolve, 5))
    }
  }

  /** The largest resident memory so far, in MiB. */
  get peakMib(): number {
    return residentMib(this.#child.pid as number, 'peak')
  }

  async stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    const { exitCode, signalCode } = this.#child
    if (exitCode !== null || signalCode !== null) return
    const ended = once(this.#child, 'exit')
    this.#child.kill(signal)
    const killTimer = setTimeout(() => this.#child.kill('SIGKILL'), STOP_TIMEOUT_MS)
    await ended
    clearTimeout(killTimer)
  }
}

/** Starts a server in a new subdirectory of `directory`, and resolves when it accepts connections. */
export async function startPeer(peer: Peer, directory: string, isDurable: boolean): Promise<{ port: number; stop(): Promise<void> }> {
  const { port, start } = await peer.prepare(mkdtempSync(join(directory, 'server-')), isDurable)
  const server = start()
  await server.untilListening(port)
  return { port, stop: () => server.stop() }
}

const OUTPUT_CHARACTERS_MAX = 2000
const READY_TIMEOUT_MS = 300_000
const STOP_TIMEOUT_MS = 20_000
/** The unit of the CPU times in /proc/PID/stat. It is the same on every Linux platform that Node.js supports. */
const TICKS_PER_SECOND = 100

/** The CPU seconds that a process and its descendants have used. */
export function processorSecondsOf(pid: number): number {
  return treeOf(pid).reduce((sum, member) => sum + ticksOf(member), 0) / TICKS_PER_SECOND
}

/** The pids of a process and its descendants. */
function treeOf(pid: number): number[] {
  const parents = readdirSync('/proc')
    .filter((name) => /^\d+$/.test(name))
    .map((name) => [Number(name), Number(statOf(Number(name))?.[1])] as const)
  const tree = [pid]
  for (const member of tree) tree.push(...parents.filter(([, parent]) => parent === member).map(([child]) => child))
  return tree
}

/** The fields of /proc/PID/stat from the third on, or undefined if the process has exited. */
function statOf(pid: number): readonly string[] | undefined {
  try {
    const text = readFileSync(`/proc/${pid}/stat`, 'utf8')
    return text.slice(text.lastIndexOf(')') + 2).split(' ')
  } catch {
    return undefined
  }
}

/** User and system time of a process and of its reaped children. */
function ticksOf(pid: number): number {
  return (statOf(pid) ?? []).slice(11, 15).reduce((sum, ticks) => sum + Number(ticks), 0)
}

/** Returns the output of a program, or undefined if it is not installed. */
export function outputOf(program: string, ...args: readonly string[]): string | undefined {
  const { error, stdout, stderr } = spawnSync(program, args, { encoding: 'utf8' })
  return error === undefined ? `${stdout}${stderr}` : undefined
}

/** Sends `count` records by calling `send` with batch sizes of at most `size`, with `inFlight` concurrent calls. */
export async function batched(count: number, size: number, inFlight: number, send: (count: number) => Promise<unknown>): Promise<void> {
  let left = count
  const worker = async (): Promise<void> => {
    while (left > 0) {
      const taken = Math.min(size, left)
      left -= taken
      await send(taken)
    }
  }
  await Promise.all(Array.from({ length: inFlight }, worker))
}

/** Returns `all` rotated by one position per round, so that each element takes a turn at going first. */
export function turns<T>(all: readonly T[], round: number): readonly T[] {
  const first = round % all.length
  return [...all.slice(first), ...all.slice(0, first)]
}

function isListening(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = net.connect(port, '127.0.0.1')
    socket.once('connect', () => {
      socket.destroy()
      resolve(true)
    })
    socket.once('error', () => resolve(false))
  })
}
