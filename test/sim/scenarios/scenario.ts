/**
 * The fixture of the scripted simulation tests (scenarios). It provides a running cluster with one topic, records the clients' operations,
 * and checks at the end that the cluster recovers and has lost no records.
 */
import type { NodeConfig } from '../../../broker/config/node-config.ts'
import type { Partition } from '../../../broker/partitions/partition.ts'
import type { Admin } from '../../../client/admin/admin.ts'
import type { ProducerOptions } from '../../../client/types.ts'
import type { PartitionMetadata } from '../../../controller/metadata/image.ts'
import { SimCluster } from '../cluster.ts'
import { History } from '../history.ts'
import type { CallMessage, Hold } from '../network.ts'
import type { SimNode } from '../node.ts'
import { checkRecovery } from '../recovery-checks.ts'
import { streamOf } from '../../support/random.ts'
import { SimProducer, SimReader } from '../workload.ts'

export const TOPIC = 'orders'

export interface ScenarioOptions {
  readonly seed?: number
  readonly nodeCount?: number
  readonly controllerCount?: number
  readonly nodesPerMachine?: number
  readonly config?: Partial<Omit<NodeConfig, 'limits'>>
  /** If true, nodes use the production default settings. */
  readonly isShipped?: boolean
  readonly hasRacks?: boolean
  readonly tailCacheBytes?: number
  readonly archiveCacheBytes?: number
  /** Replication factor of the topic. Default: 3, with a minimum ISR of 2. */
  readonly replicas?: number
  readonly configs?: Readonly<Record<string, string>>
}

/** A log event of a node. */
export interface Said {
  readonly nodeId: number
  readonly event: string
  readonly fields: Readonly<Record<string, unknown>>
}

/** Runs `script` on a new cluster, then the recovery checks. Appends the end of the trace to any error. */
export async function play(options: ScenarioOptions, script: (scenario: Scenario) => Promise<void>): Promise<void> {
  const scenario = new Scenario(options)
  try {
    await scenario.begin()
    await script(scenario)
    await scenario.end()
  } catch (error) {
    const trace = scenario.cluster.trace.recent.slice(-40).join('\n')
    if (error instanceof Error) error.message += `\nseed ${scenario.cluster.seed}; the newest of what happened:\n${trace}`
    throw error
  }
}

export class Scenario {
  readonly cluster: SimCluster
  readonly history: History = new History()
  readonly said: Said[] = []
  readonly admin: Admin
  readonly #options: ScenarioOptions
  readonly #producers = new Map<string, SimProducer>()
  #checksRecovery = true

  constructor(options: ScenarioOptions) {
    this.#options = options
    this.cluster = new SimCluster({
      seed: options.seed ?? 1,
      nodeCount: options.nodeCount ?? 3,
      nodesPerMachine: options.nodesPerMachine,
      isShipped: options.isShipped ?? false,
      // Scenarios inspect and damage segment files right after a write.
      variesJournals: false,
      hasRacks: options.hasRacks,
      ...(options.controllerCount !== undefined && { controllerCount: options.controllerCount }),
      ...(options.config !== undefined && { config: options.config }),
      archiveCacheBytes: options.archiveCacheBytes,
      ...(options.tailCacheBytes !== undefined && { tailCacheBytes: options.tailCacheBytes }),
    })
    this.cluster.onEvent = (nodeId, event, fields) => this.said.push({ nodeId, event, fields })
    this.admin = this.cluster.openClient('admin').tm.admin
  }

  async begin(): Promise<void> {
    const { replicas = 3, configs = {} } = this.#options
    await this.cluster.begin()
    await this.cluster.run(this.admin.createTopic(TOPIC, { partitions: 1, replicas, configs }))
    await this.until('the topic is led', () => this.cluster.leaderOf(TOPIC) !== undefined)
  }

