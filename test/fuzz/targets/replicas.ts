/**
 * Fuzz target that sends fuzzed fetch responses to a follower. It covers their decoding and their effect on the follower's log, which must
 * keep working.
 */
import type { Partition } from '../../../broker/partitions/partition.ts'
import { PartitionRegistry } from '../../../broker/partitions/partition-registry.ts'
import { ReplicaFetcher, type ReplicaStreamEvents } from '../../../broker/partitions/replication/replica-fetcher.ts'
import { createThrottles } from '../../../broker/partitions/replication/throttle.ts'
import { EMPTY_IMAGE, type MetadataImage } from '../../../controller/metadata/image.ts'
import { patchBatch } from '../../../protocol/records/batch-header.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { type ReplicaFetchRequest, ReplicaFetchResponse } from '../../../protocol/gen/tidemark/v1/replica.ts'
import { decodeReplicaFetchResponse, type ReplicaFetchResponseMessage } from '../../../protocol/grpc/replica-codec.ts'
import type { DataDir } from '../../../log/directory/data-dir.ts'
import type { PartitionLog } from '../../../log/partition-log.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import { type Chance, pick, streamOf } from '../../support/random.ts'
import { MemoryFiles } from '../../../testing/memory-files.ts'
import { batchesOf } from '../../log/compaction-support.ts'
import { batchOf, configOf, createWorld, openDir, openOrders, type TestWorld, TOPIC_ID } from '../../log/support.ts'
import { sampleMessages } from '../messages.ts'
import { must, type Target } from '../target.ts'

const FOLLOWER = 1
const LEADER = 2
const LEADER_EPOCH = 3
/** The end offset of the follower's log, which starts at 0 and has the leader epochs 0 and 1. */
const LOG_END = 4

const METADATA = {
  replicas: [LEADER, FOLLOWER],
  isr: [LEADER, FOLLOWER],
  leader: LEADER,
  leaderEpoch: LEADER_EPOCH,
  partitionEpoch: 1,
  elr: [],
  addingReplicas: [],
  removingReplicas: [],
  lastKnownLeader: -1,
  changedVersion: 1,
}

/**
 * Number and length of the steps in which virtual time advances, so that disk operations can complete in between. Their total exceeds any
 * backoff of a follower.
 */
const STEPS = 40
const STEP_MS = 100

const CONFIG = configOf()
const ORDERS = {
  name: 'orders',
  topicId: TOPIC_ID,
  internal: false,
  config: CONFIG,
  configs: {},
  partitions: [METADATA],
  changedVersion: 1,
}
const IMAGE: MetadataImage = { ...EMPTY_IMAGE, topics: EMPTY_IMAGE.topics.with([], [[ORDERS.name, ORDERS]]) }

async function followerFiles(): Promise<MemoryFiles> {
  const world = createWorld()
  const log = await openOrders(await openDir(world), CONFIG)
  for (const [at, leaderEpoch] of [0, 0, 1].entries()) {
    log.append(batchOf(at === 2 ? ['c', 'd'] : ['a']), { leaderEpoch })
    await log.flush()
  }
  return world.files.crash(() => true)
}

/** A follower of one partition. The fuzzer acts as its leader. */
class Follower {
  readonly requests: ReplicaFetchRequest[] = []
  readonly #world: TestWorld
  readonly #registry: PartitionRegistry
  readonly #fetcher: ReplicaFetcher
  #events: ReplicaStreamEvents | undefined
  #partition: Partition | undefined

