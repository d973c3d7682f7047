/**
 * Authenticates callers by client certificate, `authorization` header or SASL login. A node has a `Guard` only if `auth.mode` is not `off`.
 */
import { createHash } from 'node:crypto'
import { BlockList, isIPv6 } from 'node:net'
import type { PeerCertificate } from 'node:tls'
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { Lazy } from '../../runtime/lazy.ts'
import type { Runtime, Timer, Timers } from '../../runtime/runtime.ts'
import type { AuthSettings } from '../config/node-config.ts'
import { isLoopback } from '../config/setting-values.ts'
import type { ClusterTime } from '../membership/cluster-time.ts'
import { type Access, ANONYMOUS, hostOf } from './access.ts'
import { AccessControl, type Login } from './access-control.ts'
import type { Audit } from './audit/audit.ts'
import { certificateUser } from './certificate-user.ts'
import { forwardedAccess } from './forwarded-caller.ts'
import type { IdentityProvider } from './identity-provider.ts'
import { Logins } from './logins.ts'
import { NodeSecret } from './node-secret.ts'
import { readSecretFile } from './secret-file.ts'

/** Maximum number of authenticated callers in the cache. */
const CALLERS_MAX = 10_000

/** Bounds of the timer that checks whether a login has expired. */
const EXPIRY_CHECK_MAX_MS = 86_400_000
const EXPIRY_CHECK_MIN_MS = 100

export interface GuardParts {
  readonly settings: AuthSettings
  readonly runtime: Runtime
  readonly view: MetadataView
  readonly time: ClusterTime
  /** The cluster secret. Undefined if none is configured; the node then uses a random secret until it stops. */
  readonly nodes: NodeSecret | undefined
  readonly audit: Audit
  /** True if the TLS listener requests client certificates. */
  readonly requestsClientCertificates: boolean
}

export class Guard {
  readonly control: AccessControl
  readonly logins: Logins
  readonly #nodes: NodeSecret
  readonly #settings: AuthSettings
  readonly #audit: Audit
  readonly #view: MetadataView
  readonly #requestsClientCertificates: boolean
  /** The verifier of OIDC tokens. Undefined if OIDC is not configured. */
  readonly #provider: Lazy<IdentityProvider> | undefined
  readonly #timers: Timers
  readonly #now: () => number
  /** The peer addresses of TLS connections. */
  readonly #tlsPeers = new Set<string>()
  readonly #tlsProxies = new BlockList()
  /** Logins from client certificates, keyed by peer address. */
  readonly #certificates = new Map<string, Login>()
  /** Caches authentication, because a client sends the same credentials with every call. Keyed by a digest of address and credentials. */
  readonly #callers = new Map<string, { readonly login: Login | undefined; readonly access: Access }>()

  private constructor({ settings, runtime, view, time, audit, requestsClientCertificates }: GuardParts, nodes: NodeSecret, logins: Logins) {
    this.#requestsClientCertificates = requestsClientCertificates
    this.#settings = settings
    this.#nodes = nodes
    this.#audit = audit
    this.#view = view
    this.#timers = runtime.timers
    this.#now = () => time.now()
    this.logins = logins
    for (const [address = '', bits] of settings.tlsProxies.map((network) => network.split('/')))
      this.#tlsProxies.addSubnet(address, Number(bits), familyOf(address))
    const { oidc } = settings
    this.#provider = oidc && new Lazy(async () => new (await import('./identity-provider.ts')).IdentityProvider(oidc, this.#now, runtime))
    this.control = new AccessControl({
      settings,
      now: this.#now,
      image: () => view.image,
      decided: (decision) => audit.decided(decision),
    })
    view.subscribe((_, { changedAccess }) => {
      if (changedAccess.length === 0) return
      logins.apply(changedAccess)
      this.control.apply(changedAccess)
    })
  }

