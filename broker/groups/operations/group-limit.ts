/** The limits on the groups and offsets of a node. The group of a route is exempt, so that consumers cannot block routes. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { NodeConfig } from '../../config/node-config.ts'
import type { NodeServices } from '../../membership/services.ts'
import type { GroupCoordinator } from '../coordinator.ts'
import { growthBy } from '../group-memory.ts'
import type { GroupRecord, GroupState } from '../group-state.ts'

type GroupLimitDeps = Pick<NodeServices, 'stateMemory' | 'view'> & { readonly groups: GroupCoordinator; readonly config: NodeConfig }

/** Throws `LIMIT_EXCEEDED` if this node cannot coordinate another group. Every operation that can create a group calls it. */
export function checkGroupLimit({ groups: { groupCount }, config, view, stateMemory }: GroupLimitDeps, group: string): void {
  const max = config.limits.groupsMax
  if (view.image.routes.has(group)) return
  stateMemory.checkNew(`create group ${group}`)
  if (groupCount >= max)
    throw new TidemarkError('LIMIT_EXCEEDED', `this node coordinates ${groupCount} groups, at most ${max} are allowed (limits.groups)`)
}

/** Throws `LIMIT_EXCEEDED` if the records add more members or offsets to the group than this node has memory for. */
export function checkGroupGrowth({ view, stateMemory }: GroupLimitDeps, state: GroupState, records: readonly GroupRecord[]): void {
  const bytes = records.reduce((sum, record) => sum + growthBy(state, record), 0)
  if (bytes > 0 && !view.image.routes.has(state.group)) stateMemory.checkNeeded(`add members or offsets to group ${state.group}`, bytes)
}

/** The number of offsets on this node at which the group can add no more. */
export function nodeOffsetLimit({ config, view }: GroupLimitDeps, group: string): number {
  return view.image.routes.has(group) ? Number.POSITIVE_INFINITY : config.limits.groupOffsetsMax
}
