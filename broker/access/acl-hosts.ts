/** The host of an ACL: `*`, an IP address, or a network in CIDR notation. Addresses are compared by value, not by spelling. */
import { LRUCache } from 'lru-cache'
import { isIP } from 'node:net'
import ipaddr from 'ipaddr.js'

/** An address is a network with all of its bits. */
interface Network {
  readonly address: ipaddr.IPv4 | ipaddr.IPv6
  readonly bits: number
  /** The interface of a link-local IPv6 address, such as `eth0`. */
  readonly zone: string | undefined
}

const HOST = /^\[?(?<address>[\da-f:.]+)(?:%(?<zone>[\w.-]+))?\]?(?:\/(?<bits>\d{1,3}))?$/i

/** The length of the prefix `::ffff:` of an IPv4-mapped IPv6 address. */
const MAPPED_PREFIX_BITS = 96

const networks = new LRUCache<string, Network>({ max: 10_000 })

export function isAddressOrNetwork(host: string): boolean {
  return networkOf(host) !== undefined
}

/** Whether an ACL's `host` applies to every address of `other`, which is a client's address or the host of another ACL. */
export function includesHost(host: string, other: string): boolean {
  if (host === '*' || host === other) return true
  const [outer, inner] = [networkOf(host), networkOf(other)]
  if (outer === undefined || inner === undefined || outer.address.kind() !== inner.address.kind()) return false
  return outer.bits <= inner.bits && (outer.zone ?? inner.zone) === inner.zone && inner.address.match(outer.address, outer.bits)
}

/** Whether the host also applies on a node without the feature `acl-networks`, which compares it with the client's address as text. */
export function matchesAsText(host: string): boolean {
  return host === '*' || host === networkOf(host)?.address.toString()
}

function networkOf(host: string): Network | undefined {
  const cached = networks.get(host)
  if (cached !== undefined) return cached
  const network = parseNetwork(host)
  if (network !== undefined) networks.set(host, network)
  return network
}

function parseNetwork(host: string): Network | undefined {
  const { address: text = '', zone, bits: prefix } = HOST.exec(host)?.groups ?? {}
  // `ipaddr.js` alone would accept `10.1` as 10.0.0.1, and `010.0.0.1` as 8.0.0.1.
  const family = isIP(text)
  if (family === 0 || !ipaddr.isValid(text)) return undefined
  const bitsMax = family === 4 ? 32 : 128
  const bits = Number(prefix ?? bitsMax)
  if (bits > bitsMax) return undefined
  const address = ipaddr.parse(text)
  if (address instanceof ipaddr.IPv6 && address.isIPv4MappedAddress() && bits >= MAPPED_PREFIX_BITS)
    return { address: address.toIPv4Address(), bits: bits - MAPPED_PREFIX_BITS, zone }
  return { address, bits, zone }
}
