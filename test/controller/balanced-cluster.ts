/** A model cluster for the placement tests, and the operations that they apply to it. */
import { expect } from 'vitest'
import { Balancer } from '../../controller/balancer.ts'
import { machineNodeIds } from '../../controller/metadata/machines.ts'
import { alterNodes } from '../../controller/metadata/alter-nodes.ts'
import { alterPartitions } from '../../controller/metadata/alter-partitions.ts'
import { applyBatch } from '../../controller/metadata/apply.ts'
import { versionWithLevel } from '../../controller/metadata/feature-levels.ts'
import type { MetadataImage, NodeMetadata } from '../../controller/metadata/image.ts'
import { electByComparison } from '../../controller/metadata/log-comparison.ts'
import { targetReplicas, undrainedBrokers } from '../../controller/metadata/lookup.ts'
import { fenceNodes, unfenceNode } from '../../controller/metadata/node-states.ts'
import { registerNode } from '../../controller/metadata/nodes.ts'
import { restoreMetadata } from '../../controller/metadata/restore.ts'
import { createTopics, growTopics } from '../../controller/metadata/topics.ts'
import type { NodeSessions } from '../../controller/liveness/node-sessions.ts'
import type { AlterNode } from '../../controller/requests/requests.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { CONSUMER_OFFSETS_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { silentLog } from '../../runtime/node.ts'
import { clusterOf, createContext, idOf, requestOf } from './fixtures.ts'

const NO_EXPIRY = { expired: () => [] } as unknown as NodeSessions

/** A metadata image with the real balancer. */
export class Cluster {
  image: MetadataImage = clusterOf(0)
  readonly balancer = new Balancer(NO_EXPIRY, {
    ...silentLog,
    warn: (event, fields) => {
      if (event !== 'reassignments.cancelled') this.#failures.push(fields)
    },
  })
  /** The number of nodes of each machine that has several, by the id of its first node. */
  readonly nodeCounts = new Map<number, number>()
  readonly #failures: unknown[] = []

  /** Each character is the rack of one node, and a space is a node without a rack. */
  constructor(racks: string) {
    for (const [index, rack] of racks.split('').entries()) this.start(index + 1, rack.trim())
  }

  get assignments(): number[][] {
    return [...this.image.topics.values()].flatMap(({ partitions }) => partitions.map(targetReplicas))
  }

  /** The assignments that use fewer racks than they could. */
  get crowded(): number[][] {
    const rackCount = new Set(undrainedBrokers(this.image).map(({ rack }) => rack)).size
    return this.assignments.filter((ids) => new Set(ids.map((id) => this.node(id).rack)).size < Math.min(ids.length, rackCount))
  }

  node(nodeId: number): NodeMetadata {
    return this.image.nodes.get(nodeId) as NodeMetadata
  }

  replicasOn(nodeId: number): number {
    return this.assignments.filter((ids) => ids.includes(nodeId)).length
  }

  commit(records: readonly MetadataRecord[]): void {
    if (records.length === 0) return
    const { image, delta } = applyBatch(this.image, this.image.version, { records: [...records] })
    this.image = image
    this.balancer.follow(image, delta)
  }

  start(nodeId: number, rack: string, directoryId = this.image.nodes.get(nodeId)?.directoryId ?? idOf(2000 + nodeId)): void {
    const firstNodeId = [...this.nodeCounts].find(([first, count]) => machineNodeIds(first, count).includes(nodeId, 1))?.[0]
    const machine = { firstNodeId, machineNodeCount: this.nodeCounts.get(nodeId) }
    const request = requestOf(nodeId, { ...machine, rack, directoryId, version: versionWithLevel('0.2.0') })
    this.commit(registerNode(this.image, request, () => false).records)
    this.commit(unfenceNode(this.image, this.node(nodeId)))
    this.#reportLogs()
  }

  startMachine(firstNodeId: number, nodeCount: number, rack = ''): void {
    this.nodeCounts.set(firstNodeId, nodeCount)
    for (const nodeId of machineNodeIds(firstNodeId, nodeCount)) this.start(nodeId, rack)
  }

