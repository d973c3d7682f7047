/** Users, credentials, ACLs and quotas. */
import { checkAccess, createAcls, describeAcls, removeAcls } from '../access/operations/acls.ts'
import { authenticate } from '../access/operations/authenticate.ts'
import { alterQuotas, describeQuotas } from '../access/operations/quotas.ts'
import { alterPasswords, createAccessKey, createToken, describeUsers, removeToken, removeUsers } from '../access/operations/users.ts'
import { NONE, cluster } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import type { MethodTable } from '../records/method.ts'
import { withErrorDetails } from './error-details.ts'

export const ACCESS_METHODS: MethodTable<Broker, 'Access' | 'Quotas'> = {
  'Access/Authenticate': { permissions: NONE, run: authenticate },
  'Access/DescribeUsers': { permissions: [cluster('describe')], run: withErrorDetails(describeUsers) },
  'Access/AlterPasswords': { permissions: [cluster('alter')], run: withErrorDetails(alterPasswords) },
  'Access/RemoveUsers': { permissions: [cluster('alter')], run: withErrorDetails(removeUsers) },
  'Access/CreateToken': { permissions: [cluster('alter')], run: createToken },
  'Access/CreateAccessKey': { permissions: [cluster('alter')], run: createAccessKey },
  'Access/RemoveToken': { permissions: [cluster('alter')], run: removeToken },
  'Access/ListRules': { permissions: [cluster('describe')], run: describeAcls },
  'Access/AddRules': { permissions: [cluster('alter')], run: withErrorDetails(createAcls) },
  'Access/RemoveRules': { permissions: [cluster('alter')], run: withErrorDetails(removeAcls) },
  'Access/CheckAccess': { permissions: [cluster('describe')], run: checkAccess },
  'Quotas/DescribeQuotas': { permissions: [cluster('describe-configs')], run: describeQuotas },
  'Quotas/AlterQuotas': { permissions: [cluster('alter-configs')], run: withErrorDetails(alterQuotas) },
}
