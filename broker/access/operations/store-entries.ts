/** Stores credentials, tokens, ACLs and quotas, within the node's memory budget. */
import { type AccessRecord, accessKey } from '../../../controller/metadata/access.ts'
import type { NodeServices } from '../../membership/services.ts'
import type { RequestContext } from '../request-context.ts'

export async function storeEntries(
  context: RequestContext,
  { controller, stateMemory, view }: Pick<NodeServices, 'controller' | 'stateMemory' | 'view'>,
  records: AccessRecord[],
  conditions: { readonly keepsPasswords?: boolean } = {},
): Promise<void> {
  if (records.length === 0) return
  const added = records.filter(({ entry, removed }) => !removed && entry !== undefined && !view.image.access.has(accessKey(entry)))
  if (added.length > 0) stateMemory.checkAccessEntries(added.length)
  await controller.send('alterAccess', { records, removedUsers: [], ...conditions }, context)
}