  /** Reports equal logs for all replicas, as heartbeats do. */
  #reportLogs(): void {
    const log = { startOffset: 0, endOffset: 0, epochs: [] }
    for (const { topicId, partitions } of this.image.topics.values()) {
      for (const [partition, { leaderEpoch, replicas }] of partitions.entries()) {
        const report = { topicId, partition, leaderEpoch, isDamaged: false, wasInSync: false, log }
        const logsOf = () => ({ reports: new Map(replicas.map((id) => [id, report])), isWaitOver: true })
        this.commit(electByComparison(this.image, [report], logsOf))
      }
    }
  }

  stop(...nodeIds: number[]): void {
    this.commit(fenceNodes(this.image, nodeIds))
  }

  create(partitions: number, replicas: number, name = `topic-${this.image.version}`): void {
    const request = { topics: [{ name, partitions, replicas, configs: {} }], validateOnly: false }
    this.commit(createTopics(this.image, request, createContext(undefined, 10_000 + this.image.version)).records)
  }

  alter(node: AlterNode): void {
    this.commit(alterNodes(this.image, { nodes: [node] }).records)
  }

  /** Runs one balancer round. */
  async balance(): Promise<void> {
    this.#reportLogs()
    await this.balancer.run(async (step) => this.commit(step(this.image)))
    expect(this.#failures).toEqual([])
  }

  /** Runs one balancer round, and then lets the live replicas catch up. */
  async round(): Promise<void> {
    await this.balance()
    for (const { topicId, partitions } of this.image.topics.values()) {
      for (const [partition, { leader, leaderEpoch, partitionEpoch, replicas, isr: before }] of partitions.entries()) {
        const isr = replicas.map((id) => this.node(id)).filter(({ fenced }) => !fenced)
        if (leader < 0 || isr.length === before.length) continue
        const changes = [{ topicId, partition, leaderEpoch, partitionEpoch, isr }]
        this.commit(alterPartitions(this.image, { clusterId: '', ...this.node(leader), partitions: changes }).records)
      }
    }
  }

  async settle(): Promise<void> {
    for (let rounds = 0, idle = 0; idle < 2; rounds++) {
      expect(rounds, 'balancing terminates').toBeLessThan(200)
      const before = this.image
      await this.round()
      idle = this.image === before ? idle + 1 : 0
    }
  }
}

/** Each operation gets an existing node and a small number. The controller may reject it. */
export const OPERATIONS = {
  create: (cluster, _node, count) => cluster.create(count + 1, 1 + (count % 3)),
  createInternal: (cluster, _node, count) => cluster.create(4, count % 2 === 0 ? 1 : 3, CONSUMER_OFFSETS_TOPIC),
  grow(cluster, _node, count) {
    const topics = [...cluster.image.topics.values()].map(({ name, partitions }) => ({ name, partitions: partitions.length + (count % 3) }))
    cluster.commit(growTopics(cluster.image, { topics, validateOnly: false }).records)
  },
  restore(cluster, _node, count) {
    const { version } = cluster.image
    const partitions = Array.from({ length: count + 1 }, () => ({ leaderEpoch: 1, archive: undefined }))
    const topics = [{ name: `restored-${version}`, topicId: idOf(50_000 + version), replicas: 3, configs: {}, partitions }]
    cluster.commit(restoreMetadata(cluster.image, { topics, records: [], nextProducerId: 0 }).records)
  },
  join: (cluster, { rack }) => cluster.start(cluster.image.nodes.size + 1, rack),
  stop: (cluster, { nodeId }) => cluster.stop(nodeId),
  stopRack: (cluster, { rack }) => cluster.stop(...[...cluster.image.nodes.keys()].filter((id) => cluster.node(id).rack === rack)),
  restart: (cluster, { nodeId, rack }) => cluster.start(nodeId, rack),
  replaceDisk: (cluster, { nodeId, rack }) => cluster.start(nodeId, rack, idOf(90_000 + cluster.image.version)),
  fillDisk: (cluster, node) => cluster.commit(unfenceNode(cluster.image, node, 2 ** 20)),
  drain(cluster, { nodeId, rack }) {
    const hasSibling = undrainedBrokers(cluster.image).some((other) => other.rack === rack && other.nodeId !== nodeId)
    if (hasSibling) cluster.alter({ nodeId, action: 'drain' })
  },
  undrain: (cluster, { nodeId }) => cluster.alter({ nodeId, action: 'undrain' }),
} satisfies Record<string, (cluster: Cluster, node: NodeMetadata, count: number) => void>
