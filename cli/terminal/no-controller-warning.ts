/** Warns if the cluster has no active controller. Nodes then respond from their last known metadata, which may be stale. */
import type { ClusterDescription } from '../../client/index.ts'
import { note } from './output.ts'

export function warnIfNoController({ controllerId }: ClusterDescription): void {
  if (controllerId < 0) note('there is no active controller: this metadata may be stale, and nodes shown as alive may be down')
}
