/**
 * One node of the replication model, across restarts: the production `Partition` and leader and follower logic on an in-memory log, driven
 * one step at a time. As in the Raft model, each pair of node state and input is computed once.
 *
 * The production code must be loaded with its private fields exposed (`open-core.ts`).
 *
 * The model simplifies a real node: appends and truncations complete immediately, and a metadata update delivers all decisions made so far.
 */
import { hash } from 'node:crypto'
import { Partition } from '../../../broker/partitions/partition.ts'
import { nextFetch, stepFor } from '../../../broker/partitions/replication/follower-rules.ts'
import { isFromActiveController, isProposalCurrent, settle } from '../../../broker/partitions/replication/isr-changer.ts'
import { divergenceOf, noteProgress } from '../../../broker/partitions/replication/leader-rules.ts'
import type { IsrProposal } from '../../../broker/partitions/replication/leader-state.ts'
import type { AlterPartitionResult } from '../../../controller/requests/requests.ts'
import { LeaderEpochs } from '../../../log/leader-epochs.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { toErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import type { ReplicaFetchPartition, ReplicaFetchResult } from '../../../protocol/gen/tidemark/v1/replica.ts'
import { Interned } from './interned.ts'
import { argumentOf, type Kind, kindOf } from './replica-input.ts'
import type { Images } from './replica-images.ts'
import { CHARS, decodeRecords, encodeRecords, MemoryLog, type StoredRecord } from './replica-log.ts'
import { copyOf, textOf } from './structure.ts'

export interface FetchRequest {
  readonly from: number
  readonly nodeEpoch: number
  readonly to: number
  readonly entry: ReplicaFetchPartition
}

export interface FetchResponse {
  readonly to: number
  readonly nodeEpoch: number
  /** The leader epoch and fetch offset of the request that this responds to. */
  readonly leaderEpoch: number
  readonly fetchOffset: number
  readonly result: ReplicaFetchResult
}

export interface IsrResponse {
  readonly proposal: IsrProposal
  /** The controller's result for the partition. Undefined if it rejected the whole request. */
  readonly result: AlterPartitionResult | undefined
}

export interface View {
  readonly nodeId: number
  readonly isUp: boolean
  readonly nodeEpoch: number
  /** Number of the last metadata image that the node applied. */
  readonly image: number
  readonly leaderEpoch: number
  readonly isLeader: boolean
  readonly highWatermark: number
  readonly records: readonly StoredRecord[]
  readonly flushedOffset: number
  /** The replicas that the high watermark waits for, including those in a pending ISR proposal. */
  readonly maximalIsr: readonly number[]
  /** The ISR proposal to send to the controller, if any. */
  readonly pendingProposal: IsrProposal | undefined
  /** Id of the fetch request that the node would send next, or 0 for none. */
  readonly fetch: number
}

export interface Step {
  readonly next: number
  /** Id of the fetch response that the step produced, or 0 for none. */
  readonly response: number
  readonly wrong: string | undefined
}

/** A simulated delay that is longer than any timeout. */
const LONG_MS = 1e9

/** The model's `PartitionHost`, which also holds the node's identity and metadata. */
class Host {
  readonly nodeId: number
  readonly nodeEpoch: number
  readonly images: Images
  readonly replicaLagMaxMs = 10_000
  readonly clock = { now: () => 0, monotonic: () => 0 }
  image: number
  pendingProposal: IsrProposal | undefined

  constructor(nodeId: number, nodeEpoch: number, images: Images, image: number) {
    this.nodeId = nodeId
    this.nodeEpoch = nodeEpoch
    this.images = images
    this.image = image
  }

  machineOf(nodeId: number): number {
    return nodeId
  }

  isEligible(nodeId: number, nodeEpoch: number): boolean {
    const node = this.images.node(this.image, nodeId)
    return node.nodeEpoch === nodeEpoch && !node.fenced && !node.shuttingDown
  }

  hasRoom(): boolean {
    return true
  }

  isDegraded(): boolean {
    return false
  }

  addressOf(): undefined {
    return undefined
  }

  waiting(): void {}

  proposeIsr(_partition: Partition, proposal: IsrProposal): void {
    this.pendingProposal = proposal
  }

  flushed(): void {}
}

interface Replica {
  readonly nodeId: number
  log: MemoryLog
  /** The node's in-memory state. Undefined while the node is down. */
  running: Running | undefined
}

interface Running {
  readonly host: Host
  readonly partition: Partition
}

/** Fields that are excluded from state comparison, because they are constant or reachable through another field. */
const IGNORED_FIELDS = new Set([
  ...['images', 'config', 'private_config', 'clock', 'budget', 'topicId', 'topic'],
  ...['listener', 'private_log', 'private_host', 'private_rules'],
])

export class Replicas {
  readonly #images: Images
  readonly #states = new Interned<{ readonly replica: Replica; readonly view: View }>()
  /** The distinct fetch requests, fetch responses and ISR responses, each with a numeric id. For fetches, id 0 means none. */
  readonly requests = new Interned<FetchRequest | undefined>()
  readonly responses = new Interned<FetchResponse | undefined>()
  readonly decisions = new Interned<IsrResponse>()

