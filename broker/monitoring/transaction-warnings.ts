/** The health warning for partitions that an open transaction has blocked for a long time. */
import { formatTimeSpan } from '../../protocol/times.ts'
import type { Access } from '../access/access.ts'
import type { PartitionServices } from '../partitions/services.ts'
import { transactionalPartitions } from '../transactions/blocked-partitions.ts'
import type { HealthReason } from './operations/health.ts'

/** Twice the default transaction timeout of Kafka's clients, so that a transaction that is about to time out causes no warning. */
export const BLOCKED_WARNING_MS = 120_000

/** One warning that names the longest blocked partition among those that this node leads and the caller may describe. */
export function transactionWarnings(access: Access, broker: Pick<PartitionServices, 'partitions' | 'time'>): HealthReason[] {
  const [example, ...others] = transactionalPartitions(broker).filter(
    ({ topic, blockedMs }) => blockedMs >= BLOCKED_WARNING_MS && access.allows('describe', 'topic', topic),
  )
  if (example === undefined) return []
  const { topic, partition, producerId, lastStableOffset, blockedMs } = example
  const blocked = `a transaction of producer ${producerId} has blocked consumers of ${topic}-${partition} at offset ${lastStableOffset}`
  const more = others.length === 0 ? '' : ` (${others.length + 1} partitions that this node leads are blocked)`
  return [
    { code: 'TRANSACTION_BLOCKING', message: `${blocked} for ${formatTimeSpan(blockedMs)}${more}; see \`tidemark transaction list\`` },
  ]
}
