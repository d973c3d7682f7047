/**
 * `tidemark/testing`: runs a real node inside your test process, on a free port.
 *
 * It is the same node as in production and uses real sockets. Its data is kept in memory, unless you configure a directory.
 */
import { mkdtemp } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type ConfigOverrides, defaultNodeConfig } from '../broker/config/config.ts'
import type { NodeConfig } from '../broker/config/node-config.ts'
import { type RaftStore, memoryQuorum, type RunningNode, startNode } from '../broker/node/server.ts'
import { THIS_MACHINE } from '../broker/config/setting-values.ts'
import { connect, type Tidemark } from '../client/connect.ts'
import { checkKnown } from '../client/known-options.ts'
import type { ConnectOptions } from '../client/types.ts'
import { TidemarkError } from '../protocol/errors.ts'
import type { Duration } from '../protocol/text/units.ts'
import { nodeClock, nodeRuntime, silentLog } from '../runtime/node.ts'
import { nodeFiles } from '../runtime/node-files.ts'
import type { Log, Runtime } from '../runtime/runtime.ts'
import { MemoryFiles } from './memory-files.ts'
import { TestClock } from './test-clock.ts'

export type { Log } from '../runtime/runtime.ts'

/** The options of `startTidemark`. */
export interface StartTidemarkOptions {
  /**
   * Where the node stores its data: in `memory` (the default), on `disk` in a temporary directory that `close` deletes, or in the directory
   * `path`, which is kept.
   */
  readonly storage?: 'memory' | 'disk' | { readonly path: string }
  /** The port to listen on. Default: a port that the operating system assigns. */
  readonly port?: number
  /** Overrides for the node's default settings. */
  readonly config?: Partial<Pick<NodeConfig, 'autoCreateTopics' | 'defaultPartitions' | 'retentionCheckMs' | 'compactionCheckMs'>> &
    Pick<ConfigOverrides, 'limits' | 'groups'>
  /** The node's logger. Default: no logging. */
  readonly log?: Log
}

/** The options of `advanceTime`. */
export interface AdvanceOptions {
  /** How long to wait for a job handler or webhook request, while the process is idle, before advancing without it. Default: 250 ms. */
  readonly handlerWait?: Duration
}

/** A running node for tests. `close` or the end of `await using` stops it. */
export interface TestTidemark extends AsyncDisposable {
  /** The address for `connect`, as `host:port`. */
  readonly address: string
  readonly host: string
  readonly port: number
  readonly clusterId: string
  /** Returns a client that is connected to the node. Closing the node closes the client. */
  connect(options?: ConnectOptions): Promise<Tidemark>
  /**
   * Advances the clock of delayed records, schedules, retry backoffs and queue rate limits. Resolves when the records that became due are
   * in their topics. Sessions, leases, transactions, retention and record timestamps keep using real time.
   */
  advanceTime(duration: Duration, options?: AdvanceOptions): Promise<void>
  /** The time of delayed records and schedules, in milliseconds since 1970: the real time plus all advances. */
  now(): number
  /** Shuts the node down gracefully and restarts it with the same data and port, so that clients can reconnect. */
  restart(): Promise<void>
  /** Closes the clients from `connect`, stops the node and deletes its temporary data. */
  close(): Promise<void>
}

/** Starts a node. Resolves when the node is ready for clients. */
export async function startTidemark(options: StartTidemarkOptions = {}): Promise<TestTidemark> {
  const storage = await openStorage(options.storage ?? 'memory')
  try {
    const node = new EmbeddedNode(options, storage)
    await node.start(options.port)
    return node
  } catch (error) {
    await storage.remove()
    throw error
  }
}

interface Storage {
  readonly dataDir: string
  readonly files: MemoryFiles | undefined
  readonly quorumStore: RaftStore | undefined
  remove(): Promise<void>
}

async function openStorage(storage: NonNullable<StartTidemarkOptions['storage']>): Promise<Storage> {
  if (storage === 'memory') return { dataDir: '/tidemark', files: new MemoryFiles(), quorumStore: memoryQuorum(), remove: async () => {} }
  if (storage !== 'disk') return { dataDir: storage.path, files: undefined, quorumStore: undefined, remove: async () => {} }
  const dataDir = await mkdtemp(join(tmpdir(), 'tidemark-test-'))
  return { dataDir, files: undefined, quorumStore: undefined, remove: () => nodeFiles.removeTree(dataDir) }
}

class EmbeddedNode implements TestTidemark {
  readonly #options: StartTidemarkOptions
  readonly #storage: Storage
  readonly #clients: Tidemark[] = []
  readonly #clock = new TestClock()
  #node: RunningNode | undefined

  constructor(options: StartTidemarkOptions, storage: Storage) {
    this.#options = options
    this.#storage = storage
  }

  get host(): string {
    return this.#running.host
  }

  get port(): number {
    return this.#running.port
  }

  get address(): string {
    return `${this.host}:${this.port}`
  }

  get clusterId(): string {
    return this.#running.clusterId
  }

  /** Starts the node on `port`. Port 0 selects a free port. */
  async start(port = 0): Promise<void> {
    const { config, log } = this.#options
    const { dataDir, files, quorumStore } = this.#storage
    const real = nodeRuntime(log ?? silentLog)
    const runtime: Runtime = files === undefined ? real : { ...real, files }
    const nodeConfig = defaultNodeConfig({
      ...config,
      dataDir,
      listen: [{ host: '127.0.0.1', port }],
      pushAllow: THIS_MACHINE,
      limits: { diskMinFreeBytes: 0, ...config?.limits },
    })
    this.#node = await startNode(nodeConfig, runtime, { testClock: this.#clock, ...(quorumStore !== undefined && { quorumStore }) })
  }

  async connect(options?: ConnectOptions): Promise<Tidemark> {
    const client = await connect(this.address, options)
    this.#clients.push(client)
    return client
  }

  async advanceTime(duration: Duration, options: AdvanceOptions = {}): Promise<void> {
    checkKnown(options, { handlerWait: true }, 'advanceTime')
    await this.#clock.advance(duration, options.handlerWait)
  }

  now(): number {
    return nodeClock.now() + this.#clock.offsetMs
  }

  async restart(): Promise<void> {
    const { port } = this
    this.#clock.detach()
    await this.#running.close()
    await this.start(port)
  }

  async close(): Promise<void> {
    await Promise.allSettled(this.#clients.map((client) => client.close()))
    await this.#node?.close()
    this.#node = undefined
    await this.#storage.remove()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  get #running(): RunningNode {
    if (this.#node === undefined) throw new TidemarkError('CLOSED', 'the node is closed')
    return this.#node
  }
}
