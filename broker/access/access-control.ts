/**
 * The node's authorizer. It indexes the ACLs from the cluster metadata and creates an `Access` for each caller.
 *
 * A metadata change applies from the next authorization check. A `Login` ends when its credential is revoked or replaced, and `watch`
 * notifies the connections that use it.
 */
import { type AccessChange, accessKey, isSameEntry } from '../../controller/metadata/access.ts'
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { revocationOf } from '../../controller/metadata/revoked-sessions.ts'
import { type CompanionKind, companionTopics } from '../../protocol/jobs/companion-topics.ts'
import type { ErrorCode } from '../../protocol/errors.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { AuthSettings } from '../config/node-config.ts'
import { type Access, type AclOperation, ANONYMOUS, type Login, type ResourceType } from './access.ts'
import { AclIndex, type AuthorizationRequest, type Verdict } from './acl-index.ts'

/** Maximum number of decisions cached per `Access`. */
const DECISION_CACHE_MAX = 10_000

/**
 * How long a request in progress keeps its permissions after its login has expired. Otherwise a part of it would be refused, or left out of
 * a listing, and the client could not tell that it should retry. New requests are rejected, and streams closed, at the expiry itself.
 */
const EXPIRY_GRACE_MS = 30_000

export type { Login }

export interface AuthorizationEvent {
  readonly principal: string
  readonly host: string
  readonly operation: AclOperation
  readonly type: ResourceType
  readonly name: string
  readonly isAllowed: boolean
  /** False if ACLs are not enforced: the denial is logged, but the request proceeds. */
  readonly isEnforced: boolean
}

export interface AccessControlParts {
  readonly settings: AuthSettings
  /** Milliseconds since the Unix epoch. */
  readonly now: () => number
  readonly image: () => MetadataImage
  /** Called when the ACLs deny an operation, so that the denial can be audited. */
  readonly decided: (decision: AuthorizationEvent) => void
}

const DENIAL_CODES: Readonly<Record<ResourceType, ErrorCode>> = {
  topic: 'TOPIC_AUTHORIZATION_FAILED',
  group: 'GROUP_AUTHORIZATION_FAILED',
  cluster: 'CLUSTER_AUTHORIZATION_FAILED',
  'transactional-id': 'TRANSACTIONAL_ID_AUTHORIZATION_FAILED',
  subject: 'SUBJECT_AUTHORIZATION_FAILED',
}

export class AccessControl {
  readonly settings: AuthSettings
  readonly #parts: AccessControlParts
  readonly #index = new AclIndex()
  readonly #watchers = new Map<string, Set<() => void>>()
  /** Incremented on every change of the access metadata, which invalidates cached decisions. */
  #generation = 0

  constructor(parts: AccessControlParts) {
    this.settings = parts.settings
    this.#parts = parts
    this.apply([...parts.image().access].map(([key, after]) => ({ key, before: undefined, after })))
  }

  get generation(): number {
    return this.#generation
  }

  get isEnforced(): boolean {
    return this.settings.mode === 'required'
  }

  /** True if unauthenticated clients have at least one permission. */
  get allowsAnonymous(): boolean {
    return !this.isEnforced || this.#index.allowsAnonymous
  }