  /** Reads the admin password file, if one is configured, and creates the guard. Rejects with `INVALID_CONFIG` if the file is invalid. */
  static async open(parts: GuardParts): Promise<Guard> {
    const { settings, runtime, view, time, audit } = parts
    const { adminPasswordFile, admins } = settings
    const password = adminPasswordFile === '' ? '' : await readSecretFile('auth.admin_password_file', adminPasswordFile, runtime.files)
    const builtin = password === '' ? undefined : { user: admins[0] as string, password }
    const now = (): number => time.now()
    const refused = (host: string, user: string | undefined, reason: string): void => audit.logInRefused(user, host, reason)
    const nodes = parts.nodes ?? new NodeSecret(Buffer.from(runtime.random.bytes(32)).toString('base64'))
    const logins = await Logins.open({
      image: () => view.image,
      runtime,
      now,
      builtin,
      refused,
      sessionKeys: nodes.sessionKeys,
      // With `auth.mode=optional`, session tokens need no signature from the cluster secret. In that mode the nodes may not share a secret,
      // and an authenticated client has no more permissions than an anonymous one.
      requiresClusterSignature: settings.mode === 'required',
    })
    return new Guard(parts, nodes, logins)
  }

  /** Records that a connection uses TLS. */
  secured(peer: string): void {
    this.#tlsPeers.add(peer)
  }

  /** True if the connection is safe from eavesdropping: it uses TLS, is on loopback, or comes from one of `auth.tls_proxies`. */
  isPrivate(peer: string): boolean {
    const host = hostOf(peer)
    return this.#tlsPeers.has(peer) || isLoopback(host) || this.#tlsProxies.check(host, familyOf(host))
  }

