/**
 * Replicas on this node whose records are not as they were written. Each is given up as soon as another living node has everything. The
 * controller is asked to stop counting on the replica and to have another one lead; then its log is set aside and fetched anew. The
 * controller is asked even when nobody seems to count on the replica: it may just have been let into the ISR (`mayBeRefetched`).
 *
 * ```
 * found ──ask──> nobody counts on it, another leads, in a new epoch ──> set aside, fetched anew
 *           └──> nobody else has everything: kept, its sound records are served; asked again later
 * ```
 * A leader asks in the same way about a follower that is counted on and turns out to lack committed records.
 */
import type { ActiveController } from '../../../controller/active-controller.ts'
import type { PartitionMetadata } from '../../../controller/metadata/image.ts'
import type { MetadataView } from '../../../controller/metadata-view.ts'
import type { DistrustedReplica, DistrustReplicasResponse, NodeRun } from '../../../controller/requests.ts'
import type { DataDir, LogOptions } from '../../../log/data-dir.ts'
import type { PartitionLog } from '../../../log/partition-log.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Log, Runtime, Timer } from '../../../runtime/runtime.ts'
import type { Partition } from '../partition.ts'
import { OneAtATime } from './one-at-a-time.ts'

const RETRY_MS = 100

/** A replica that was kept is asked about again after this: by then another node may have everything. */
const KEPT_RETRY_MS = 10_000

/** Replicas in one request. */
const REPLICAS_MAX = 1000

export interface ReplicaName {
  readonly topic: string
  readonly topicId: string
  readonly partition: number
}

export interface DamagedReplica extends ReplicaName {
  readonly error: TidemarkError
}

interface Known extends DamagedReplica {
  /** The damaged log; undefined: it could not be opened. */
  readonly log: PartitionLog | undefined
  /** As in `mayBeRefetched`. */
  toldEpoch: number
  state: 'given-up' | 'kept' | 'refetched'
}

export interface DamagedReplicasParts {
  readonly controller: Pick<ActiveController, 'ask'>
  readonly view: MetadataView
  readonly runtime: Pick<Runtime, 'timers' | 'random' | 'log'>
  readonly node: () => NodeRun
  /** Sets the log aside, and fetches a new one from the leader. From this call on nothing is read from the old one. */
  readonly refetch: (replica: ReplicaName) => Promise<void>
}

export class DamagedReplicas {
  /** How many replicas were found damaged. */
  foundCount = 0
  readonly #parts: DamagedReplicasParts
  readonly #known = new Map<string, Known>()
  readonly #wanted = new Map<string, DistrustedReplica>()
  /** Replicas on other nodes that were found to lack records, with the leader epoch in which that was found. */
  readonly #incomplete = new Map<string, number>()
  readonly #turns: OneAtATime
  #keptRetry: Timer | undefined

  constructor(parts: DamagedReplicasParts) {
    this.#parts = parts
    this.#turns = new OneAtATime(parts.runtime.timers, () => this.#ask())
  }