  apply(changes: readonly AccessChange[]): void {
    if (changes.length === 0) return
    for (const change of changes) {
      this.#index.apply(change)
      for (const ended of [...(this.#watchers.get(change.key) ?? [])]) ended()
    }
    this.#generation++
  }

  /**
   * Creates the `Access` that checks one caller's permissions. `host` is the client's IP address. `login` is undefined for an
   * unauthenticated client.
   */
  accessOf(login: Login | undefined, host: string): Access {
    return new CallerAccess(this, login, host)
  }

  /** Returns an error if the login expired at least `graceMs` ago, was logged out, or its credential was revoked or replaced. */
  loginError({ user, credential, expiresMs, sessionExpiresMs }: Login, graceMs = 0): TidemarkError | undefined {
    if (expiresMs !== undefined && this.#parts.now() >= expiresMs + graceMs)
      return new TidemarkError('UNAUTHENTICATED', `the session of ${user} has expired`)
    if (sessionExpiresMs !== undefined && this.#parts.image().access.has(accessKey(revocationOf(user, sessionExpiresMs))))
      return new TidemarkError('UNAUTHENTICATED', `the session of ${user} was logged out`)
    const isPresent = credential === undefined || isSameEntry(this.#parts.image().access.get(accessKey(credential)), credential)
    return isPresent ? undefined : new TidemarkError('UNAUTHENTICATED', `the credential of ${user} was revoked or replaced`)
  }

  /** Time until the login expires, or infinity if it has no expiry. */
  remainingMs({ expiresMs }: Login): number {
    return expiresMs === undefined ? Number.POSITIVE_INFINITY : Math.max(0, expiresMs - this.#parts.now())
  }

  /** Calls `ended` when the login's credential changes, or its session is logged out. Returns a function that unsubscribes. */
  watch({ user, credential, sessionExpiresMs }: Login, ended: () => void): () => void {
    const entries = [credential, sessionExpiresMs === undefined ? undefined : revocationOf(user, sessionExpiresMs)]
    const stops = entries.flatMap((entry) => (entry === undefined ? [] : [this.#watchKey(accessKey(entry), ended)]))
    return () => {
      for (const stop of stops) stop()
    }
  }

  #watchKey(key: string, ended: () => void): () => void {
    const watchers = this.#watchers.get(key) ?? new Set()
    this.#watchers.set(key, watchers.add(ended))
    return () => {
      if (watchers.delete(ended) && watchers.size === 0) this.#watchers.delete(key)
    }
  }

  decide(principal: string, host: string, operation: AclOperation, type: ResourceType, name: string): Verdict {
    if (this.isAdmin(principal)) return { isAllowed: true, rule: undefined }
    return this.#index.decide({ principal, host, operation, type, name })
  }

  allowsSome(principal: string, host: string, operation: AclOperation, type: ResourceType): boolean {
    return this.isAdmin(principal) || this.#index.allowsSome({ principal, host, operation, type })
  }

  /** Implements `Access.checkCompanion`, but returns the error. */
  companionRefusal(principal: string, host: string, kind: CompanionKind, topic: string, group: string): TidemarkError | undefined {
    if (!this.#index.hasDenyRules || this.isAdmin(principal)) return undefined
    const names = companionTopics(topic, group, kind)
    const name = names.find((candidate) => this.#parts.image().topics.has(candidate)) ?? names[0]
    const request = { principal, host, operation: 'write', type: 'topic', name } as const
    const rule = this.#index.companionDeny(request, topic)
    const refusal = rule && this.refuse(request, { isAllowed: false, rule })
    if (refusal === undefined) return undefined
    const role = `the ${kind === 'dead' ? 'dead-letter' : 'results'} topic of group ${group}`
    return new TidemarkError(refusal.code, `${refusal.message}, and it is ${role}; use another group name, or remove the ACL`, {
      outcome: 'failed',
    })
  }

  isAdmin(principal: string): boolean {
    return this.settings.admins.some((admin) => principal === `User:${admin}`)
  }

  /** Audits a denial and returns the authorization error for the client. Returns undefined if ACLs are not enforced. */
  refuse(request: AuthorizationRequest, { rule }: Verdict): TidemarkError | undefined {
    const { principal, host, operation, type, name } = request
    const { isEnforced } = this
    this.#parts.decided({ principal, host, operation, type, name, isAllowed: false, isEnforced })
    if (!isEnforced) return undefined
    const resource = type === 'cluster' ? 'the cluster' : `${type} ${JSON.stringify(name)}`
    const subject = principal === ANONYMOUS ? 'an unauthenticated client' : principal
    const grant = principal === ANONYMOUS ? '' : grantHint(principal.slice('User:'.length), operation, type, name)
    return new TidemarkError(
      DENIAL_CODES[type],
      `${subject} may not ${operation} ${resource}${rule?.denied ? ': an ACL denies it' : grant}`,
      {
        outcome: 'failed',
      },
    )
  }
}

/** Suggests the command that grants the permission. Returns an empty string if a name contains characters that a shell could interpret. */
function grantHint(user: string, operation: AclOperation, type: ResourceType, name: string): string {
  if (![user, name].every((word) => /^[\w.:@-]+$/.test(word))) return ''
  // A producer is refused this operation only if it may write to no topic.
  if (operation === 'idempotent-write') return `; \`tidemark acl grant ${user} --write --topic TOPIC\` allows it`
  // The first permission that a producer or consumer fails on is `describe`. Suggest `read` or `write` instead: the client needs one of
  // them next, and both imply `describe`.
  const describes = operation === 'describe' && (type === 'topic' || type === 'group')
  const flag = describes || operation === 'read' ? '--read' : operation === 'write' ? '--write' : `--operation ${operation}`
  const toWrite = describes && type === 'topic' ? ', or --write,' : ''
  return `; \`tidemark acl grant ${user} ${flag} --${type}${type === 'cluster' ? '' : ` ${name}`}\`${toWrite} allows it`
}

class CallerAccess implements Access {
  readonly principal: string
  readonly #control: AccessControl
  readonly #login: Login | undefined
  readonly #host: string
  readonly #decisionCache = new Map<string, TidemarkError | undefined>()
  #generation = -1

  constructor(control: AccessControl, login: Login | undefined, host: string) {
    this.#control = control
    this.#login = login
    this.#host = host
    this.principal = login === undefined ? ANONYMOUS : `User:${login.user}`
  }

  get identity(): NonNullable<Access['identity']> {
    return { login: this.#login, host: this.#host }
  }

  refusal(operation: AclOperation, type: ResourceType, name: string): TidemarkError | undefined {
    const ended = this.#loginError()
    if (ended !== undefined) return ended
    const key = `${operation} ${type} ${name}`
    if (this.#generation !== this.#control.generation || this.#decisionCache.size >= DECISION_CACHE_MAX) this.#decisionCache.clear()
    else if (this.#decisionCache.has(key)) return this.#decisionCache.get(key)
    this.#generation = this.#control.generation
    const { principal } = this
    const verdict = this.#control.decide(principal, this.#host, operation, type, name)
    const refusal = verdict.isAllowed ? undefined : this.#control.refuse({ principal, host: this.#host, operation, type, name }, verdict)
    this.#decisionCache.set(key, refusal)
    return refusal
  }

  check(operation: AclOperation, type: ResourceType, name: string): void {
    const refusal = this.refusal(operation, type, name)
    if (refusal !== undefined) throw refusal
  }

  allows(operation: AclOperation, type: ResourceType, name: string): boolean {
    if (!this.#control.isEnforced) return true
    return this.#loginError() === undefined && this.#control.decide(this.principal, this.#host, operation, type, name).isAllowed
  }

  allowsSome(operation: AclOperation, type: ResourceType): boolean {
    if (!this.#control.isEnforced) return true
    return this.#loginError() === undefined && this.#control.allowsSome(this.principal, this.#host, operation, type)
  }

  checkCompanion(kind: CompanionKind, { topic, group }: { readonly topic: string; readonly group: string }): void {
    const refusal = this.#control.companionRefusal(this.principal, this.#host, kind, topic, group)
    if (refusal !== undefined) throw refusal
  }

  #loginError(): TidemarkError | undefined {
    return this.#login && this.#control.isEnforced ? this.#control.loginError(this.#login, EXPIRY_GRACE_MS) : undefined
  }
}
