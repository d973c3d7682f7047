/** Refuses ACLs and user names that would be stored successfully and then have no effect. */
import type { Acl } from '../../controller/metadata/access.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { topicNameProblem } from '../../protocol/naming/names.ts'
import { ACL_OPERATIONS, CLUSTER_NAME, RESOURCE_TYPES } from './access.ts'
import { isAddressOrNetwork } from './acl-hosts.ts'

const TEXT_LENGTH_MAX = 1024
const HAS_SPACE = 'starts or ends with a space; remove it'
const ONE_PATTERN = 'an ACL takes one name, one prefix, or * for all'

/** Returns the reason why the ACL is malformed or can never match, if there is one. */
export function validationError(acl: Acl): TidemarkError | undefined {
  const { principal, host, operation, resourceType, resourceName, prefixed } = acl
  if ([principal, host, resourceName].some((text) => text.length > TEXT_LENGTH_MAX || /\p{Cc}/u.test(text)))
    return invalid(
      `the principal, host and resource name of an ACL must have at most ${TEXT_LENGTH_MAX} characters and no control characters`,
    )
  if (!/^User:./u.test(principal)) return invalid(`the principal must have the form User:name, got ${quote(principal)}`)
  if (!(ACL_OPERATIONS as readonly string[]).includes(operation)) return invalid(`unknown operation ${quote(operation)}`)
  if (!(RESOURCE_TYPES as readonly string[]).includes(resourceType)) return invalid(`unknown resource type ${quote(resourceType)}`)
  if (resourceName === '') return invalid('the resource name of an ACL must not be empty; use * for all resources')
  if (prefixed && resourceName === '*') return invalid('the wildcard * cannot be used as a prefix')
  if (resourceType === 'cluster' && resourceName !== CLUSTER_NAME) return invalid(`the cluster resource must be named ${CLUSTER_NAME}`)
  if (host !== '*' && !isAddressOrNetwork(host))
    return invalid(`the host of an ACL must be an IP address, a network such as 10.0.0.0/8, or * for any address, got ${quote(host)}`)
  if (resourceType !== 'topic' || resourceName === '*') return undefined
  // The names `.` and `..` are reserved, but other names can start with them.
  const problem = topicNameProblem(prefixed ? resourceName.replace(/^\./, '_') : resourceName)
  return problem === undefined ? undefined : invalid(`no topic can match ${quote(resourceName)}: the name ${problem}; ${ONE_PATTERN}`)
}

/**
 * Like `validationError`, for an ACL that a client adds. Also refuses names that are legal, but far more likely to be a mistake. Such a
 * resource can still be covered by a prefix.
 */
export function newAclError(acl: Acl, admins: readonly string[], hasCredential: (user: string) => boolean): TidemarkError | undefined {
  const malformed = validationError(acl)
  if (malformed !== undefined) return malformed
  const { principal, resourceType, resourceName, denied } = acl
  const user = principal.slice('User:'.length)
  if (denied && admins.includes(user))
    return invalid(`a deny ACL has no effect on ${user}, who is a superuser; remove the user from auth.admins first`)
  const problem = user === '*' ? undefined : lookAlikeProblem(user)
  if (problem !== undefined && !hasCredential(user)) return invalid(`the user name ${quote(user)} ${problem}`)
  if (resourceName === '*') return undefined
  const name = `the ${resourceType} name ${quote(resourceName)}`
  if (resourceName !== resourceName.trim()) return invalid(`${name} ${HAS_SPACE}`)
  return /[*,]/.test(resourceName) ? invalid(`${name} contains a comma or *, which would be matched literally; ${ONE_PATTERN}`) : undefined
}

/** Returns why a new user name would be mistaken for another user, or for several. */
export function lookAlikeProblem(user: string): string | undefined {
  if (user !== user.trim()) return HAS_SPACE
  if (/^user:/i.test(user)) return 'starts with User:; give the name without it'
  return user.endsWith('*') ? 'ends with *, but users cannot be matched by prefix; name one user' : undefined
}

function invalid(problem: string): TidemarkError {
  return new TidemarkError('INVALID_REQUEST', problem)
}

function quote(text: string): string {
  return JSON.stringify(text.slice(0, 80))
}