  /** Repairs all faults, then checks that the cluster recovers and that no acknowledged record is lost. */
  async end(): Promise<void> {
    if (!this.#checksRecovery) return
    this.cluster.network.heal()
    this.cluster.network.releaseAll()
    for (const producer of this.#producers.values()) producer.stop()
    for (const node of this.cluster.nodes) {
      node.life?.process.resume()
      if (node.life?.process.isAlive !== true) node.start()
    }
    await checkRecovery(this.cluster, this.history, [TOPIC])
  }

  /** Declares that this scenario may lose acknowledged records, which disables the durability and recovery checks. */
  acceptLoss(): void {
    this.#checksRecovery = false
    this.cluster.oracles.acceptsLoss = true
  }

  /** Disables the recovery checks, which expect every record, for a scenario that deletes or compacts records. */
  acceptDeletion(): void {
    this.#checksRecovery = false
  }

  get state(): PartitionMetadata {
    const state = this.cluster.stateOf(TOPIC)
    if (state === undefined) throw new Error('the topic is not there')
    return state
  }

  get leader(): SimNode {
    const leader = this.cluster.leaderOf(TOPIC)
    if (leader === undefined) throw new Error('nobody leads')
    return leader
  }

  get followers(): [SimNode, SimNode] {
    return this.cluster.followersOf(TOPIC) as [SimNode, SimNode]
  }

  node(nodeId: number): SimNode {
    return this.cluster.node(nodeId)
  }

  /** Returns a node's replica of the test partition. Throws if the replica is not open. */
  replicaOn(node: SimNode): Partition {
    const replica = this.cluster.partitionOf(node, TOPIC)
    if (replica === undefined) throw new Error(`node ${node.nodeId} has no open replica`)
    return replica
  }

  countOf(event: string, nodeId?: number): number {
    return this.said.filter((said) => said.event === event && (nodeId === undefined || said.nodeId === nodeId)).length
  }

  producer(name = 'p1', options: ProducerOptions = {}): SimProducer {
    let producer = this.#producers.get(name)
    producer ??= new SimProducer(this.cluster, this.history, name, streamOf(this.cluster.seed, name), options)
    this.#producers.set(name, producer)
    return producer
  }

  /** Sends `count` records and waits for their acknowledgements. They share one key, so their order is checked. */
  async send(count: number, name?: string): Promise<void> {
    const sends = Array.from({ length: count }, () => this.producer(name).send(TOPIC, 'k'))
    for (const sent of await this.cluster.run(Promise.all(sends)))
      if (sent.outcome !== 'ok') throw new Error(`${sent.value} is ${sent.outcome}`)
  }

  /** Sends one record and kills the producer once the leader has it on disk, so the record is never retried. */
  async leave(name: string): Promise<void> {
    const { log } = this.replicaOn(this.leader)
    const end = log.flushedOffset + 1
    const producer = this.producer(name)
    void producer.send(TOPIC)
    await this.until(`${name}'s record is on the leader's disk`, () => log.flushedOffset === end)
    producer.kill()
  }

  /**
   * Registers record values that a test sent without the fixture's producers, so that the final check does not report them as never sent.
   */
  writtenElsewhere(values: readonly string[]): void {
    for (const value of values) this.history.sending('elsewhere', TOPIC, value, value).outcome = 'indeterminate'
  }

  /** Starts a reader that consumes the topic from the beginning until the scenario ends. */
  follow(name = 'r1'): void {
    new SimReader(this.cluster, this.history, name).follow([TOPIC])
  }

  advance(ms: number): Promise<void> {
    return this.cluster.advance(ms)
  }

  async until(what: string, isTrue: () => boolean, timeoutMs = 20_000): Promise<void> {
    if (!(await this.cluster.until(isTrue, timeoutMs))) throw new Error(`not within ${timeoutMs} ms: ${what}`)
  }

  async untilInSync(...nodeIds: number[]): Promise<void> {
    const isSame = (isr: readonly number[]): boolean => isr.length === nodeIds.length && nodeIds.every((id) => isr.includes(id))
    await this.until(`in sync are ${nodeIds.join()}`, () => isSame(this.state.isr))
  }

  /** Reassigns the partition to these nodes, and waits until all are in the ISR and the first is leader. */
  async place(...nodeIds: number[]): Promise<void> {
    const { cluster, admin } = this
    await cluster.run(admin.cluster.reassign(TOPIC, 0, nodeIds))
    await this.until('the move has ended', () => this.state.replicas.join() === nodeIds.join() && this.state.addingReplicas.length === 0)
    await this.untilInSync(...nodeIds)
    if (this.state.leader !== nodeIds[0]) await cluster.run(admin.cluster.electLeaders([{ topic: TOPIC }]))
    await this.until(`node ${nodeIds[0]} leads`, () => this.cluster.partitionOf(this.node(nodeIds[0] as number), TOPIC)?.isLeader === true)
  }

  /** Transfers leadership to another ISR member, without waiting for other nodes to learn of it. */
  async lead(nodeId: number): Promise<void> {
    const replicas = [nodeId, ...this.state.replicas.filter((id) => id !== nodeId)]
    await this.cluster.run(this.admin.cluster.reassign(TOPIC, 0, replicas))
    await this.cluster.run(this.admin.cluster.electLeaders([{ topic: TOPIC }]))
    await this.until(`node ${nodeId} leads`, () => this.cluster.partitionOf(this.node(nodeId), TOPIC)?.isLeader === true)
  }

  /** Cuts all links among these nodes until the network is healed. */
  cutApart(...nodeIds: number[]): void {
    for (const id of nodeIds)
      this.cut(
        id,
        nodeIds.filter((other) => other !== id),
      )
  }

  /** Cuts the links between one node and the others, in both directions. */
  cut(nodeId: number, others: readonly number[]): void {
    this.cluster.split(
      [`n${nodeId}`],
      others.map((other) => `n${other}`),
    )
  }

  /** Holds back the Raft messages to a controller until they are released, so that its metadata becomes stale. */
  holdMetadata(nodeId: number): Hold {
    return this.cluster.network.hold(({ to, path }) => to === `n${nodeId}` && path === '/tidemark.v1.Quorum/Send')
  }

  /** Holds back messages of the gRPC method `call`: the requests that a node sends (`asked by`), or the responses to it (`answered to`). */
  holdCalls(nodeId: number, call: string, kind: 'asked by' | 'answered to'): Hold {
    const isIt = ({ from, to, isAnswer }: CallMessage): boolean =>
      kind === 'asked by' ? from === `n${nodeId}` && !isAnswer : to === `n${nodeId}` && isAnswer
    return this.cluster.network.hold((message) => message.path === `/tidemark.v1.${call}` && isIt(message))
  }

  /** The node ids, with the active controller last. */
  get nodesByController(): readonly number[] {
    const active = this.cluster.activeController?.nodeId
    const others = this.cluster.nodes.map(({ nodeId }) => nodeId).filter((id) => id !== active)
    return active === undefined ? others : [...others, active]
  }
}
