/** The limit on the number of groups per node, checked by every operation that can create a group. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { NodeConfig } from '../../config/node-config.ts'
import type { GroupCoordinator } from '../coordinator.ts'

/** Throws `LIMIT_EXCEEDED` if this node already coordinates the maximum number of groups. */
export function checkGroupLimit({ groups, config }: { readonly groups: GroupCoordinator; readonly config: NodeConfig }): void {
  const count = groups.shards().reduce((sum, shard) => sum + shard.entities.size, 0)
  if (count >= config.limits.groupsMax)
    throw new TidemarkError('LIMIT_EXCEEDED', `this node coordinates ${count} groups, at most ${config.limits.groupsMax} are allowed`)
}
