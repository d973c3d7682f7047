/**
 * Tells a node who calls: from the certificate of a connection, from what a call shows, or from a log-in. Only where `auth.mode` is not off.
 */
import { createHash } from 'node:crypto'
import { BlockList, isIPv6 } from 'node:net'
import type { PeerCertificate } from 'node:tls'
import { allNodesSupport } from '../../controller/metadata/feature-levels.ts'
import type { MetadataView } from '../../controller/metadata-view.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { Lazy } from '../../runtime/lazy.ts'
import type { Runtime, Timer, Timers } from '../../runtime/runtime.ts'
import type { AuthSettings } from '../config/config.ts'
import type { Audit } from './audit/audit.ts'
import type { ClusterTime } from '../membership/cluster-time.ts'
import { isLoopback } from '../config/setting-values.ts'
import { type Access, ANONYMOUS, hostOf } from './access.ts'
import { AccessControl, type Login } from './access-control.ts'
import { certificateUser } from './certificate-user.ts'
import { forwardedAccess } from './forwarded-caller.ts'
import type { IdentityProvider } from './identity-provider.ts'
import { Logins } from './logins.ts'
import { NodeSecret } from './node-secret.ts'
import { readSecretFile } from './secret-file.ts'

/** Callers whose rights are remembered. */
const CALLERS_MAX = 10_000

/** A log-in whose end is awaited is looked at this often at least, and not more often than this. */
const LOOK_MAX_MS = 86_400_000
const LOOK_MIN_MS = 100

export interface GuardParts {
  readonly settings: AuthSettings
  readonly runtime: Runtime
  readonly view: MetadataView
  readonly time: ClusterTime
  /** Undefined: no cluster secret is configured. The node then uses a random one until it stops. */
  readonly nodes: NodeSecret | undefined
  readonly audit: Audit
  /** Whether clients can show one at all. */
  readonly asksForCertificates: boolean
}

export class Guard {
  readonly control: AccessControl
  readonly logins: Logins
  readonly #nodes: NodeSecret
  readonly #settings: AuthSettings
  readonly #audit: Audit
  readonly #view: MetadataView
  readonly #asksForCertificates: boolean
  /** Undefined: there is none. */
  readonly #provider: Lazy<IdentityProvider> | undefined
  readonly #timers: Timers
  readonly #now: () => number
  /** Connections with TLS, by their other end. */
  readonly #secured = new Set<string>()
  readonly #tlsProxies = new BlockList()
  /** Users whose certificate a connection has shown, by its other end. */
  readonly #certificates = new Map<string, Login>()
  /** By the digest of address and what was shown: a client sends the same with every call. */
  readonly #callers = new Map<string, { readonly login: Login | undefined; readonly access: Access }>()

  private constructor({ settings, runtime, view, time, audit, asksForCertificates }: GuardParts, nodes: NodeSecret, logins: Logins) {
    this.#asksForCertificates = asksForCertificates
    this.#settings = settings
    this.#nodes = nodes
    this.#audit = audit
    this.#view = view
    this.#timers = runtime.timers
    this.#now = () => time.atLeast() ?? runtime.clock.now()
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
    let hadSessionKey = allNodesSupport(view.image, 'session-key')
    view.subscribe((image, { changedAccess }) => {
      const hasSessionKey = allNodesSupport(image, 'session-key')
      // Cached callers may have presented session tokens without a cluster signature.
      if (hasSessionKey && !hadSessionKey) this.#callers.clear()
      hadSessionKey = hasSessionKey
      if (changedAccess.length === 0) return
      logins.apply(changedAccess)
      this.control.apply(changedAccess)
    })
  }

