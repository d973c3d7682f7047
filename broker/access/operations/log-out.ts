/** Ends the caller's session on every node. */
import { checkAllNodesSupport } from '../../../controller/metadata/feature-levels.ts'
import { isRevocation, revocationOf, revokedUser } from '../../../controller/metadata/revoked-sessions.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { NodeServices } from '../../membership/services.ts'
import { SESSION_MS } from '../logins.ts'
import type { RequestContext } from '../request-context.ts'
import { storeEntries } from './store-entries.ts'

export type LogOutDeps = Pick<NodeServices, 'checkServing' | 'controller' | 'stateMemory' | 'time' | 'view'>

/** Logging out needs no permission, so one user must not be able to use up the cluster's limit on credentials and ACLs. */
const REVOCATIONS_PER_USER_MAX = 1000

/** Also removes the revocations of sessions that expired long ago, on the clock of any node. */
export async function logOut(context: RequestContext, broker: LogOutDeps): Promise<void> {
  broker.checkServing()
  const { user = '', sessionExpiresMs } = context.access.identity?.login ?? {}
  if (sessionExpiresMs === undefined)
    throw invalidRequest('only a session token can be logged out; revoke an API token with `tidemark token delete`')
  const { image } = broker.view
  checkAllNodesSupport(image, 'log-out')
  const stored = image.access.values().filter(isRevocation)
  const oldestMs = broker.time.now() - SESSION_MS
  const { kept = [], obsolete = [] } = Object.groupBy(stored, ({ value }) => (value.expiresMs < oldestMs ? 'obsolete' : 'kept'))
  if (kept.filter((other) => revokedUser(other) === user).length >= REVOCATIONS_PER_USER_MAX)
    throw new TidemarkError(
      'LIMIT_EXCEEDED',
      `${user} has recently logged out ${REVOCATIONS_PER_USER_MAX} times; change the password to end all sessions`,
    )
  const entry = revocationOf(user, sessionExpiresMs)
  await storeEntries(context, broker, [...obsolete.map((other) => ({ entry: other, removed: true })), { entry, removed: false }])
}
