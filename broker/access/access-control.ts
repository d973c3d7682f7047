/**
 * Who may do what on this node: it keeps the rules of the metadata at hand, and gives each caller an `Access` of its own.
 *
 * What changes in the metadata counts from the next question on. A log-in ends with the credential it was made by; whoever keeps a
 * connection for it is told (`watch`).
 */
import { type AccessChange, accessKey, isSameEntry } from '../../controller/metadata/access.ts'
import type { MetadataImage } from '../../controller/metadata/image.ts'
import type { ErrorCode } from '../../protocol/errors.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { AuthSettings } from '../config/config.ts'
import { type Access, type AclOperation, ANONYMOUS, type Login, type ResourceType } from './access.ts'
import { AclIndex, type Question, type Verdict } from './acl-index.ts'

/** Answers that one caller's `Access` remembers. */
const REMEMBERED_MAX = 10_000

export type { Login }

export interface Decided {
  readonly principal: string
  readonly host: string
  readonly operation: AclOperation
  readonly type: ResourceType
  readonly name: string
  readonly isAllowed: boolean
  /** Refused only in name: rights are not enforced yet. */
  readonly isEnforced: boolean
}

export interface AccessControlParts {
  readonly settings: AuthSettings
  /** In milliseconds since 1970. */
  readonly now: () => number
  readonly image: () => MetadataImage
  /** Told of every refusal. */
  readonly decided: (decision: Decided) => void
}

const REFUSED: Readonly<Record<ResourceType, ErrorCode>> = {
  topic: 'TOPIC_AUTHORIZATION_FAILED',
  group: 'GROUP_AUTHORIZATION_FAILED',
  cluster: 'CLUSTER_AUTHORIZATION_FAILED',
  'transactional-id': 'TRANSACTIONAL_ID_AUTHORIZATION_FAILED',
}

export class AccessControl {
  readonly settings: AuthSettings
  readonly #parts: AccessControlParts
  readonly #index = new AclIndex()
  readonly #watched = new Map<string, Set<() => void>>()
  /** Grows with every change of a rule: what was remembered before does not count. */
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

  /** Whether anybody may do anything without having logged in. */
  get admitsStrangers(): boolean {
    return !this.isEnforced || this.#index.allowsAnonymous
  }