  /** Rejects with `INVALID_CONFIG` when a file is wrong. */
  static async open(parts: GuardParts): Promise<Guard> {
    const { settings, runtime, view, time, audit } = parts
    const { adminPasswordFile, admins } = settings
    const password = adminPasswordFile === '' ? '' : await readSecretFile('auth.admin_password_file', adminPasswordFile, runtime.files)
    const builtin = password === '' ? undefined : { user: admins[0] as string, password }
    const now = (): number => time.atLeast() ?? runtime.clock.now()
    const refused = (host: string, user: string | undefined, reason: string): void => audit.logInRefused(user, host, reason)
    const nodes = parts.nodes ?? new NodeSecret(Buffer.from(runtime.random.bytes(32)).toString('base64'))
    const logins = await Logins.open({
      image: () => view.image,
      runtime,
      now,
      builtin,
      refused,
      sessionKeys: nodes.sessionKeys,
      // In optional mode the nodes need not share a secret, and a session grants nothing that an anonymous client lacks.
      requiresClusterSignature: () => settings.mode === 'required' && allNodesSupport(view.image, 'session-key'),
    })
    return new Guard(parts, nodes, logins)
  }

  /** A connection has TLS. */
  secured(peer: string): void {
    this.#secured.add(peer)
  }

  /** Whether nobody between the two ends can read what is said. */
  isPrivate(peer: string): boolean {
    const host = hostOf(peer)
    return this.#secured.has(peer) || isLoopback(host) || this.#tlsProxies.check(host, familyOf(host))
  }

