/**
 * Asks the controller to change the ISR of partitions: one request at a time, for all partitions that want a change.
 *
 * A partition learns of a refusal. When the outcome of a request is not known, it is sent again until it is, and the partition counts on
 * the larger ISR meanwhile. The partition does the same when the controller has a newer state than the one it was asked about: an earlier
 * request, whose answer was lost, may have led to that state. The metadata brings it.
 */
import type { ActiveController } from '../../../controller/active-controller.ts'
import type { AlterPartitionResult, NodeRun } from '../../../controller/requests.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Runtime } from '../../../runtime/runtime.ts'
import type { Partition } from '../partition.ts'
import type { IsrProposal } from './leader-state.ts'
import { OneAtATime } from './one-at-a-time.ts'

const RETRY_MS = 50
/** Partitions in one request. */
const PARTITIONS_MAX = 2000

/** Codes that say that the controller has a newer state. What that is, they do not say. */
const SUPERSEDED = new Set(['INVALID_UPDATE_VERSION', 'FENCED_LEADER_EPOCH'])

/** A partition that this node leads. */
export type IsrPartition = Pick<
  Partition,
  'topic' | 'topicId' | 'partition' | 'isLeader' | 'leaderEpoch' | 'metadata' | 'isRetired' | 'isrDecided' | 'isrRefused'
>

export interface IsrChangerParts {
  readonly controller: Pick<ActiveController, 'ask'>
  readonly runtime: Pick<Runtime, 'timers' | 'random' | 'log'>
  readonly node: () => NodeRun
}

export class IsrChanger {
  readonly #parts: IsrChangerParts
  readonly #wanted = new Map<IsrPartition, IsrProposal>()
  readonly #turns: OneAtATime

  constructor(parts: IsrChangerParts) {
    this.#parts = parts
    this.#turns = new OneAtATime(parts.runtime.timers, () => this.#ask())
  }

  want(partition: IsrPartition, proposal: IsrProposal): void {
    this.#wanted.set(partition, proposal)
    this.#turns.soon()
  }

  close(): void {
    this.#turns.close()
  }

  async #ask(): Promise<number | undefined> {
    const asked = [...this.#wanted].slice(0, PARTITIONS_MAX)
    if (asked.length === 0) return undefined
    let delayMs = RETRY_MS * (1 + this.#parts.runtime.random.float())
    try {
      const partitions = asked.map(([{ topicId, partition }, { leaderEpoch, partitionEpoch, isr }]) => ({
        topicId,
        partition,
        leaderEpoch,
        partitionEpoch,
        isr,
      }))
      const { partitions: results } = await this.#parts.controller.ask('alterPartitions', { ...this.#parts.node(), partitions })
      for (const [at, [partition, proposal]] of asked.entries()) this.#settle(partition, proposal, results[at])
      // Proposals that came meanwhile go at once. Those that this controller could not decide are sent again a little later.
      if (asked.every(([partition, proposal]) => this.#wanted.get(partition) !== proposal)) delayMs = 0
    } catch (error) {
      this.#parts.runtime.log.debug('isr.unanswered', { error: TidemarkError.from(error) })
      // The node is fenced, or reached no controller. The change may have been made, which the metadata or the next answer will tell.
      for (const [partition, proposal] of asked) if (!isPresent(partition, proposal)) this.#drop(partition, proposal)
    }
    return this.#wanted.size > 0 ? delayMs : undefined
  }

  #settle(partition: IsrPartition, proposal: IsrProposal, result: AlterPartitionResult | undefined): void {
    // A result is for this partition only if both its place in the response and its name say so.
    if (!isAnswer(result) || result.topicId !== partition.topicId || result.partition !== partition.partition) return
    this.#drop(partition, proposal)
    const { topic, partition: number } = partition
    if (result.error !== undefined) this.#parts.runtime.log.debug('isr.refused', { topic, partition: number, code: result.error.code })
    settle(partition, proposal, result)
  }

  #drop(partition: IsrPartition, proposal: IsrProposal): void {
    if (this.#wanted.get(partition) === proposal) this.#wanted.delete(partition)
  }
}

/** The result is that of the active controller. Else another one has to be asked. */
export function isAnswer(result: AlterPartitionResult | undefined): result is AlterPartitionResult {
  return result !== undefined && result.error?.code !== 'NOT_CONTROLLER'
}

/** Tells the partition what became of its proposal, as far as the result says. */
export function settle(
  partition: Pick<IsrPartition, 'isrDecided' | 'isrRefused'>,
  proposal: IsrProposal,
  { state, error }: AlterPartitionResult,
): void {
  if (state !== undefined) partition.isrDecided(state)
  else if (!SUPERSEDED.has(error?.code ?? '')) partition.isrRefused(proposal)
}

/** This node still leads the partition in the epoch of the proposal. */
export function isPresent(
  partition: Pick<IsrPartition, 'isRetired' | 'isLeader' | 'leaderEpoch' | 'metadata'>,
  { leaderEpoch, partitionEpoch }: IsrProposal,
): boolean {
  return (
    !partition.isRetired &&
    partition.isLeader &&
    partition.leaderEpoch === leaderEpoch &&
    partition.metadata.partitionEpoch <= partitionEpoch
  )
}
