/** Controllers in one process, connected by a network that can be partitioned. */
import { onTestFinished } from 'vitest'
import type { LogFollower } from '../../controller/feed/metadata-log.ts'
import { MemoryRaftStore } from '../../controller/quorum/memory-raft-store.ts'
import type { QuorumReceiver, QuorumSender, QuorumTransport } from '../../controller/quorum/quorum-transport.ts'
import type { RaftDriverOptions } from '../../controller/quorum/raft-driver.ts'
import { openRaftLog, type RaftLog } from '../../controller/quorum/raft-log.ts'
import type { MessageType } from '../../controller/raft/messages.ts'
import type { RaftStore } from '../../controller/quorum/raft-store.ts'
import type { QuorumVoter } from '../../controller/requests/requests.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataBatch, MetadataSnapshot } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { nodeRuntime } from '../../runtime/node.ts'
import { idOf } from './fixtures.ts'

const ELECTION_TIMEOUT_MS = 150
const HEARTBEAT_INTERVAL_MS = 15

export class Hub {
  readonly #receivers = new Map<number, QuorumReceiver>()
  readonly refusals: { readonly nodeId: number; readonly error: Error }[] = []
  /** Isolated nodes, which neither send nor receive. */
  readonly cut: Set<number> = new Set()
  #awaited: { readonly nodeId: number; readonly type: MessageType; readonly resolve: () => void } | undefined

  /** Resolves when `nodeId` has received a message of that type. */
  delivered(nodeId: number, type: MessageType): Promise<void> {
    return new Promise((resolve) => {
      this.#awaited = { nodeId, type, resolve }
    })
  }

  open(nodeId: number): (receiver: QuorumReceiver) => QuorumTransport {
    return (receiver) => {
      this.#receivers.set(nodeId, receiver)
      return {
        send: (to, message, sender) => {
          setImmediate(() => {
            const target = this.cut.has(nodeId) || this.cut.has(to.nodeId) ? undefined : this.#receivers.get(to.nodeId)
            try {
              target?.receive(message, sender)
              if (target !== undefined && this.#awaited?.nodeId === to.nodeId && this.#awaited.type === message.type)
                this.#awaited.resolve()
            } catch (error) {
              this.refusals.push({ nodeId, error: error as Error })
              // Simulates a stream that the peer closed with an error.
              if (TidemarkError.is(error) && error.code === 'QUORUM_REPLACED') receiver.disconnected(to.nodeId, error)
            }
            if (target === undefined) receiver.unreachable(to.nodeId)
            if (message.type === 'snapshot') receiver.snapshotSent(to.nodeId, target !== undefined)
          })
        },
        close: async () => {
          if (this.#receivers.get(nodeId) === receiver) this.#receivers.delete(nodeId)
        },
      }
    }
  }
}

export function voter(nodeId: number, directoryId: string = idOf(2000 + nodeId)): QuorumVoter {
  return { nodeId, directoryId, host: `node${nodeId}`, port: 7000 + nodeId }
}

/** Controller 1 as the sender of a message. */
export function senderOf(changes: Partial<QuorumSender> = {}): QuorumSender {
  const { directoryId, host, port } = voter(1)
  return { clusterId: '', directoryId, toDirectoryId: '', starts: 0, incarnationId: '', host, port, generation: 0, ...changes }
}

/** Starts the Raft log of controller `nodeId` on the test network `hub`. The log is closed after the test. */
export async function start(
  hub: Hub,
  nodeId: number,
  options: {
    readonly store?: RaftStore
    readonly firstVoters?: readonly QuorumVoter[]
    readonly directoryId?: string
    readonly contacts?: readonly QuorumVoter[]
    readonly addressOf?: RaftDriverOptions['addressOf']
    readonly snapshotEvery?: number
  } = {},
): Promise<RaftLog> {
  const log = await openRaftLog({
    runtime: nodeRuntime(),
    nodeId,
    directoryId: options.directoryId ?? idOf(2000 + nodeId),
    clusterId: () => '',
    store: options.store ?? new MemoryRaftStore(),
    openTransport: hub.open(nodeId),
    firstVoters: options.firstVoters ?? [],
    contacts: () => Promise.resolve(options.contacts ?? []),
    ...(options.addressOf !== undefined && { addressOf: options.addressOf }),
    ...(options.snapshotEvery !== undefined && { snapshotEvery: options.snapshotEvery }),
    electionTimeoutMs: ELECTION_TIMEOUT_MS,
    heartbeatIntervalMs: HEARTBEAT_INTERVAL_MS,
  })
  onTestFinished(() => log.close())
  log.start()
  return log
}

/** Waits until one of the logs is active, and returns it. */
export async function activeOf(logs: readonly RaftLog[]): Promise<RaftLog> {
  const active = logs.find(({ leadership }) => leadership.isActive)
  if (active !== undefined) return active
  const { promise, resolve } = Promise.withResolvers<RaftLog>()
  const stops = logs.map((log) => log.onLeadership(({ isActive }) => isActive && resolve(log)))
  const found = await promise
  for (const stop of stops) stop()
  return found
}

/** Builds a metadata batch that creates the topic `name`, by which tests recognize the batch. */
export function batchOf(name: string): MetadataBatch {
  return { records: [{ record: { $case: 'topic', value: { name, topicId: '', internal: false, changedVersion: 0 } } }] }
}

function nameOf(batch: MetadataBatch): string {
  const record = batch.records[0]?.record
  return record?.$case === 'topic' ? record.value.name : ''
}

/** Follows a log, collects the names of its batches and provides them as a snapshot. */
export class Names implements LogFollower {
  names: string[] = []
  #wake = Promise.withResolvers<void>()

  apply(offset: number, batch: MetadataBatch): void {
    if (offset !== this.names.length) throw new Error(`offset ${offset} follows on ${this.names.length} batches`)
    this.names.push(nameOf(batch))
    this.#wake.resolve()
  }

  load({ version, records }: MetadataSnapshot): void {
    this.names = records.map((record) => nameOf({ records: [record] }))
    if (version !== this.names.length) throw new Error(`a snapshot of ${version} batches has ${this.names.length}`)
    this.#wake.resolve()
  }

  takeSnapshot(): MetadataSnapshot {
    return { version: this.names.length, records: this.names.flatMap((name) => batchOf(name).records) }
  }

  async reaches(count: number): Promise<void> {
    while (this.names.length < count) {
      this.#wake = Promise.withResolvers<void>()
      await this.#wake.promise
    }
  }
}

export function followNames(log: RaftLog): Names {
  const names = new Names()
  log.follow(0, {
    apply: (offset, batch) => names.apply(offset, batch),
    load: (snapshot) => names.load(snapshot),
    takeSnapshot: () => names.takeSnapshot(),
  })
  return names
}