  /** Throws `TLS_REQUIRED` if `authorization` holds a password and the connection is not private. */
  #checkPrivacy(peer: string, authorization: string | undefined): void {
    if (!isBasic(authorization) || this.isPrivate(peer)) return
    const message = `Basic authentication from ${hostOf(peer)} requires TLS: connect with TLS, use a token, or list your TLS proxy in auth.tls_proxies`
    throw new TidemarkError('TLS_REQUIRED', message, { outcome: 'failed' })
  }

  /**
   * A connection has presented a trusted certificate. It is audited only when a client request uses it, because other nodes present one
   * with every connection.
   */
  certified(peer: string, certificate: PeerCertificate): void {
    const user = certificateUser(certificate, this.#settings.certificateUser)
    if (user === undefined) return
    this.#certificates.set(peer, { user, credential: undefined, expiresMs: Date.parse(certificate.valid_to) })
  }

  connectionClosed(peer: string): void {
    this.#secured.delete(peer)
    this.#certificates.delete(peer)
  }

  /** What this node shows to others. */
  get nodeProof(): string {
    return this.#nodes.proof
  }

  isNode(proof: string | undefined): boolean {
    return proof !== undefined && this.#nodes.isProvenBy(proof)
  }

  /** Who a connection is by the certificate that it has shown. */
  certificateLogin(peer: string): Login | undefined {
    return this.#certificates.get(peer)
  }

  /** The rights of a connection by itself. */
  accessOf(peer: string): Access {
    return this.control.accessOf(this.certificateLogin(peer), hostOf(peer))
  }

  /** The rights of who has logged in on a connection. */
  accessFor(login: Login | undefined, peer: string): Access {
    if (login !== undefined) this.#audit.loggedIn(login.user, hostOf(peer))
    return this.control.accessOf(login, hostOf(peer))
  }

  /** The permissions of the caller that another node has described. Only for a request with the node proof. */
  forwarded(caller: string): Promise<Access> {
    return forwardedAccess(this.control, this.#view, caller)
  }

  /** Calls `ended` once what the caller has logged in with does not count any more. Returns how to stop. */
  whenEnded(access: Access, ended: (why: TidemarkError) => void): () => void {
    const login = access.identity?.login
    if (login === undefined || !this.control.isEnforced) return () => {}
    let timer: Timer | undefined
    const stop = (): void => {
      forget()
      timer?.cancel()
    }
    const look = (): void => {
      timer?.cancel()
      const why = this.control.endOf(login)
      if (why !== undefined) {
        stop()
        ended(why)
      } else if (login.expiresMs !== undefined)
        timer = this.#timers.after(Math.max(LOOK_MIN_MS, Math.min(login.expiresMs - this.#now(), LOOK_MAX_MS)), look)
    }
    const forget = this.control.watch(login, look)
    look()
    return stop
  }

  /**
   * The rights of a call or a stream that shows `authorization`. Rejects with `UNAUTHENTICATED` also when it shows nothing, unless something
   * is allowed to those who have not logged in.
   */
  async admit(peer: string, authorization: string | undefined, relay?: string): Promise<Access> {
    const access = await this.identify(peer, authorization, relay)
    if (access.principal === ANONYMOUS && !this.control.admitsStrangers) {
      const unasked = this.#asksForCertificates ? '' : ', and the node asks for no certificates (tls.client_auth)'
      throw new TidemarkError('UNAUTHENTICATED', `nobody has logged in${unasked}`, { outcome: 'failed' })
    }
    return access
  }

  /**
   * The rights of a call that shows `authorization`, as HTTP has it: `Bearer TOKEN` or `Basic …`. Undefined: it shows nothing. Rejects with
   * `UNAUTHENTICATED` or `TLS_REQUIRED`.
   *
   * `relay`: the connection of the node that relays the request. `peer` is then not a connection of this node.
   */
  async identify(peer: string, authorization: string | undefined, relay?: string): Promise<Access> {
    this.#checkPrivacy(relay ?? peer, authorization)
    const certified = relay === undefined ? this.#certificates.get(peer) : undefined
    const shown = JSON.stringify([hostOf(peer), certified?.user, authorization])
    const key = createHash('sha256').update(shown).digest('base64')
    const known = this.#callers.get(key)
    if (known !== undefined && (known.login === undefined || this.control.endOf(known.login) === undefined)) return known.access
    const login = authorization === undefined ? certified : await this.logIn(hostOf(peer), authorization)
    const access = this.accessFor(login, peer)
    if (this.#callers.size >= CALLERS_MAX) this.#callers.clear()
    this.#callers.set(key, { login, access })
    return access
  }

  async logIn(host: string, authorization: string): Promise<Login> {
    this.logins.checkPatience(host)
    try {
      return await this.#logIn(authorization)
    } catch (error) {
      if (TidemarkError.is(error) && error.code === 'UNAUTHENTICATED') this.logins.failed(host, error, basicOf(authorization)?.user)
      throw error
    }
  }

  async #logIn(authorization: string): Promise<Login> {
    const basic = basicOf(authorization)
    if (basic !== undefined) return this.logins.checkPassword(basic.user, basic.password)
    const [, scheme = '', shown = ''] = /^(\w+) +(\S+)$/.exec(authorization) ?? []
    if (!/^bearer$/i.test(scheme)) throw new TidemarkError('UNAUTHENTICATED', 'the call shows neither a token nor a password')
    return this.checkToken(shown)
  }

  /** A token of the cluster or of the identity provider. Rejects with `UNAUTHENTICATED`. */
  async checkToken(token: string): Promise<Login> {
    const login = this.logins.checkToken(token)
    if (login !== undefined) return login
    const provider = await this.#provider?.load()
    if (provider === undefined) throw new TidemarkError('UNAUTHENTICATED', 'what the call shows is no token of this cluster')
    return provider.check(token)
  }
}

export function isBasic(authorization: string | undefined): boolean {
  return /^basic /i.test(authorization ?? '')
}

function familyOf(address: string): 'ipv4' | 'ipv6' {
  return isIPv6(address) ? 'ipv6' : 'ipv4'
}

/** User and password, if that is what a call shows. */
function basicOf(authorization: string): { readonly user: string; readonly password: string } | undefined {
  const [, shown] = /^basic +(\S+)$/i.exec(authorization) ?? []
  if (shown === undefined) return undefined
  const [, user = '', password = ''] = /^([^:]*):(.*)$/s.exec(Buffer.from(shown, 'base64').toString('utf8')) ?? []
  return { user, password }
}
