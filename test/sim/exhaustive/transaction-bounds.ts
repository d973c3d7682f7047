/** The bounds of a search over the transaction protocol, and the searches that the tests run. */
import { TRANSACTION_EPOCH_MAX } from '../../../protocol/transactions/limits.ts'

export type Protocol = 'library' | 'v2' | 'classic'

export interface TransactionBounds {
  readonly protocol: Protocol
  /** For each of the client's transactions, the partitions to which it may write one batch. */
  readonly writes: readonly (readonly number[])[]
  /** The epoch of the first transaction. */
  readonly firstEpoch: number
  /** Whether a second client may initialize the producer, which fences the first. */
  readonly hasSuccessor: boolean
  /** Whether the client may commit without listing a partition that it has written to, or write to one that it has not added. */
  readonly omitsPartition: boolean
  /** Whether a classic client's request to add a partition can arrive again after it has succeeded. */
  readonly repeatsAdds: boolean
}

export interface TransactionSearch {
  readonly about: string
  readonly bounds: TransactionBounds
  /** Larger bounds that override `bounds` if `TIDEMARK_EXHAUSTIVE=full` is set. */
  readonly full?: Partial<TransactionBounds>
}

const BASE = {
  writes: [
    [0, 1],
    [0, 1],
  ],
  firstEpoch: 0,
  hasSuccessor: false,
  omitsPartition: false,
  repeatsAdds: false,
} as const

const SHORT = { ...BASE, writes: [[0, 1], [0]] } as const
const ONE_PARTITION = { ...BASE, writes: [[0], [0]] } as const

const FULL = { writes: BASE.writes }

export const TRANSACTION_SEARCHES: readonly TransactionSearch[] = [
  { about: 'the client library', bounds: { ...SHORT, protocol: 'library' }, full: FULL },
  { about: 'the client library with an unlisted partition', bounds: { ...SHORT, protocol: 'library', omitsPartition: true }, full: FULL },
  { about: 'Kafka V2 with a successor', bounds: { ...SHORT, protocol: 'v2', hasSuccessor: true }, full: FULL },
  { about: 'Kafka V2 in the last epoch', bounds: { ...SHORT, protocol: 'v2', firstEpoch: TRANSACTION_EPOCH_MAX }, full: FULL },
  { about: 'Kafka classic', bounds: { ...SHORT, protocol: 'classic' }, full: { repeatsAdds: true } },
  {
    about: 'Kafka classic with repeated requests to add a partition',
    bounds: { ...ONE_PARTITION, protocol: 'classic', repeatsAdds: true },
    full: { hasSuccessor: true },
  },
  {
    about: 'Kafka classic with a successor',
    bounds: { ...ONE_PARTITION, protocol: 'classic', hasSuccessor: true },
    full: { writes: SHORT.writes },
  },
  {
    about: 'Kafka classic with a partition that was not added',
    bounds: { ...BASE, writes: [[1], [0, 1]], protocol: 'classic', omitsPartition: true },
  },
]
