/**
 * Sets up authentication for a chaos run with `--auth`: the nodes enforce ACLs and authenticate to each other. The HTTP clients and the
 * webhook authenticate as one user, with a token. Only that user and the administrator may access the HTTP topic, so a forwarded request
 * fails unless it carries the caller's principal. The feature clients have their own user and token. All other clients are anonymous.
 */
import type { Tidemark } from '../../client/index.ts'
import { isFeatureProcess, isHttpProcess } from './history.ts'
import { HTTP_TOPIC, HTTP_WORKERS, WEBHOOK } from './topics.ts'

const HTTP_USER = 'http'
const FEATURE_USER = 'features'
const ANONYMOUS = 'ANONYMOUS'

export interface Authentication {
  /** Node settings, as environment variables. */
  readonly settings: Readonly<Record<string, string>>
  readonly admin: { readonly user: string; readonly password: string }
}

/** Creates the ACLs. Resolves with a function that returns the token of a client, if it has one. */
export async function grantAccess({ admin }: Tidemark): Promise<(client: string) => string | undefined> {
  await admin.rules.add([
    { user: ANONYMOUS, operation: 'all', topic: '*' },
    { user: ANONYMOUS, operation: 'all', group: '*' },
    { user: ANONYMOUS, operation: 'all', transactionalId: '*' },
    { user: ANONYMOUS, operation: 'all', cluster: true },
    { user: ANONYMOUS, operation: 'all', topic: HTTP_TOPIC, denied: true },
    { user: HTTP_USER, operation: 'all', topic: HTTP_TOPIC },
    { user: HTTP_USER, operation: 'all', group: HTTP_WORKERS },
    { user: HTTP_USER, operation: 'all', group: WEBHOOK },
    { user: FEATURE_USER, operation: 'all', topic: '*' },
    { user: FEATURE_USER, operation: 'all', group: '*' },
    { user: FEATURE_USER, operation: 'all', topic: HTTP_TOPIC, denied: true },
  ])
  const httpToken = await admin.users.createToken(HTTP_USER, 'chaos')
  const featureToken = await admin.users.createToken(FEATURE_USER, 'chaos')
  return (client) => (isHttpProcess(client) ? httpToken : isFeatureProcess(client) ? featureToken : undefined)
}
