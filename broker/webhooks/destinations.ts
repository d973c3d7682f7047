/**
 * The allowlist for webhook URLs: public IP addresses over HTTPS, and the entries of `push.allow`. It prevents server-side request forgery:
 * without it, any user who can create a webhook could reach services on the nodes' private network.
 */
import ipaddr from 'ipaddr.js'
import { invalidRequest } from '../limits/request-checks.ts'

/** One entry of `push.allow`. */
interface AllowlistEntry {
  /** A host name such as `hooks.internal`, or a suffix such as `.internal`. Undefined if the entry is a network. */
  readonly host: string | undefined
  readonly network: ReturnType<typeof ipaddr.parseCIDR> | undefined
  /** The allowed port. Undefined allows any port. */
  readonly port: string | undefined
}

export class Destinations {
  readonly #allowlist: readonly AllowlistEntry[]

  constructor(allow: readonly string[]) {
    this.#allowlist = allow.map(parseAllowlistEntry)
  }

  /** Parses a webhook URL. Throws `INVALID_REQUEST` if the URL is invalid, or if it can be rejected without resolving its host name. */
  check(text: string): URL {
    const url = URL.parse(text)
    if (url === null || !/^https?:$/.test(url.protocol))
      throw invalidRequest(`invalid webhook URL ${JSON.stringify(text.slice(0, 200))}: expected a URL such as https://example.com/hooks`)
    if (url.username !== '' || url.password !== '')
      throw invalidRequest(
        'a webhook URL must not contain a user name or password, because other users can see it: send credentials in a header',
      )
    const address = ipLiteralOf(url)
    const isPossible = address === undefined ? this.#mayBeAllowed(url) : this.allows(url, address)
    if (!isPossible) throw invalidRequest(notAllowedMessage(url, address))
    return url
  }

  /** Whether a connection for `url` is allowed, given the IP `address` that its host resolves to. */
  allows(url: URL, address: string): boolean {
    // `ipaddr.process` converts an IPv4-mapped IPv6 address to IPv4, so that the IPv4 rules apply to it.
    const parsed = ipaddr.process(address)
    const isListed = this.#entriesFor(url).some(({ network }) => network === undefined || isWithin(parsed, network))
    return isListed || (url.protocol === 'https:' && parsed.range() === 'unicast')
  }

  #mayBeAllowed(url: URL): boolean {
    return url.protocol === 'https:' || this.#entriesFor(url).length > 0
  }

  /** The allowlist entries that may apply to the URL: those that allow its port and either match its host name or specify a network. */
  #entriesFor(url: URL): readonly AllowlistEntry[] {
    const port = url.port || (url.protocol === 'https:' ? '443' : '80')
    const name = hostnameOf(url)
    return this.#allowlist.filter(
      ({ host, port: entryPort }) =>
        (entryPort ?? port) === port && (host === undefined || (host.startsWith('.') ? name.endsWith(host) : name === host)),
    )
  }
}

/** The error message for a destination that is not allowed. */
export function notAllowedMessage(url: URL, address: string | undefined): string {
  const destination = address === undefined || address === hostnameOf(url) ? url.host : `${url.host} (${address})`
  return url.protocol === 'http:'
    ? `plain HTTP to ${destination} is not allowed: use https, or add the host to \`push.allow\` on every node`
    : `${destination} is not a public address: add it to \`push.allow\` on every node`
}

function parseAllowlistEntry(text: string): AllowlistEntry {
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

function hostnameOf({ hostname }: URL): string {
  return hostname.replace(/^\[|\]$/g, '').replace(/\.$/, '')
}

/** The URL's host if it is an IP address. */
function ipLiteralOf(url: URL): string | undefined {
  const name = hostnameOf(url)
  return ipaddr.isValid(name) ? name : undefined
}