  /** Throws `TLS_REQUIRED` if `authorization` holds a password and the connection is not safe from eavesdropping (see `isPrivate`). */
  #checkPrivacy(peer: string, authorization: string | undefined): void {
    if (!isBasic(authorization) || this.isPrivate(peer)) return
    const message = `Basic authentication from ${hostOf(peer)} requires TLS: connect with TLS, use a token, or list your TLS proxy in auth.tls_proxies`
    throw new TidemarkError('TLS_REQUIRED', message, { outcome: 'failed' })
  }

  /**
   * Stores the login of a connection that has presented a trusted client certificate. The login is audited later, when a client request
   * uses it, because other nodes also present a certificate on every connection.
   */
  certified(peer: string, certificate: PeerCertificate): void {
    const user = certificateUser(certificate, this.#settings.certificateUser)
    if (user === undefined) return
    this.#certificates.set(peer, { user, credential: undefined, expiresMs: Date.parse(certificate.valid_to) })
  }

  connectionClosed(peer: string): void {
    this.#tlsPeers.delete(peer)
    this.#certificates.delete(peer)
  }

  /** The value that this node presents to other nodes to prove that it has the cluster secret. */
  get nodeProof(): string {
    return this.#nodes.proof
  }

  isNode(proof: string | undefined): boolean {
    return proof !== undefined && this.#nodes.isProvenBy(proof)
  }

  /** The login from the connection's client certificate, if any. */
  certificateLogin(peer: string): Login | undefined {
    return this.#certificates.get(peer)
  }

  /**
   * Returns the permissions of a connection that presents no password or token: those of its client certificate's user, or else those of an
   * anonymous client.
   */
  accessOf(peer: string): Access {
    return this.control.accessOf(this.certificateLogin(peer), hostOf(peer))
  }

  /**
   * Records a login in the audit log and returns the caller's permissions. `login` is undefined for an anonymous client, which is not
   * audited.
   */
  accessFor(login: Login | undefined, peer: string): Access {
    if (login !== undefined) this.#audit.loggedIn(login.user, hostOf(peer))
    return this.control.accessOf(login, hostOf(peer))
  }

  /**
   * Returns the permissions of the original caller of a forwarded request. Call this only after `isNode` has verified that the request
   * comes from a node of this cluster.
   */
  forwarded(caller: string): Promise<Access> {
    return forwardedAccess(this.control, this.#view, caller)
  }

  /** Calls `ended` when the caller's login expires or is revoked. Returns a function that unsubscribes. */
  whenEnded(access: Access, ended: (error: TidemarkError) => void): () => void {
    const login = access.identity?.login
    if (login === undefined || !this.control.isEnforced) return () => {}
    let timer: Timer | undefined
    const stop = (): void => {
      unwatch()
      timer?.cancel()
    }
    const check = (): void => {
      timer?.cancel()
      const error = this.control.loginError(login)
      if (error !== undefined) {
        stop()
        ended(error)
      } else if (login.expiresMs !== undefined)
        timer = this.#timers.after(Math.max(EXPIRY_CHECK_MIN_MS, Math.min(login.expiresMs - this.#now(), EXPIRY_CHECK_MAX_MS)), check)
    }
    const unwatch = this.control.watch(login, check)
    check()
    return stop
  }

  /**
   * Authenticates a request like `identify`. In addition, rejects an anonymous caller with `UNAUTHENTICATED` if anonymous clients have no
   * permissions at all.
   */
  async admit(peer: string, authorization: string | undefined, relay?: string): Promise<Access> {
    const access = await this.identify(peer, authorization, relay)
    if (access.principal === ANONYMOUS && !this.control.allowsAnonymous) {
      const hint = this.#requestsClientCertificates ? '' : ' (the node does not request client certificates, see tls.client_auth)'
      throw new TidemarkError('UNAUTHENTICATED', `authentication is required, but the request has no credentials${hint}`, {
        outcome: 'failed',
      })
    }
    return access
  }

  /**
   * Authenticates a request and returns its access. `authorization` is the header value, `Bearer TOKEN` or `Basic …`, if the request has
   * one. Rejects with `UNAUTHENTICATED` or `TLS_REQUIRED`.
   *
   * If another node relays the request, `relay` is that node's connection, and `peer` is the original client, which is not connected to
   * this node.
   */
  async identify(peer: string, authorization: string | undefined, relay?: string): Promise<Access> {
    this.#checkPrivacy(relay ?? peer, authorization)
    const certified = relay === undefined ? this.#certificates.get(peer) : undefined
    const credentials = JSON.stringify([hostOf(peer), certified?.user, authorization])
    const key = createHash('sha256').update(credentials).digest('base64')
    const cached = this.#callers.get(key)
    if (cached !== undefined && (cached.login === undefined || this.control.loginError(cached.login) === undefined)) return cached.access
    const login = authorization === undefined ? certified : await this.logIn(hostOf(peer), authorization)
    const access = this.accessFor(login, peer)
    if (this.#callers.size >= CALLERS_MAX) this.#callers.clear()
    this.#callers.set(key, { login, access })
    return access
  }

  async logIn(host: string, authorization: string): Promise<Login> {
    this.logins.checkRateLimit(host)
    try {
      return await this.#logIn(authorization)
    } catch (error) {
      if (TidemarkError.is(error) && error.code === 'UNAUTHENTICATED') this.logins.failed(host, error, parseBasic(authorization)?.user)
      throw error
    }
  }

  async #logIn(authorization: string): Promise<Login> {
    const basic = parseBasic(authorization)
    if (basic !== undefined) return this.logins.checkPassword(basic.user, basic.password)
    const [, scheme = '', credentials = ''] = /^(\w+) +(\S+)$/.exec(authorization) ?? []
    if (!/^bearer$/i.test(scheme))
      throw new TidemarkError('UNAUTHENTICATED', 'the authorization header must contain a Bearer token or Basic credentials')
    return this.checkToken(credentials)
  }

  /** Verifies a session token, an API token or an OIDC token. Rejects with `UNAUTHENTICATED`. */
  async checkToken(token: string): Promise<Login> {
    const login = this.logins.checkToken(token)
    if (login !== undefined) return login
    const provider = await this.#provider?.load()
    if (provider === undefined) throw new TidemarkError('UNAUTHENTICATED', 'the token was not issued by this cluster')
    return provider.check(token)
  }
}

export function isBasic(authorization: string | undefined): boolean {
  return /^basic /i.test(authorization ?? '')
}

function familyOf(address: string): 'ipv4' | 'ipv6' {
  return isIPv6(address) ? 'ipv6' : 'ipv4'
}

/** Parses Basic credentials. Returns undefined for any other scheme. */
function parseBasic(authorization: string): { readonly user: string; readonly password: string } | undefined {
  const [, credentials] = /^basic +(\S+)$/i.exec(authorization) ?? []
  if (credentials === undefined) return undefined
  const [, user = '', password = ''] = /^([^:]*):(.*)$/s.exec(Buffer.from(credentials, 'base64').toString('utf8')) ?? []
  return { user, password }
}