  constructor(images: Images) {
    Object.freeze(images)
    this.#images = images
    this.requests.add('none', () => undefined)
    this.responses.add('none', () => undefined)
  }

  get count(): number {
    return this.#states.count
  }

  /** Returns the number of the initial state of a node, which is running and has an empty log. */
  begin(nodeId: number): number {
    return this.#add(this.#open(nodeId, this.#images.first, []))
  }

  view(state: number): View {
    return this.#states.get(state).view
  }

  step(state: number, input: number): Step {
    const replica = copyOf(this.#states.get(state).replica)
    try {
      const response = this.#perform(replica, kindOf(input), argumentOf(input))
      const responseNumber = response === undefined ? 0 : this.responses.add(JSON.stringify(response), () => response)
      return { next: this.#add(replica), response: responseNumber, wrong: undefined }
    } catch (error) {
      return { next: state, response: 0, wrong: error instanceof Error ? error.message : String(error) }
    }
  }

  #perform(replica: Replica, kind: Kind, argument: number): FetchResponse | undefined {
    const { running, log } = replica
    if (kind === 'start' || kind === 'startEmpty') {
      Object.assign(replica, this.#open(replica.nodeId, argument, kind === 'start' ? log.records : []))
      return undefined
    }
    if (running === undefined) throw new Error('a node that is down cannot receive an input')
    const { partition, host } = running
    switch (kind) {
      case 'metadata':
        host.image = argument
        partition.applyMetadata(this.#images.partition(argument))
        return undefined
      case 'append':
        append(partition, log, CHARS[argument] as string)
        return undefined
      case 'flush':
        log.flush()
        return undefined
      case 'review':
        partition.reviewIsr()
        return undefined
      case 'wait':
        letTimePass(partition)
        partition.reviewIsr()
        return undefined
      case 'fetch':
        return this.#serveFetch(log, running, this.requests.get(argument) as FetchRequest)
      case 'fetchResponse':
        this.#handleFetchResponse(log, partition, this.responses.get(argument) as FetchResponse)
        return undefined
      case 'isrResponse':
        this.#handleIsrResponse(running, this.decisions.get(argument))
        return undefined
      case 'crash':
        replica.log = this.#newLog(log.records.slice(0, argument))
        replica.running = undefined
        return undefined
    }
  }

  /** Serves a follower's fetch on the leader, as `broker/partitions/operations/replica-fetch.ts` does. */
  #serveFetch(log: MemoryLog, { host, partition }: Running, { from, nodeEpoch, entry }: FetchRequest): FetchResponse {
    const respond = (result: Partial<ReplicaFetchResult>): FetchResponse => ({
      to: from,
      nodeEpoch,
      leaderEpoch: entry.leaderEpoch,
      fetchOffset: entry.fetchOffset,
      result: { ...EMPTY_RESULT, topicId: entry.topicId, ...result },
    })
    try {
      if (nodeEpoch < this.#images.node(host.image, from).nodeEpoch) throw new TidemarkError('FENCED_NODE_EPOCH', 'the node epoch is stale')
      partition.checkLeadership(entry.leaderEpoch)
      noteProgress(partition, entry, { nodeId: from, nodeEpoch })
      const { highWatermark } = partition
      const diverging = divergenceOf(partition, entry)
      if (diverging !== undefined) return respond({ highWatermark, diverging })
      return respond({ highWatermark, batches: encodeRecords(log.records.slice(entry.fetchOffset)) })
    } catch (error) {
      if (!TidemarkError.is(error)) throw error
      return respond({ error: toErrorDetail(error) })
    }
  }

  /** Applies a fetch response on the follower, as `broker/partitions/replication/replica-fetcher.ts` does. */
  #handleFetchResponse(log: MemoryLog, partition: Partition, { leaderEpoch, fetchOffset, result }: FetchResponse): void {
    // Ignore the response if leadership has changed since the request was sent.
    if (leaderEpoch !== partition.leaderEpoch || partition.isLeader) return
    const step = stepFor(log, fetchOffset, { ...result, batches: result.batches.length > 0 ? [result.batches] : [] })
    switch (step.kind) {
      case 'append':
        for (const record of decodeRecords(Buffer.concat(step.batches))) log.appendAsFollower(record)
        break
      case 'truncate':
      case 'reset':
        partition.beginChange()
        log.truncate(step.offset)
        partition.replaceLog(log as never)
        return
      case 'start-with':
        throw new Error('every batch of the model has one record, so a log cannot start inside a batch')
      case 'wait':
        return
      case 'nothing':
        break
    }
    partition.applyLeaderOffsets(result.highWatermark, result.replicatedBelow)
  }

  /** Applies the controller's response to an ISR proposal, as `broker/partitions/replication/isr-changer.ts` does. */
  #handleIsrResponse({ host, partition }: Running, { proposal, result }: IsrResponse): void {
    const { pendingProposal } = host
    const isPending = pendingProposal !== undefined && JSON.stringify(pendingProposal) === JSON.stringify(proposal)
    if (isFromActiveController(result)) {
      if (isPending) host.pendingProposal = undefined
      settle(partition, isPending ? pendingProposal : proposal, result)
    } else if (isPending && !isProposalCurrent(partition, pendingProposal)) host.pendingProposal = undefined
  }

  #open(nodeId: number, image: number, records: readonly StoredRecord[]): Replica {
    const { nodeEpoch } = this.#images.node(image, nodeId)
    const host = new Host(nodeId, nodeEpoch, this.#images, image)
    const log = this.#newLog(records)
    const metadata = this.#images.partition(image)
    const { config } = this.#images.topic(this.#images.first)
    const partition = new Partition({ log: log as never, config, metadata, budget: undefined as never, host: host as never })
    return { nodeId, log, running: { host, partition } }
  }

  #newLog(records: readonly StoredRecord[]): MemoryLog {
    const { name, topicId, config } = this.#images.topic(this.#images.first)
    return new MemoryLog({ topic: name, topicId, config, records, leaderEpochs: new LeaderEpochs() })
  }