  apply(changes: readonly AccessChange[]): void {
    if (changes.length === 0) return
    for (const change of changes) {
      this.#index.apply(change)
      for (const ended of [...(this.#watched.get(change.key) ?? [])]) ended()
    }
    this.#generation++
  }

  /** `host`: the address that the caller comes from. `login`: undefined for who has not logged in. */
  accessOf(login: Login | undefined, host: string): Access {
    return new CallerAccess(this, login, host)
  }

  /** Why a log-in does not count any more; undefined: it does. */
  endOf({ user, credential, expiresMs }: Login): TidemarkError | undefined {
    if (expiresMs !== undefined && this.#parts.now() >= expiresMs)
      return new TidemarkError('UNAUTHENTICATED', `the log-in of ${user} is over`)
    const isPresent = credential === undefined || isSameEntry(this.#parts.image().access.get(accessKey(credential)), credential)
    return isPresent ? undefined : new TidemarkError('UNAUTHENTICATED', `the credential of ${user} was revoked or replaced`)
  }

  /** Until a log-in expires; infinity: it does not. */
  msLeft({ expiresMs }: Login): number {
    return expiresMs === undefined ? Number.POSITIVE_INFINITY : Math.max(0, expiresMs - this.#parts.now())
  }

  /** Calls `ended` once the credential of a log-in has changed. Returns how to stop. */
  watch({ credential }: Login, ended: () => void): () => void {
    if (credential === undefined) return () => {}
    const key = accessKey(credential)
    const watchers = this.#watched.get(key) ?? new Set()
    this.#watched.set(key, watchers.add(ended))
    return () => {
      if (watchers.delete(ended) && watchers.size === 0) this.#watched.delete(key)
    }
  }

  decide(principal: string, host: string, operation: AclOperation, type: ResourceType, name: string): Verdict {
    if (this.isAdmin(principal)) return { isAllowed: true, rule: undefined }
    return this.#index.decide({ principal, host, operation, type, name })
  }

  allowsSome(principal: string, host: string, operation: AclOperation, type: ResourceType): boolean {
    return this.isAdmin(principal) || this.#index.allowsSome({ principal, host, operation, type })
  }

  isAdmin(principal: string): boolean {
    return this.settings.admins.some((admin) => principal === `User:${admin}`)
  }

  /** A refusal, told to the audit; undefined where rights are not enforced. */
  refuse(question: Question, { rule }: Verdict): TidemarkError | undefined {
    const { principal, host, operation, type, name } = question
    const { isEnforced } = this
    this.#parts.decided({ principal, host, operation, type, name, isAllowed: false, isEnforced })
    if (!isEnforced) return undefined
    const what = type === 'cluster' ? 'the cluster' : `${type} ${JSON.stringify(name)}`
    const who = principal === ANONYMOUS ? 'who has not logged in' : principal
    const grant = principal === ANONYMOUS ? '' : grantOf(principal.slice('User:'.length), operation, type, name)
    return new TidemarkError(REFUSED[type], `${who} may not ${operation} ${what}${rule?.denied ? ': an ACL denies it' : grant}`, {
      outcome: 'failed',
    })
  }
}

/** The command that an administrator types. Nothing where a shell would take a name for more than a name. */
function grantOf(user: string, operation: AclOperation, type: ResourceType, name: string): string {
  if (![user, name].every((word) => /^[\w.:@-]+$/.test(word))) return ''
  // Who reads or writes has to describe first, and one of the two rights brings that along.
  const describes = operation === 'describe' && (type === 'topic' || type === 'group')
  const right = describes || operation === 'read' ? '--read' : operation === 'write' ? '--write' : `--operation ${operation}`
  const toWrite = describes && type === 'topic' ? ', or --write,' : ''
  return `; \`tidemark acl grant ${user} ${right} --${type}${type === 'cluster' ? '' : ` ${name}`}\`${toWrite} allows it`
}

class CallerAccess implements Access {
  readonly principal: string
  readonly #control: AccessControl
  readonly #login: Login | undefined
  readonly #host: string
  readonly #remembered = new Map<string, TidemarkError | undefined>()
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
    const ended = this.#ended()
    if (ended !== undefined) return ended
    const key = `${operation} ${type} ${name}`
    if (this.#generation !== this.#control.generation || this.#remembered.size >= REMEMBERED_MAX) this.#remembered.clear()
    else if (this.#remembered.has(key)) return this.#remembered.get(key)
    this.#generation = this.#control.generation
    const { principal } = this
    const verdict = this.#control.decide(principal, this.#host, operation, type, name)
    const refusal = verdict.isAllowed ? undefined : this.#control.refuse({ principal, host: this.#host, operation, type, name }, verdict)
    this.#remembered.set(key, refusal)
    return refusal
  }

  check(operation: AclOperation, type: ResourceType, name: string): void {
    const refusal = this.refusal(operation, type, name)
    if (refusal !== undefined) throw refusal
  }

  allows(operation: AclOperation, type: ResourceType, name: string): boolean {
    if (!this.#control.isEnforced) return true
    return this.#ended() === undefined && this.#control.decide(this.principal, this.#host, operation, type, name).isAllowed
  }

  allowsSome(operation: AclOperation, type: ResourceType): boolean {
    if (!this.#control.isEnforced) return true
    return this.#ended() === undefined && this.#control.allowsSome(this.principal, this.#host, operation, type)
  }

  #ended(): TidemarkError | undefined {
    return this.#login && this.#control.isEnforced ? this.#control.endOf(this.#login) : undefined
  }
}
