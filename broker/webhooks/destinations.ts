/**
 * Where push subscriptions may send: to public addresses by https, and to what `push.allow` names. Whoever may make a subscription would reach
 * the network of the nodes otherwise, and what is only protected by being in it.
 */
import ipaddr from 'ipaddr.js'
import { TidemarkError } from '../../protocol/errors.ts'

/** One entry of `push.allow`. */
interface Allowed {
  /** As in `hooks.internal`, or `.internal` for all names that end so. Undefined: a network. */
  readonly host: string | undefined
  readonly network: ReturnType<typeof ipaddr.parseCIDR> | undefined
  /** Undefined: any. */
  readonly port: string | undefined
}

export class Destinations {
  readonly #allowed: readonly Allowed[]

  constructor(allow: readonly string[]) {
    this.#allowed = allow.map(allowedOf)
  }

  /** The address, if requests may go there. Throws `INVALID_REQUEST`, also for a name that could only stand for what is not allowed. */
  check(text: string): URL {
    const url = URL.parse(text)
    if (url === null || !/^https?:$/.test(url.protocol))
      throw wrong(`${JSON.stringify(text.slice(0, 200))} is no address such as https://example.com/hooks`)
    if (url.username !== '' || url.password !== '')
      throw wrong('user and password do not belong into the address, where everybody sees them: send them in a header')
    const address = literalOf(url)
    const isPossible = address === undefined ? this.#mayBeAllowed(url) : this.allows(url, address)
    if (!isPossible) throw wrong(refusalOf(url, address))
    return url
  }

  /** Whether a connection for `url` may be made to `address`, which is what its name stands for. */
  allows(url: URL, address: string): boolean {
    // An IPv4 address may come in the form of IPv6.
    const parsed = ipaddr.process(address)
    const isNamed = this.#entriesFor(url).some(({ network }) => network === undefined || isWithin(parsed, network))
    return isNamed || (url.protocol === 'https:' && parsed.range() === 'unicast')
  }

  #mayBeAllowed(url: URL): boolean {
    return url.protocol === 'https:' || this.#entriesFor(url).length > 0
  }

  /** Those that name the host, or a network in which it may be. */
  #entriesFor(url: URL): readonly Allowed[] {
    const port = url.port || (url.protocol === 'https:' ? '443' : '80')
    const name = nameOf(url)
    return this.#allowed.filter(
      ({ host, port: its }) =>
        (its ?? port) === port && (host === undefined || (host.startsWith('.') ? name.endsWith(host) : name === host)),
    )
  }
}

/** Why a connection is not made, for people. */
export function refusalOf(url: URL, address: string | undefined): string {
  const what = address === undefined || address === nameOf(url) ? url.host : `${url.host} (${address})`
  return url.protocol === 'http:'
    ? `${what} is asked for without TLS: use https, or name it in \`push.allow\` of the nodes`
    : `${what} is no public address: \`push.allow\` of the nodes has to name it`
}

function allowedOf(text: string): Allowed {
  if (text.includes('/')) return { host: undefined, network: ipaddr.parseCIDR(text), port: undefined }
  const [, host = '', port] = /^(\[.*\]|[^:]*)(?::(\d+))?$/.exec(text) ?? []
  return {
    host: host
      .replace(/^\[|\]$/g, '')
      .replace(/^\*/, '')
      .toLowerCase(),
    network: undefined,
    port,
  }
}

function isWithin(address: ReturnType<typeof ipaddr.process>, [network, bits]: ReturnType<typeof ipaddr.parseCIDR>): boolean {
  return address.kind() === network.kind() && address.match(network, bits)
}

function nameOf({ hostname }: URL): string {
  return hostname.replace(/^\[|\]$/g, '').replace(/\.$/, '')
}

/** The host where it is an address and no name. */
function literalOf(url: URL): string | undefined {
  const name = nameOf(url)
  return ipaddr.isValid(name) ? name : undefined
}

function wrong(problem: string): TidemarkError {
  return new TidemarkError('INVALID_REQUEST', problem, { outcome: 'failed' })
}
