/** A simulated node across its restarts: the real node of `broker/node/server.ts` on a simulated disk, network and clock. */
import type { OpenStore } from '../../broker/archive/store/object-store.ts'
import type { NodeConfig } from '../../broker/config/node-config.ts'
import { defaultNodeConfig } from '../../broker/config/config.ts'
import type { OpenSource, Source, SourceOptions } from '../../broker/mirrors/source.ts'
import type { NodeNetwork } from '../../broker/transport/node-network.ts'
import { type RunningNode, startNode } from '../../broker/node/server.ts'
import { addServices } from '../../broker/transport/grpc/services.ts'
// Preload lazily imported modules, because loading one from the real disk during a run takes real time.
import { type Api, APIS_BY_KEY } from '../../broker/transport/kafka/apis.ts'
import { KafkaServer } from '../../broker/transport/kafka/kafka-server.ts'
import type { Log } from '../../runtime/runtime.ts'
import { SimDisk } from './disk.ts'
import { simDial } from './grpc-client.ts'
import { SimGrpcServer } from './grpc-server.ts'
import type { SimNetwork } from './network.ts'
import type { SimBucket } from './object-store.ts'
import { SimProcess } from './process.ts'
import { SocketListener } from './socket.ts'
import { type Chance, chanceOf } from '../support/random.ts'
import type { VirtualTime } from './virtual-time.ts'

const PORT = 9092

/** Number of metadata batches between snapshots. It is small, so that even short runs take snapshots. */
const SNAPSHOT_EVERY = 12

export function hostOf(nodeId: number): string {
  return `n${nodeId}`
}

export function addressOf(nodeId: number): string {
  return `${hostOf(nodeId)}:${PORT}`
}

/**
 * Returns the address of a node's simulated Kafka listener. The simulation has separate listeners for gRPC and Kafka, whereas in production
 * one port serves both.
 */
export function kafkaAddressOf(address: string): string {
  return `kafka ${address}`
}

/** The Kafka APIs, with handlers that list their requests in `process.requests`. */
function trackedApis(process: SimProcess): Map<number, Api> {
  const tracked = (api: Api): Api => ({
    ...api,
    handle: (call, request) => {
      const pending = api.handle(call, request)
      const end = process.beginRequest(api.name)
      pending.response.then(end, end)
      return pending
    },
  })
  return new Map([...APIS_BY_KEY].map(([key, api]) => [key, tracked(api)]))
}

/** The Kafka listener of one incarnation of a node. */
class SimKafka {
  readonly listener: SocketListener
  #server: KafkaServer | undefined

  constructor(process: SimProcess, address: string, broker: NodeInside['broker']) {
    this.listener = new SocketListener(process, address, (socket, peer) => {
      const present = broker()
      if (present === undefined) {
        socket.destroy()
        return
      }
      socket.on('close', () => present.connectionClosed(peer))
      this.#server ??= new KafkaServer(present, present.runtime.log, trackedApis(process))
      this.#server.inject(socket, 0)
    })
    process.onDeath(() => {
      this.#server = undefined
    })
  }

  async drain(graceMs: number): Promise<void> {
    await this.#server?.drain(graceMs)
  }
}

/** Node internals that tests may inspect. */
export interface NodeInside {
  readonly broker: Parameters<NodeNetwork['listen']>[0]['broker']
  readonly controllerNode: Parameters<NodeNetwork['listen']>[0]['controllerNode']
}

export interface SimNodeParts {
  readonly nodeId: number
  /** Host name on the simulated network. Default: `hostOf(nodeId)`, such as `n1`. */
  readonly host?: string
  readonly time: VirtualTime
  readonly network: SimNetwork
  readonly bucket: SimBucket
  readonly chance: Chance
  readonly tailCacheBytes: number
  readonly archiveCacheBytes?: number | undefined
  readonly journal: Partial<Pick<NodeConfig['limits'], 'journalBytes' | 'journalPartitionsMin'>>
  readonly config: Partial<Omit<NodeConfig, 'limits'>>
  /** Called when the process exits by itself. */
  readonly ended: (node: SimNode, failure: unknown) => void
  readonly log: (nodeId: number, level: keyof Log, event: string, fields: Readonly<Record<string, unknown>>) => void
}

/** One incarnation of a node, from process start to exit. */
export interface Life {
  readonly process: SimProcess
  inside: NodeInside | undefined
  running: RunningNode | undefined
  /** Startup has completed. */
  isStarted: boolean
  /** The error that failed the startup or made the process exit. */
  failure: unknown
}

export class SimNode {
  readonly nodeId: number
  readonly host: string
  disk: SimDisk
  readonly #parts: SimNodeParts
  life: Life | undefined
  /** Ids of the nodes for the `join` setting at the next start. If empty, the node starts as an initial member of the cluster. */
  join: readonly number[] = []
  snapshotEvery: number = SNAPSHOT_EVERY
  /** The setting `limits.disk_min_free` at the next start. */
  diskMinFreeBytes = 0
  /** Creates the client with which a mirror reads its source. */
  openSource: (process: SimProcess, options: SourceOptions) => Promise<Source> = () => Promise.reject(new Error('the run has no source'))

