/** Health warnings. */
import type { Access } from '../access/access.ts'
import type { PartitionServices } from '../partitions/services.ts'
import type { HealthReason } from './operations/health.ts'

export function partitionerWarnings(_access: Access, _broker: Pick<PartitionServices, 'partitions' | 'view'>): HealthReason[] {
  return []
}
