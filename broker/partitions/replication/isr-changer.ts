/**
 * Sends ISR proposals to the controller, batching all partitions, with one request in flight at a time.
 *
 * A partition is notified when its proposal is committed or rejected. If the outcome is unknown, the request is retried. Meanwhile the high
 * watermark waits for the members of both the current and the proposed ISR (the "maximal ISR"). After a stale-epoch error it keeps doing so
 * until the next metadata update, because an earlier attempt whose response was lost may have succeeded.
 */
import type { ActiveController } from '../../../controller/requests/active-controller.ts'
import type { AlterPartitionResult, NodeIncarnation } from '../../../controller/requests/requests.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Runtime } from '../../../runtime/runtime.ts'
import type { Partition } from '../partition.ts'
import type { IsrProposal } from './leader-state.ts'
import { OneAtATime } from './one-at-a-time.ts'

const RETRY_MS = 50
/** Maximum number of partitions per request. */
const PARTITIONS_MAX = 2000

/** Error codes that mean that the controller has a newer partition state, without revealing that state. */
const SUPERSEDED = new Set(['INVALID_UPDATE_VERSION', 'FENCED_LEADER_EPOCH'])

/** A partition that this node leads. */
export type IsrPartition = Pick<
  Partition,
  'topic' | 'topicId' | 'partition' | 'isLeader' | 'leaderEpoch' | 'metadata' | 'isRetired' | 'isrDecided' | 'isrRefused'
>

export interface IsrChangerParts {
  readonly controller: Pick<ActiveController, 'send'>
  readonly runtime: Pick<Runtime, 'timers' | 'random' | 'log'>
  readonly node: () => NodeIncarnation
}

export class IsrChanger {
  readonly #parts: IsrChangerParts
  readonly #pending = new Map<IsrPartition, IsrProposal>()
  readonly #sender: OneAtATime

  constructor(parts: IsrChangerParts) {
    this.#parts = parts
    this.#sender = new OneAtATime(parts.runtime.timers, () => this.#send())
  }

  propose(partition: IsrPartition, proposal: IsrProposal): void {
    this.#pending.set(partition, proposal)
    this.#sender.schedule()
  }

  close(): void {
    this.#sender.close()
  }

  async #send(): Promise<number | undefined> {
    const batch = [...this.#pending].slice(0, PARTITIONS_MAX)
    if (batch.length === 0) return undefined
    let delayMs = RETRY_MS * (1 + this.#parts.runtime.random.float())
    try {
      const partitions = batch.map(([{ topicId, partition }, { leaderEpoch, partitionEpoch, isr }]) => ({
        topicId,
        partition,
        leaderEpoch,
        partitionEpoch,
        isr,
      }))
      const { partitions: results } = await this.#parts.controller.send('alterPartitions', { ...this.#parts.node(), partitions })
      for (const [at, [partition, proposal]] of batch.entries()) this.#settle(partition, proposal, results[at])
      // Send new proposals immediately. Back off only if a proposal of this request is still undecided.
      if (batch.every(([partition, proposal]) => this.#pending.get(partition) !== proposal)) delayMs = 0
    } catch (error) {
      this.#parts.runtime.log.debug('isr.unanswered', { error: TidemarkError.from(error) })
      // The request failed because this node is fenced or reached no controller. The ISR change may still have been committed, so keep
      // retrying each proposal until newer metadata makes it obsolete.
      for (const [partition, proposal] of batch) if (!isProposalCurrent(partition, proposal)) this.#drop(partition, proposal)
    }
    return this.#pending.size > 0 ? delayMs : undefined
  }

  #settle(partition: IsrPartition, proposal: IsrProposal, result: AlterPartitionResult | undefined): void {
    // Results are matched to proposals by index. Ignore a result that names another partition or does not come from the active controller,
    // so that the proposal is sent again.
    if (!isFromActiveController(result) || result.topicId !== partition.topicId || result.partition !== partition.partition) return
    this.#drop(partition, proposal)
    const { topic, partition: number } = partition
    if (result.error !== undefined) this.#parts.runtime.log.debug('isr.refused', { topic, partition: number, code: result.error.code })
    settle(partition, proposal, result)
  }

  #drop(partition: IsrPartition, proposal: IsrProposal): void {
    if (this.#pending.get(partition) === proposal) this.#pending.delete(partition)
  }
}

/** True if the result comes from the active controller. Otherwise the proposal must be sent again. */
export function isFromActiveController(result: AlterPartitionResult | undefined): result is AlterPartitionResult {
  return result !== undefined && result.error?.code !== 'NOT_CONTROLLER'
}

/**
 * Notifies the partition that the controller has committed or rejected its ISR proposal. Does nothing after a stale-epoch error, because an
 * earlier attempt may have been committed.
 */
export function settle(
  partition: Pick<IsrPartition, 'isrDecided' | 'isrRefused'>,
  proposal: IsrProposal,
  { state, error }: AlterPartitionResult,
): void {
  if (state !== undefined) partition.isrDecided(state)
  else if (!SUPERSEDED.has(error?.code ?? '')) partition.isrRefused(proposal)
}

/** True if this node still leads the partition, and neither its leader epoch nor its partition epoch has advanced since the proposal. */
export function isProposalCurrent(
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