  /** Replicas that are damaged now. */
  list(): readonly DamagedReplica[] {
    return [...this.#known.values()]
  }

  /** Another replica is about to lead: whoever cannot read here can read there. */
  isGivenUp({ topic, partition }: Pick<ReplicaName, 'topic' | 'partition'>): boolean {
    return [...this.#known.values()].some((one) => one.topic === topic && one.partition === partition && one.state === 'given-up')
  }

  /** `log`: undefined when it could not be opened. */
  found(replica: ReplicaName, log: PartitionLog | undefined, error: TidemarkError): void {
    const before = this.#known.get(keyOf(replica))
    if (this.#turns.isClosed || (before !== undefined && before.log === log)) return
    const { topic, topicId, partition } = replica
    this.foundCount++
    this.#parts.runtime.log.error('replica.damaged', { topic, partition, error: error.message })
    const known: Known = { topic, topicId, partition, log, error, toldEpoch: Number.POSITIVE_INFINITY, state: 'given-up' }
    this.#known.set(keyOf(replica), known)
    this.#act(known)
  }

  /** This node leads the partition, and a replica that is counted on lacks committed records. */
  lacksRecords({ topic, topicId, partition, leaderEpoch, highWatermark }: Partition, replicaId: number): void {
    const replica = { topicId, partition, replicaId, leaderEpoch }
    // The decision begins another leader epoch.
    if (this.#incomplete.get(wantedKeyOf(replica)) === leaderEpoch) return
    this.#incomplete.set(wantedKeyOf(replica), leaderEpoch)
    this.#parts.runtime.log.error('replica.incomplete', { topic, partition, replicaId, highWatermark })
    this.#want(replica)
  }

  /** The partition was opened, or its metadata changed. Called before its leader is told anything in a new epoch. */
  reviewed(partition: Partition): void {
    const known = this.#known.get(keyOf(partition))
    if (known === undefined) return
    // The damaged log has been replaced, or is about to be.
    if (known.log !== partition.log || partition.isChanging) this.#known.delete(keyOf(partition))
    else this.#act(known)
  }

  /** The partition is gone from this node. */
  forget(partition: ReplicaName): void {
    this.#known.delete(keyOf(partition))
  }

  close(): void {
    this.#turns.close()
    this.#keptRetry?.cancel()
  }

  #act(known: Known): void {
    const { topic, topicId, partition } = known
    const metadata = this.#parts.view.image.topics.get(topic)
    const state = metadata?.topicId === topicId ? metadata.partitions[partition] : undefined
    if (state === undefined || known.state === 'refetched') return
    const { nodeId } = this.#parts.node()
    const { leaderEpoch } = state
    const mayBegin = known.log !== undefined && mayBeRefetched(state, nodeId, known.toldEpoch)
    known.toldEpoch = leaderEpoch
    const replica = { topicId, partition, replicaId: nodeId, leaderEpoch }
    if (!mayBegin) {
      this.#want(replica)
      return
    }
    // The records that are fetched from here on are sound.
    this.#wanted.delete(wantedKeyOf(replica))
    void this.#refetch(known)
  }

  async #refetch(known: Known): Promise<void> {
    const { topic, partition } = known
    known.state = 'refetched'
    try {
      await this.#parts.refetch(known)
      this.#parts.runtime.log.warn('replica.set-aside', { topic, partition, error: known.error.message })
    } catch (error) {
      this.#parts.runtime.log.error('replica.refetch-failed', { topic, partition, error: TidemarkError.from(error).message })
    }
    if (this.#known.get(keyOf(known)) === known) this.#known.delete(keyOf(known))
  }

  #want(replica: DistrustedReplica): void {
    this.#wanted.set(wantedKeyOf(replica), replica)
    this.#turns.soon()
  }

  async #ask(): Promise<number | undefined> {
    // One request changes a partition once.
    const replicas = [...new Map([...this.#wanted.values()].map((replica) => [keyOf(replica), replica])).values()].slice(0, REPLICAS_MAX)
    if (replicas.length === 0) return undefined
    const { controller, node, runtime } = this.#parts
    let delayMs = 0
    try {
      this.#answered(replicas, await controller.ask('distrustReplicas', { ...node(), replicas }))
    } catch (error) {
      runtime.log.debug('replica.undecided', { error: TidemarkError.from(error) })
      delayMs = RETRY_MS * (1 + runtime.random.float())
    }
    return this.#wanted.size > 0 ? delayMs : undefined
  }

  /** Throws when the response is about other replicas. */
  #answered(asked: readonly DistrustedReplica[], { replicas }: DistrustReplicasResponse): void {
    const { nodeId } = this.#parts.node()
    if (asked.some(({ topicId, partition }, at) => replicas[at]?.topicId !== topicId || replicas[at].partition !== partition))
      throw new TidemarkError('UNAVAILABLE', 'the controller speaks of other replicas than it was asked about')
    for (const [at, replica] of asked.entries()) {
      this.#wanted.delete(wantedKeyOf(replica))
      const known = replica.replicaId === nodeId ? this.#known.get(keyOf(replica)) : undefined
      const error = replicas[at]?.error
      if (known === undefined || known.state === 'refetched') continue
      if (error === undefined) {
        // The metadata brings it.
        known.state = 'given-up'
        continue
      }
      if (known.state !== 'kept')
        this.#parts.runtime.log.warn('replica.kept', { topic: known.topic, partition: known.partition, code: error.code })
      known.state = 'kept'
      this.#keptRetry ??= this.#parts.runtime.timers.after(KEPT_RETRY_MS, () => {
        this.#keptRetry = undefined
        for (const one of this.#known.values()) this.#act(one)
      })
    }
  }
}

function wantedKeyOf(replica: DistrustedReplica): string {
  return `${keyOf(replica)}-${replica.replicaId}`
}

function keyOf({ topicId, partition }: { readonly topicId: string; readonly partition: number }): string {
  return `${topicId}-${partition}`
}

/** For `toldEpoch`: this run of the node has told no leader what is in the replica. */
export const UNTOLD = -1

/**
 * Whether nobody counts on the replica on this node, whatever was decided since `metadata`. Then its log may be emptied.
 *
 * The metadata may be old, and the controller may have let the replica into the ISR since. But it lets a replica in only by what that has
 * told its leader, in the same leader epoch and in the present run of the node. `toldEpoch` is the last epoch in which the node may have
 * told a leader anything. So a log is emptied only in a later epoch, which finds the replica outside ISR and ELR.
 */
function mayBeRefetched({ leader, leaderEpoch, isr, elr }: PartitionMetadata, nodeId: number, toldEpoch: number): boolean {
  return leaderEpoch > toldEpoch && leader >= 0 && leader !== nodeId && !isr.includes(nodeId) && !elr.includes(nodeId)
}

/** Whether the reason why a log could not be opened may have passed, or does not matter any more. */
export function mayBeOpenedNow({ code }: TidemarkError, metadata: PartitionMetadata, nodeId: number, toldEpoch: number): boolean {
  return code === 'DISK_FULL' || code === 'BUSY' || (code === 'CORRUPT_LOG' && mayBeRefetched(metadata, nodeId, toldEpoch))
}

/**
 * Opens the log of a replica. One with a damaged durable part is set aside and fetched anew if nobody counts on it. Else it stays as it is,
 * and this throws as `DataDir.openLog` does. `metadata` gives the newest: it may have changed by the time the damage is found.
 */
export async function openOrSetAside(
  dataDir: DataDir,
  log: Log,
  options: LogOptions,
  nodeId: number,
  toldEpoch: number,
  metadata: () => PartitionMetadata,
): Promise<PartitionLog> {
  try {
    return await dataDir.openLog(options)
  } catch (error) {
    const present = metadata()
    if (!TidemarkError.is(error) || error.code !== 'CORRUPT_LOG' || !mayBeRefetched(present, nodeId, toldEpoch)) throw error
    const { topic, partition } = options
    log.error('replica.set-aside', { topic, partition, leaderId: present.leader, error: error.message })
    return dataDir.resetLog(options, 0)
  }
}