  constructor(parts: SimNodeParts) {
    this.nodeId = parts.nodeId
    this.host = parts.host ?? hostOf(parts.nodeId)
    this.#parts = parts
    this.disk = new SimDisk(chanceOf(Math.floor(parts.chance() * 2 ** 32)))
  }

  get isUp(): boolean {
    return this.life?.isStarted === true && this.life.process.isAlive
  }

  /** Starts a new process for the node. Startup is asynchronous: it sets `isStarted` or `failure` on the returned object. */
  start(overrides: Partial<Omit<NodeConfig, 'limits'>> = {}): Life {
    const { nodeId, time, chance, config, log, bucket } = this.#parts
    const process = new SimProcess(this.host, time, chanceOf(Math.floor(chance() * 2 ** 32)))
    const life: Life = { process, inside: undefined, running: undefined, isStarted: false, failure: undefined }
    this.life = life
    const quorumStore = this.disk.use(process)
    const nodeConfig = defaultNodeConfig({
      ...config,
      ...(this.join.length > 0 && { voters: [], join: this.join.map((id) => ({ host: hostOf(id), port: PORT })) }),
      ...overrides,
      nodeId,
      dataDir: '/data',
      listen: [{ host: this.host, port: PORT }],
      insecure: true,
      limits: {
        diskMinFreeBytes: this.diskMinFreeBytes,
        tailCacheBytes: this.#parts.tailCacheBytes,
        ...(this.#parts.archiveCacheBytes !== undefined && { archiveCacheBytes: this.#parts.archiveCacheBytes }),
        ...this.#parts.journal,
      },
    })
    const runtime = {
      clock: process.clock,
      timers: process.timers,
      random: process.random,
      files: this.disk.files,
      log: process.logTo((level, event, fields) => log(nodeId, level, event, fields)),
    }
    const openStore: OpenStore = async ({ url }) => bucket.open(url, process)
    const openSource: OpenSource = (options) => this.openSource(process, options)
    const options = { quorumStore, snapshotEvery: this.snapshotEvery, network: this.#network(life), openStore, openSource }
    startNode(nodeConfig, runtime, options).then(
      (running) => {
        life.running = running
        life.isStarted = true
        void running.failed.then((error) => this.#ended(life, error))
      },
      (error: unknown) => this.#ended(life, error),
    )
    return life
  }

  /** Stops the node as SIGTERM would: it hands over leadership and shuts down cleanly. */
  async stop(): Promise<void> {
    const { life } = this
    await life?.running?.close()
    if (life === undefined || this.life !== life || !life.process.isAlive) return
    life.process.kill()
    this.disk.killed()
    this.life = undefined
  }

  /** Kills the node as `kill -9` would. All written data survives, even if it was not synced. */
  kill(): void {
    if (this.life === undefined) return
    this.life.process.kill()
    this.life = undefined
    this.disk.killed()
  }

  /** Simulates a power loss, which may lose unsynced data. With `isAllLost`, all unsynced data is lost. */
  losePower(isAllLost?: boolean): void {
    if (this.life !== undefined) this.life.process.kill()
    this.life = undefined
    this.disk.powerLost(isAllLost)
  }

  /** Kills the node and replaces its disk with an empty one. */
  loseDisk(): void {
    this.kill()
    this.disk.wiped()
  }

  /** Whether the data directory is offline after a storage failure, which requires a restart. */
  get hasFailedDisk(): boolean {
    return this.life?.process.isAlive === true && this.life.inside?.broker()?.status.storageError()?.code === 'STORAGE_FAILED'
  }

  /** Ends the process after a failed startup or a fatal error. Its written data survives. */
  #ended(life: Life, failure: unknown): void {
    life.failure = failure
    life.isStarted = false
    if (!life.process.isAlive) return
    life.process.kill()
    if (this.life !== life) return
    this.disk.killed()
    this.#parts.ended(this, failure)
  }

  #network(life: Life): NodeNetwork {
    const { network } = this.#parts
    const address = `${this.host}:${PORT}`
    return {
      dial: simDial(network, life.process),
      listen: async (node, { limits }) => {
        life.inside = node
        const server = new SimGrpcServer(life.process, limits.keepaliveIntervalMs + limits.keepaliveTimeoutMs, (peer) =>
          node.broker()?.connectionClosed(peer),
        )
        addServices(server, node)
        network.listen(address, server)
        const kafka = new SimKafka(life.process, address, node.broker)
        network.listen(kafkaAddressOf(address), kafka.listener)
        const stop = (): void => {
          network.stopListening(address, server)
          network.stopListening(kafkaAddressOf(address), kafka.listener)
        }
        return {
          ports: [PORT],
          stats: {
            connectionCount: 0,
            refusedCount: 0,
            refusedByAddressCount: 0,
            unknownCount: 0,
            tlsCount: 0,
            protocols: { grpc: 0, http: 0, kafka: 0, amqp: 0, stomp: 0 },
          },
          stop,
          drain: async (graceMs) => {
            await Promise.all([server.drain(graceMs), kafka.drain(graceMs)])
          },
          destroy: stop,
        }
      },
    }
  }
}
