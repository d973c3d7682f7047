/** The `Access` service: maps each RPC to its operation. */
import type { AccessServer } from '../../../../protocol/gen/tidemark/v1/access.ts'
import { checkAccess, createAcls, describeAcls, removeAcls } from '../../../access/operations/acls.ts'
import { authenticate } from '../../../access/operations/authenticate.ts'
import { alterPasswords, createAccessKey, createToken, describeUsers, removeToken, removeUsers } from '../../../access/operations/users.ts'
import { PendingExchanges } from '../../../access/pending-exchanges.ts'
import type { Broker } from '../../../broker.ts'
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
import { handlersFor, same } from '../calls.ts'

export function createAccessService(broker: Broker): AccessServer {
  const handle = handlersFor(broker)
  const exchanges = new PendingExchanges(broker.runtime)
  return {
    authenticate: handle(decodeStep, (context, _, step) => authenticate(context, broker, exchanges, step), encodeAuthenticateResponse),
    describeUsers: handle(decodeUsers, describeUsers, encodeUsers),
    alterPasswords: handle(same, alterPasswords, encodeUserResults),
    removeUsers: handle(({ users }) => users, removeUsers, encodeUserResults),
    createToken: handle(same, createToken, (token) => ({ token })),
    createAccessKey: handle(same, createAccessKey, same),
    removeToken: handle(same, removeToken, () => ({})),
    listRules: handle(
      ({ filter }) => decodeFilter(filter),
      describeAcls,
      (rules) => ({ rules }),
    ),
    addRules: handle(({ rules }) => rules, createAcls, encodeAddedRules),
    removeRules: handle(({ filters }) => filters.map(decodeFilter), removeAcls, encodeRemovedRules),
    checkAccess: handle(decodeCheckAccessRequest, checkAccess, encodeCheckAccessResponse),
  }
}
