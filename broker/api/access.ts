/** Users, credentials, ACLs and quotas. */
import { checkAccess, createAcls, describeAcls, removeAcls } from '../access/operations/acls.ts'
import { authenticate } from '../access/operations/authenticate.ts'
import { alterPasswords, createAccessKey, createToken, describeUsers, removeToken, removeUsers } from '../access/operations/users.ts'
import { NONE, cluster } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import type { MethodTable } from '../records/method.ts'
import {
  decodeCheckAccessRequest,
  decodeFilter,
  decodeStep,
  decodeUsers,
  encodeAddedRules,
  encodeAuthenticateResponse,
  encodeCheckAccessResponse,
  encodeRemovedRules,
  encodeUserResults,
  encodeUsers,
} from './access-codec.ts'
import { toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { alterQuotas, describeQuotas } from '../access/operations/quotas.ts'
import { coded, same } from './coded.ts'

export const ACCESS_METHODS: MethodTable<Broker, 'Access' | 'Quotas'> = {
  'Access/Authenticate': {
    permissions: NONE,
    run: coded(
      decodeStep,
      (context, broker, step) => authenticate(context, broker, broker.pendingLogins, step),
      encodeAuthenticateResponse,
    ),
  },
  'Access/DescribeUsers': { permissions: [cluster('describe')], run: coded(decodeUsers, describeUsers, encodeUsers) },
  'Access/AlterPasswords': { permissions: [cluster('alter')], run: coded(same, alterPasswords, encodeUserResults) },
  'Access/RemoveUsers': { permissions: [cluster('alter')], run: coded(({ users }) => users, removeUsers, encodeUserResults) },
  'Access/CreateToken': { permissions: [cluster('alter')], run: coded(same, createToken, (token) => ({ token })) },
  'Access/CreateAccessKey': { permissions: [cluster('alter')], run: createAccessKey },
  'Access/RemoveToken': { permissions: [cluster('alter')], run: removeToken },
  'Access/ListRules': {
    permissions: [cluster('describe')],
    run: coded(
      ({ filter }) => decodeFilter(filter),
      describeAcls,
      (rules) => ({ rules }),
    ),
  },
  'Access/AddRules': { permissions: [cluster('alter')], run: coded(({ rules }) => rules, createAcls, encodeAddedRules) },
  'Access/RemoveRules': {
    permissions: [cluster('alter')],
    run: coded(({ filters }) => filters.map(decodeFilter), removeAcls, encodeRemovedRules),
  },
  'Access/CheckAccess': {
    permissions: [cluster('describe')],
    run: coded(decodeCheckAccessRequest, checkAccess, encodeCheckAccessResponse),
  },
  'Quotas/DescribeQuotas': {
    permissions: [cluster('describe-configs')],
    run: coded(
      ({ user, clientId }) => ({ user, clientId }),
      describeQuotas,
      (quotas) => ({ quotas: quotas.map(({ limits, ...subject }) => ({ ...subject, limits: { ...limits } })) }),
    ),
  },
  'Quotas/AlterQuotas': {
    permissions: [cluster('alter-configs')],
    run: coded(
      ({ quotas, validateOnly }) => ({
        changes: quotas.map(({ user, clientId, ...change }) => ({ user, clientId, ...change })),
        validateOnly,
      }),
      alterQuotas,
      (results) => ({ quotas: results.map(({ error }) => ({ error: toErrorDetail(error) })) }),
    ),
  },
}
