/** Suggests the group that a request about a missing queue may have meant. */
import { nearestName } from './nearest-name.ts'

/** Returns `; did you mean group "x"?` to append to a message, or an empty string if none of the other `groups` has a similar name. */
export function groupHint(group: string, groups: Iterable<string>): string {
  const nearest = nearestName(
    group,
    [...new Set(groups)].filter((other) => other !== group),
  )
  return nearest === undefined ? '' : `; did you mean group ${JSON.stringify(nearest)}?`
}
