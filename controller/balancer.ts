/**
 * What the active controller does unasked, round by round: fences silent nodes, gives leadership back to preferred leaders, empties drained
 * nodes and fills new ones.
 *
 * `metadata/balancing.ts` decides the steps from the image. The balancer keeps what is not in the image: which nodes are being filled, and
 * whether anything is left to do.
 */
import { TidemarkError } from '../protocol/errors.ts'
import type { MetadataRecord } from '../protocol/gen/tidemark/v1/metadata.ts'
import type { Log } from '../runtime/runtime.ts'
import { drainReplicas, fillNodes, preferLeaders } from './metadata/balancing.ts'
import type { MetadataDelta, MetadataImage } from './metadata/image.ts'
import { endFillThrottle, fenceNodes, hasFillThrottle } from './metadata/node-states.ts'
import { raiseInternal } from './metadata/raise-internal.ts'
import type { NodeSessions } from './node-sessions.ts'

/** Decides the records of one step. */
export type BalancingStep = (image: MetadataImage) => MetadataRecord[]

export class Balancer {
  readonly #sessions: NodeSessions
  readonly #log: Log
  /** Nodes that have yet to get their share of the replicas. Not in the metadata: `restart` finds them again. */
  readonly #filling = new Set<number>()
  /** Nodes that are part of the cluster and not drained. */
  #members: ReadonlySet<number> = new Set()
  /** The image in which the last round found nothing to do. Until there is another one, a round costs nothing. */
  #settled: MetadataImage | undefined
  #isRunning = false

  constructor(sessions: NodeSessions, log: Log) {
    this.#sessions = sessions
    this.#log = log
  }

  /** This node became the active controller. Nodes that hold no replica, or are just getting some, are to be filled. */
  restart(image: MetadataImage): void {
    this.#filling.clear()
    this.#settled = undefined
    const partitions = [...image.topics.values()].flatMap((topic) => topic.partitions)
    const held = new Set(partitions.flatMap(({ replicas, addingReplicas }) => replicas.filter((id) => !addingReplicas.includes(id))))
    const coming = new Set(partitions.flatMap(({ addingReplicas }) => addingReplicas))
    for (const nodeId of image.nodes.keys()) if (!held.has(nodeId) || coming.has(nodeId)) this.#filling.add(nodeId)
    this.#members = membersOf(image)
  }

  /** Nodes that are new or not drained any more are to be filled. */
  follow(image: MetadataImage, { changedNodes, removedNodes }: Pick<MetadataDelta, 'changedNodes' | 'removedNodes'>): void {
    if (changedNodes.length === 0 && removedNodes.length === 0) return
    const members = membersOf(image)
    for (const nodeId of members) if (!this.#members.has(nodeId)) this.#filling.add(nodeId)
    this.#members = members
  }

  /** Runs one round, unless the one before is not over. `decide` commits the records of a step. Never rejects. */
  async run(decide: (step: BalancingStep) => Promise<void>): Promise<void> {
    if (this.#isRunning) return
    this.#isRunning = true
    try {
      await this.#round(decide)
    } catch (error) {
      // Without leadership there is nothing to do here. After any other error the next round tries again.
      const { code } = TidemarkError.from(error)
      if (code !== 'NOT_CONTROLLER' && code !== 'SHUTTING_DOWN') this.#log.warn('duties.failed', { error })
    } finally {
      this.#isRunning = false
    }
  }

  async #round(decide: (step: BalancingStep) => Promise<void>): Promise<void> {
    let expired: readonly number[] = []
    await decide((image) => {
      expired = this.#sessions.expired(image)
      return fenceNodes(image, expired)
    })
    if (expired.length > 0) this.#log.warn('nodes.fenced', { nodeIds: expired })
    let isSettled = true
    let seen: MetadataImage | undefined
    for (const next of [preferLeaders, drainReplicas, (image: MetadataImage) => this.#fill(image)]) {
      await decide((image) => {
        seen ??= image
        if (image === this.#settled) return []
        const records = next(image)
        isSettled &&= records.length === 0 && image === seen && this.#filling.size === 0
        return records
      })
    }
    if (isSettled) this.#settled = seen
  }

  #fill(image: MetadataImage): MetadataRecord[] {
    // A throttle is removed only here, so its node counts as being filled, also for a controller that has just taken over.
    for (const node of image.nodes.values()) if (hasFillThrottle(node)) this.#filling.add(node.nodeId)
    if (this.#filling.size === 0) return []
    // Only while nodes are being filled: replicas of internal topics that an operator takes away later stay away.
    const raised = raiseInternal(image)
    if (raised.length > 0) return raised
    const { records, filled } = fillNodes(image, this.#filling)
    for (const nodeId of filled) this.#filling.delete(nodeId)
    return [...records, ...filled.flatMap((nodeId) => endFillThrottle(image.nodes.get(nodeId)))]
  }
}

function membersOf(image: MetadataImage): Set<number> {
  return new Set([...image.nodes.values()].filter(({ draining }) => !draining).map(({ nodeId }) => nodeId))
}