  constructor(world: TestWorld, dataDir: DataDir) {
    const { runtime } = world
    this.#world = world
    const throttles = createThrottles({ nodeId: FOLLOWER, clock: runtime.clock, view: { image: IMAGE } })
    this.#fetcher = new ReplicaFetcher(LEADER, {
      nodeId: FOLLOWER,
      clusterId: () => 'c',
      nodeEpoch: () => 1,
      runtime,
      channel: {
        open: (_nodeId, events) => {
          this.#events = events
          return { send: (request) => void this.requests.push(request), close() {} }
        },
      },
      throttle: throttles.follower,
      truncate: (partition, offset) => this.#registry.truncate(partition, offset),
      reset: (partition, offset) => this.#registry.reset(partition, offset),
    })
    this.#registry = new PartitionRegistry({
      dataDir,
      runtime,
      partitionBudgetBytes: 1 << 20,
      host: {
        nodeId: FOLLOWER,
        clock: runtime.clock,
        replicaLagMaxMs: 1000,
        throttles,
        machineOf: (nodeId) => nodeId,
        isEligible: () => true,
        hasRoom: () => true,
        isDegraded: () => false,
        addressOf: () => undefined,
        waiting() {},
        proposeIsr() {},
        flushed: (partition) => this.#fetcher.progressed(partition),
        partitionUpdated: (partition) => {
          this.#partition = partition
          this.#fetcher.follow(partition)
        },
        closed() {},
        unreadable() {},
        isRelinquished: () => false,
        metadataOf: () => undefined,
      },
    })
  }

  async open(): Promise<void> {
    await this.#registry.openAll(IMAGE)
  }

  get partition(): Partition {
    if (this.#partition === undefined) throw new Error('the partition is not open')
    return this.#partition
  }

  /** The error with which the follower's log failed to open or reopen, if any. */
  get failure(): TidemarkError | undefined {
    return this.#registry.failures()[0]?.error
  }

  /** Advances virtual time until the follower has sent `count` requests and its partition is idle. Returns false on timeout. */
  async hasAsked(count: number): Promise<boolean> {
    for (let step = 0; step < STEPS; step++) {
      if (this.requests.length >= count && !this.partition.isChanging) return true
      await new Promise(setImmediate)
      if (step > 2) this.#world.time.advance(STEP_MS)
    }
    return false
  }

  /**
   * Delivers a fetch response to the follower. With `isMeant`, the response gets the request's correlation id. Otherwise the follower would
   * ignore it and keep waiting, so the stream is then failed.
   */
  answer(response: ReplicaFetchResponseMessage, isMeant: boolean): void {
    this.#events?.received(isMeant ? { ...response, correlationId: this.requests[0]?.correlationId ?? 0 } : response)
    if (!isMeant) this.break(new TidemarkError('UNAVAILABLE', 'the leader is silent'))
  }

  break(error: TidemarkError): void {
    this.#events?.broken(error)
  }

  close(): void {
    this.#fetcher.close()
  }
}

class FollowerUnderFire {
  #files = new MemoryFiles()
  readonly #seen = new Map<string, number>()

  async open(): Promise<void> {
    this.#files = await followerFiles()
  }

