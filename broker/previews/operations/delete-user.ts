/** Previews and confirms the deletion of a user. */
import { type AccessEntry, accessKey, entriesOf } from '../../../controller/metadata/access.ts'
import { isRevocation } from '../../../controller/metadata/revoked-sessions.ts'
import { CLUSTER_NAME } from '../../access/access.ts'
import { configuredAdminError, type UsersDeps, unknownUser } from '../../access/operations/users.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { DeleteUserRequest, DeleteUserResponse } from '../messages.ts'
import { checkShown, counted, previewOf } from '../preview.ts'

export async function deleteUser(
  context: RequestContext,
  broker: UsersDeps,
  { user, confirm }: DeleteUserRequest,
): Promise<DeleteUserResponse> {
  broker.checkServing()
  context.access.check('alter', 'cluster', CLUSTER_NAME)
  const refusal = configuredAdminError(broker, user, 'delete')
  if (refusal !== undefined) throw refusal
  await broker.catchUp.requireSync()
  const entries = entriesOf(broker.view.image, new Set([user]))
  const of = (kind: AccessEntry['$case']): string[] => entries.filter((one) => one.$case === kind && !isRevocation(one)).map(accessKey)
  const [tokens, acls] = [of('token'), of('acl')]
  if (user === '*' || tokens.length + acls.length + of('scram').length === 0) throw unknownUser(user)
  const text = `${counted(tokens.length, 'token')} and ${counted(acls.length, 'ACL')} will be deleted with the user, whose clients are then rejected.`
  const effects = [{ text, loss: [...tokens, ...acls].sort().join() }]
  if (confirm === undefined) return { preview: previewOf(effects) }
  checkShown(confirm, effects)
  await broker.controller.send(
    'alterAccess',
    { records: [], removedUsers: [user], knownEntries: { names: entries.map(accessKey) } },
    context,
  )
  return { preview: undefined }
}