  #add(replica: Replica): number {
    const digest = hash('sha1', textOf(replica, IGNORED_FIELDS), 'base64')
    return this.#states.add(digest, () => ({ replica, view: this.#viewOf(replica) }))
  }

  #viewOf({ nodeId, log, running }: Replica): View {
    const { records, flushedOffset } = log
    if (running === undefined) return { ...DOWN, nodeId, records, flushedOffset }
    const { host, partition } = running
    const { isLeader, leaderEpoch, highWatermark } = partition
    const leaderState = (partition as unknown as OpenPartition).private_leader
    const { pendingProposal } = host
    return {
      nodeId,
      isUp: true,
      nodeEpoch: host.nodeEpoch,
      image: host.image,
      leaderEpoch,
      isLeader,
      highWatermark,
      records,
      flushedOffset,
      maximalIsr: [...(leaderState?.private_isr ?? []), ...(leaderState?.private_proposal?.isr.map((member) => member.nodeId) ?? [])],
      pendingProposal: pendingProposal !== undefined && isProposalCurrent(partition, pendingProposal) ? pendingProposal : undefined,
      fetch: this.#fetchOf(log, running),
    }
  }

  #fetchOf(log: MemoryLog, { host, partition }: Running): number {
    const { nodeId, nodeEpoch } = host
    const { leader, leaderEpoch } = partition.metadata
    if (partition.isLeader || leader < 0 || leader === nodeId) return 0
    const entry = nextFetch(log as never, { topicId: log.topicId, partition: log.partition, leaderEpoch, suspect: false }, 1)
    const request = { from: nodeId, nodeEpoch, to: leader, entry }
    return this.requests.add(JSON.stringify(request), () => request)
  }
}

const DOWN = {
  isUp: false,
  nodeEpoch: -1,
  image: -1,
  leaderEpoch: -1,
  isLeader: false,
  highWatermark: 0,
  maximalIsr: [],
  pendingProposal: undefined,
  fetch: 0,
}

const EMPTY_RESULT = {
  topicId: '',
  partition: 0,
  error: undefined,
  highWatermark: 0,
  logStartOffset: 0,
  diverging: undefined,
  batches: Buffer.alloc(0),
  // The model has no compaction.
  sparseBelow: 0,
  replicatedBelow: 0,
}

interface OpenProgress {
  caughtUpAtMs: number
  catchUpTarget: { readonly endOffset: number; atMs: number } | undefined
}

interface OpenPartition {
  readonly private_leader:
    | {
        private_startedAtMs: number
        private_retryAtMs: number
        readonly private_isr: readonly number[]
        readonly private_proposal: IsrProposal | undefined
        readonly private_progress: ReadonlyMap<number, OpenProgress>
      }
    | undefined
}

function append(partition: Partition, log: MemoryLog, text: string): void {
  try {
    partition.checkLeadership(undefined)
    partition.checkEnoughReplicas()
  } catch (error) {
    if (!TidemarkError.is(error)) throw error
    return
  }
  partition.append(Buffer.from(text))
  log.written()
}

/** Simulates a long delay. The node's clock is fixed, so this moves the leader's timestamps into the past instead. */
function letTimePass(partition: Partition): void {
  const leader = (partition as unknown as OpenPartition).private_leader
  if (leader === undefined) return
  leader.private_startedAtMs = -LONG_MS
  leader.private_retryAtMs = -LONG_MS
  for (const progress of leader.private_progress.values()) {
    progress.caughtUpAtMs = Math.min(progress.caughtUpAtMs, -LONG_MS)
    if (progress.catchUpTarget !== undefined) progress.catchUpTarget = { ...progress.catchUpTarget, atMs: -LONG_MS }
  }
}
