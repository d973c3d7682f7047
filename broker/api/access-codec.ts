/** Converts between the messages of the `Access` service and the types of its operations. Loaded lazily with the service. */
import { toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import {
  type AddRulesResponse,
  type AlterPasswordsResponse,
  type AuthenticateRequest,
  type AuthenticateResponse,
  type CheckAccessRequest,
  type CheckAccessResponse,
  type DescribeUsersRequest,
  type DescribeUsersResponse,
  type RemoveRulesResponse,
  type RuleFilter,
  RulePattern,
} from '../../protocol/gen/tidemark/v1/access.ts'
import { ACL_OPERATIONS, type AclOperation, RESOURCE_TYPES, type ResourceType } from '../access/access.ts'
import type { AccessCheck, AclFilter, AclResult, CheckedAccess, RemovedAcls } from '../access/operations/acls.ts'
import type { AuthenticationResult, AuthenticationStep } from '../access/operations/authenticate.ts'
import type { UserDescription, UserResult } from '../access/operations/users.ts'

/** Decodes one step of an authentication exchange. Throws `INVALID_REQUEST` if the step is missing or unknown to this version. */
export function decodeStep({ step }: AuthenticateRequest): AuthenticationStep {
  switch (step?.$case) {
    case 'scramStart':
      return { kind: 'scram-start', ...step.value }
    case 'scramProof':
      return { kind: 'scram-proof', ...step.value }
    case 'password':
      return { kind: 'password', ...step.value }
    case undefined:
      throw new TidemarkError('INVALID_REQUEST', 'an authentication request must set scram_start, scram_proof or password')
  }
}

export function encodeAuthenticateResponse({ exchangeId, message, session }: AuthenticationResult): AuthenticateResponse {
  return {
    exchangeId: exchangeId ?? Buffer.alloc(0),
    message: message ?? '',
    token: session?.token ?? '',
    expiresMs: session?.expiresMs ?? 0,
    lastsMs: session?.lastsMs ?? 0,
  }
}

/** Returns the requested user names, or undefined if the list is empty, which requests all users. */
export function decodeUsers({ users }: DescribeUsersRequest): readonly string[] | undefined {
  return users.length === 0 ? undefined : users
}

export function encodeUsers(users: readonly UserDescription[]): DescribeUsersResponse {
  return {
    users: users.map(({ user, error, passwords, tokens, ruleCount }) => ({
      user,
      error: toErrorDetail(error),
      passwords: [...passwords],
      tokens: tokens.map(({ name, createdMs, expiresMs, keySalt }) => ({ name, createdMs, expiresMs, isAccessKey: keySalt !== undefined })),
      ruleCount,
    })),
  }
}

export function encodeUserResults(results: readonly UserResult[]): AlterPasswordsResponse {
  return { users: results.map(({ user, error }) => ({ user, error: toErrorDetail(error) })) }
}

const PATTERNS: Readonly<Record<number, AclFilter['pattern']>> = {
  [RulePattern.EXACT]: 'exact',
  [RulePattern.PREFIXED]: 'prefixed',
  [RulePattern.MATCHING]: 'matching',
}

export function decodeFilter(filter: RuleFilter | undefined): AclFilter {
  return filter === undefined ? {} : { ...filter, pattern: PATTERNS[filter.pattern] }
}

export function encodeAddedRules(results: readonly AclResult[]): AddRulesResponse {
  return { results: results.map(({ error }) => ({ error: toErrorDetail(error) })) }
}

export function encodeRemovedRules(results: readonly RemovedAcls[]): RemoveRulesResponse {
  return { results: results.map(({ error, removed }) => ({ error: toErrorDetail(error), removed: [...removed] })) }
}

/** Decodes a request to check a permission. Throws `INVALID_REQUEST` for an unknown ACL operation or resource type. */
export function decodeCheckAccessRequest({ operation, resourceType, ...rest }: CheckAccessRequest): AccessCheck {
  if (!(ACL_OPERATIONS as readonly string[]).includes(operation)) throw unknown('operation', operation)
  if (!(RESOURCE_TYPES as readonly string[]).includes(resourceType)) throw unknown('resource type', resourceType)
  return { ...rest, operation: operation as AclOperation, resourceType: resourceType as ResourceType }
}

export function encodeCheckAccessResponse({ isAllowed, rule, isAdmin, explanation, changed }: CheckedAccess): CheckAccessResponse {
  return { allowed: isAllowed, rule, admin: isAdmin, explanation, changed }
}

function unknown(what: string, name: string): TidemarkError {
  return new TidemarkError('INVALID_REQUEST', `unknown ${what} ${JSON.stringify(name.slice(0, 80))}`)
}