  async run(input: Buffer): Promise<void> {
    const world = createWorld(this.#files.copy())
    const dir = await openDir(world)
    const follower = new Follower(world, dir)
    await follower.open()
    must(await follower.hasAsked(1), 'a follower asks')
    const response = decoded(input)
    if (response instanceof TidemarkError) follower.break(response)
    else follower.answer(response, input.length % 8 !== 0)
    must(await follower.hasAsked(2), 'a follower asks again, whatever it was answered')
    must(follower.failure === undefined, `its log can be opened: ${follower.failure?.message}`)
    const { log, highWatermark } = follower.partition
    must(log.logStartOffset <= log.flushedOffset && log.flushedOffset <= log.logEndOffset, 'log start <= flushed <= log end')
    must(highWatermark <= log.logEndOffset, 'the high watermark lies in the log')
    await log.flush()
    await batchesOf(log)
    this.#note(world, log)
    // An INTERNAL error indicates a bug, unless the response contained an error: an unknown error code also maps to INTERNAL.
    const blamed = world.lines.find(
      ({ event, fields }) => event === 'replica.postponed' && (fields as { code: string }).code === 'INTERNAL',
    )
    const isTold = !(response instanceof TidemarkError) && response.partitions.some(({ error }) => error !== undefined)
    must(blamed === undefined || isTold, `a follower does not stumble: ${JSON.stringify(blamed?.fields)}`)
    follower.close()
    await dir.close()
    if (response instanceof TidemarkError) throw response
  }

  figures(): Record<string, number> {
    return Object.fromEntries(this.#seen)
  }

  /** Counts the follower's reactions to the response. */
  #note({ lines }: TestWorld, log: PartitionLog): void {
    const events = new Set(lines.map(({ event }) => event).filter((event) => event.startsWith('replica.')))
    if (log.logEndOffset > LOG_END && !events.has('replica.begun-anew')) events.add('appended')
    for (const event of events) this.#seen.set(event, (this.#seen.get(event) ?? 0) + 1)
  }
}

/** Decodes a fetch response. Undecodable data yields UNAVAILABLE, because a real replication stream fails on such data. */
function decoded(input: Buffer): ReplicaFetchResponseMessage | TidemarkError {
  try {
    return decodeReplicaFetchResponse(input)
  } catch {
    return new TidemarkError('UNAVAILABLE', 'undecodable')
  }
}

const follower = new FollowerUnderFire()

const OFFSETS = [0, 1, 2, 3, LOG_END, LOG_END, LOG_END + 1, 100, 2 ** 31, 2 ** 53 - 1] as const
const EPOCHS = [-1, 0, 1, 2, LEADER_EPOCH, LEADER_EPOCH + 1, 2 ** 31 - 1] as const

function batchesFor(chance: Chance): Buffer {
  let offset: number = chance() < 0.7 ? LOG_END : pick(chance, OFFSETS)
  const count = Math.floor(4 * chance())
  return Buffer.concat(
    Array.from({ length: count }, () => {
      const batch = batchOf(['x', 'y'].slice(0, 1 + Math.floor(chance() * 2)))
      patchBatch(batch, 0, offset, chance() < 0.7 ? LEADER_EPOCH : pick(chance, EPOCHS))
      offset += chance() < 0.8 ? 2 : 7
      return batch
    }),
  )
}

function answerOf(chance: Chance): Buffer {
  const results = Array.from({ length: chance() < 0.8 ? 1 : 2 }, () => ({
    topicId: chance() < 0.9 ? TOPIC_ID : 'BBBBBBBBBBBBBBBBBBBBBB',
    partition: chance() < 0.9 ? 0 : 7,
    error:
      chance() < 0.2 ? { code: pick(chance, ['OFFSET_OUT_OF_RANGE', 'FENCED_LEADER_EPOCH', 'CORRUPT_LOG', 'NEW_CODE', '']) } : undefined,
    highWatermark: pick(chance, OFFSETS),
    logStartOffset: chance() < 0.5 ? 0 : pick(chance, OFFSETS),
    diverging: chance() < 0.3 ? { epoch: pick(chance, EPOCHS), endOffset: pick(chance, OFFSETS) } : undefined,
    batches: batchesFor(chance),
    sparseBelow: chance() < 0.6 ? 0 : pick(chance, OFFSETS),
    replicatedBelow: pick(chance, OFFSETS),
  }))
  const error = chance() < 0.05 ? { code: 'FENCED_NODE_EPOCH' } : undefined
  return Buffer.from(
    ReplicaFetchResponse.encode(fromPartial(ReplicaFetchResponse, { correlationId: 1, error, partitions: results })).finish(),
  )
}

export const replicaTargets: readonly Target[] = [
  {
    name: 'replica-answers',
    what: 'leader responses to a follower (ReplicaFetcher), which must keep its log consistent and fetch again',
    isWhole: true,
    open: () => follower.open(),
    seeds: (seed) => [
      ...Array.from({ length: 100 }, (_, at) => answerOf(streamOf(seed, `answer ${at}`))),
      ...sampleMessages('tidemark.v1.ReplicaFetchResponse', seed, 40),
    ],
    fresh: answerOf,
    run: (input) => follower.run(input),
    figures: () => follower.figures(),
    // Allow extra memory, because each execution opens a data directory.
    outputBytesMax: 64 * 1024,
    weight: 0.01,
  },
]
