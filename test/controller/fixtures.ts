/** Shared fixtures for the controller tests: nodes, recognizable ids and a frozen clock. */
import { Controller, type ControllerParts } from '../../controller/controller.ts'
import { MemoryStore } from './memory-store.ts'
import { applyBatch } from '../../controller/metadata/apply.ts'
import type { Decision } from '../../controller/metadata/decision.ts'
import { EMPTY_IMAGE, type MetadataImage, type NodeMetadata } from '../../controller/metadata/image.ts'
import { topicById } from '../../controller/metadata/lookup.ts'
import { changeEach, unfenceNode } from '../../controller/metadata/node-states.ts'
import { assignClusterId, registerNode } from '../../controller/metadata/nodes.ts'
import { isFitToLead, nodeStates } from '../../controller/metadata/partition-change.ts'
import type { CreateContext } from '../../controller/metadata/topics.ts'
import type { NodeIncarnation, RegisterNodeRequest } from '../../controller/requests/requests.ts'
import type { MetadataStore } from './metadata-store.ts'
import { openSingleVoterLog } from './single-voter-log.ts'
import type { MetadataRecord, PartitionRecord, RegisterNodeRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { encodeUuid } from '../../protocol/naming/ids.ts'
import { silentLog } from '../../runtime/node.ts'
import type { Timer } from '../../runtime/runtime.ts'

/** The n-th test id, in the standard id format. */
export function idOf(number: number): string {
  const bytes = Buffer.alloc(16)
  bytes.writeUInt32BE(number, 12)
  return encodeUuid(bytes)
}

/** Identifies the running process of node `nodeId` as registered in `image`, for requests that allocate producer ids. */
export function runOf(image: MetadataImage, nodeId = 1): NodeIncarnation {
  return { clusterId: '', nodeId, nodeEpoch: image.nodes.get(nodeId)?.nodeEpoch ?? 0 }
}

let runs = 0

/** The registration request of a node that has just started. Each call uses a new incarnation id, as a restarted process does. */
export function requestOf(nodeId: number, changes: Partial<RegisterNodeRequest> = {}): RegisterNodeRequest {
  const { nodeEpoch: _epoch, ...registration } = nodeOf(nodeId, { incarnationId: idOf(1_000_000 + runs++) })
  return { ...registration, clusterId: '', cleanShutdownEpoch: 0, imageOf: '', ...changes }
}

export function nodeOf(nodeId: number, changes: Partial<RegisterNodeRecord> = {}): RegisterNodeRecord {
  return {
    nodeId,
    incarnationId: idOf(1000 + nodeId),
    directoryId: idOf(2000 + nodeId),
    host: `node${nodeId}`,
    port: 7000 + nodeId,
    rack: '',
    version: '0.4.0+level.8',
    roles: ['broker', 'controller'],
    nodeEpoch: 1,
    alternatives: [],
    starts: 0,
    ...changes,
  }
}

/** The image once the records of `decision` are committed. */
export function commit(image: MetadataImage, { records }: Pick<Decision<unknown>, 'records'>): MetadataImage {
  return records.length === 0 ? image : applyBatch(image, image.version, { records: [...records] }).image
}

export function applyRecords(image: MetadataImage, ...records: MetadataRecord[]) {
  return applyBatch(image, image.version, { records })
}

/**
 * Stands in for the comparison of logs, in tests whose disks are never damaged: `records`, changed so that a partition without a leader gets
 * a live eligible replica as its leader in the same batch.
 */
export function withElections(image: MetadataImage, records: readonly MetadataRecord[]): MetadataRecord[] {
  const after = commit(image, { records })
  const nodes = nodeStates(after)
  const elections = changeEach(after, nodes, ({ leader, elr }) => {
    const chosen = elr.find((id) => isFitToLead(id, nodes)) ?? elr.find(nodes.mayLead)
    return leader === -1 && chosen !== undefined ? { chosen } : undefined
  }).map(({ record }) => record?.value as PartitionRecord)
  const isReplaced = ({ record }: MetadataRecord): boolean =>
    record?.$case === 'partition' &&
    elections.some(({ topicId, partition }) => topicId === record.value.topicId && partition === record.value.partition)
  const oneStep = (elected: PartitionRecord): MetadataRecord => {
    const { leaderEpoch = 0, partitionEpoch = 0 } = topicById(image, elected.topicId)?.partitions[elected.partition] ?? {}
    return { record: { $case: 'partition', value: { ...elected, leaderEpoch: leaderEpoch + 1, partitionEpoch: partitionEpoch + 1 } } }
  }
  return [...records.filter((record) => !isReplaced(record)), ...elections.map(oneStep)]
}

/** Registers and unfences the node. */
export function enter(image: MetadataImage, nodeId: number, changes: Partial<RegisterNodeRequest> = {}): MetadataImage {
  const registered = commit(
    image,
    registerNode(image, requestOf(nodeId, changes), () => false),
  )
  return commit(registered, { records: unfenceNode(registered, registered.nodes.get(nodeId) as NodeMetadata) })
}

/** A cluster with an id and nodes 1 to `count`. */
export function clusterOf(count: number): MetadataImage {
  let image = commit(EMPTY_IMAGE, assignClusterId(EMPTY_IMAGE, idOf(1)))
  for (let nodeId = 1; nodeId <= count; nodeId++) image = enter(image, nodeId)
  return image
}

export function createContext(defaults: CreateContext['defaults'] = { partitions: 1, replicas: 1 }, firstId = 10_000): CreateContext {
  let next = firstId
  return { defaults, newTopicId: () => idOf(next++) }
}

/** Timers that the test fires manually. */
export class VirtualTimers {
  #nowMs = 0
  readonly #pending = new Set<{ readonly atMs: number; readonly run: () => void }>()

  after(delayMs: number, run: () => void): Timer {
    const entry = { atMs: this.#nowMs + delayMs, run }
    this.#pending.add(entry)
    return { cancel: () => this.#pending.delete(entry) }
  }

  /** Periodic timers never fire. The controller uses them for session expiry, which does not occur in these tests. */
  every(): Timer {
    return { cancel: () => {} }
  }

  nextTurn(): void {
    throw new Error('nothing in the controller waits for a turn')
  }

  get count(): number {
    return this.#pending.size
  }

  advance(byMs: number): void {
    this.#nowMs += byMs
    for (const entry of [...this.#pending].filter(({ atMs }) => atMs <= this.#nowMs)) {
      if (this.#pending.delete(entry)) entry.run()
    }
  }
}

/** A deterministic generator of incrementing bytes, so that every draw is unique. */
export function countingRandom(start = 0) {
  let next = start
  const bytes = (count: number): Buffer => {
    const drawn = Buffer.alloc(count)
    drawn.writeUInt32BE(next++, count - 4)
    return drawn
  }
  return { float: () => 0.5, bytes }
}

export function partsOf(timers = new VirtualTimers()): ControllerParts {
  const clock = { now: () => 0, monotonic: () => 0 }
  return {
    runtime: { clock, timers, random: countingRandom(), log: silentLog },
    sessionTimeoutMs: 6000,
    recoveryWaitMs: 30_000,
    defaults: { partitions: 2, replicas: 1 },
  }
}

/** Opens a controller on its own log. The store is closed with the controller, or if opening fails. */
export async function openController({ store, ...parts }: ControllerParts & { readonly store: MetadataStore }): Promise<Controller> {
  const log = await openSingleVoterLog(store)
  try {
    const controller = new Controller(log, parts)
    await controller.bootstrap()
    return controller
  } catch (error) {
    await log.close()
    throw error
  }
}

/** Starts a controller, and registers and unfences node 1. */
export async function startController(store: MetadataStore = new MemoryStore(), timers = new VirtualTimers()): Promise<Controller> {
  const controller = new Controller(await openSingleVoterLog(store), partsOf(timers))
  await controller.bootstrap()
  const { nodeEpoch } = await controller.registerNode(requestOf(1))
  await controller.heartbeat({ clusterId: '', nodeId: 1, nodeEpoch, metadataVersion: nodeEpoch, wantFence: false, wantShutdown: false })
  return controller
}

/** A store whose writes wait for `release`, or fail with `failure`. */
export class HeldStore extends MemoryStore {
  readonly appends: number[] = []
  closeCount = 0
  failure: Error | undefined
  #isHeld = false
  #held: (() => void)[] = []

  hold(): void {
    this.#isHeld = true
  }

  release(): void {
    this.#isHeld = false
    for (const go of this.#held.splice(0)) go()
  }

  override async append(offset: number, entries: readonly Buffer[]): Promise<void> {
    this.appends.push(entries.length)
    if (this.#isHeld) await new Promise<void>((resolve) => this.#held.push(resolve))
    if (this.failure !== undefined) throw this.failure
    await super.append(offset, entries)
  }

  override async close(): Promise<void> {
    this.closeCount++
  }
}

export function createRequest(...names: string[]) {
  return { topics: names.map((name) => ({ name, configs: {} })), validateOnly: false }
}

/** Lets all pending callbacks run. */
export function settle(): Promise<void> {
  return new Promise((resolve) => {
    setImmediate(resolve)
  })
}
