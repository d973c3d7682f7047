/** The types of node settings and their parsers. Sizes are parsed to bytes, durations to milliseconds. */
import { isIP } from 'node:net'
import { CORES_MAX } from '../../controller/metadata/machines.ts'
import { invalidValue, parseSetting, type SettingType } from '../../protocol/settings/setting-types.ts'

export type Role = 'broker' | 'controller'

export interface ListenAddress {
  readonly host: string
  /** The TCP port. 0 picks any free port. */
  readonly port: number
}

/** A controller's node id and address. */
export interface VoterAddress extends ListenAddress {
  readonly nodeId: number
}

/** The maximum number of addresses that the cluster metadata stores per node. */
const PORTS_MAX = 9

export type NodeSettingType =
  | { readonly kind: 'string' }
  | SettingType
  | { readonly kind: 'cores' | 'roles' | 'voters' | 'addresses' | 'ports' | 'names' | 'origins' | 'destinations' | 'networks' }

export const duration = (min: number, max: number): NodeSettingType => ({ kind: 'duration', min, max })
export const size = (min: number, max: number): NodeSettingType => ({ kind: 'size', min, max })
export const integer = (min: number, max: number): NodeSettingType => ({ kind: 'integer', min, max })

/**
 * Parses the text of a setting according to its type. For an invalid value, throws `INVALID_CONFIG` with the setting's name, the given text
 * and the allowed values.
 */
export function parseValue(key: string, type: NodeSettingType, text: string): unknown {
  switch (type.kind) {
    case 'string':
      return text
    case 'cores':
      return parseCores(key, text)
    case 'roles':
      return parseRoles(key, text)
    case 'voters':
      return parseVoters(key, text)
    case 'addresses':
      return listOf(text).map((part) => parseListenAddress(key, part))
    case 'ports':
      return parsePorts(key, text)
    case 'names':
      // User names are separated by semicolons, because a name can be a certificate subject, which contains commas.
      return listOf(text, ';')
    case 'origins':
      return listOf(text).map((part) => parseOrigin(key, part))
    case 'destinations':
      return listOf(text).map((part) => parseDestination(key, part))
    case 'networks':
      return listOf(text).map((part) => parseNetwork(key, part))
    default:
      return parseSetting(key, { type }, text)
  }
}

/** Parses a CORS origin and normalizes it to the form that browsers send: no path and no default port. */
function parseOrigin(key: string, text: string): string {
  const url = URL.parse(text)
  if (text === '*') return text
  if (url === null || !/^https?:$/.test(url.protocol) || url.href !== `${url.origin}/`)
    throw invalidValue(key, text, 'an origin such as https://console.example.com, or * for all')
  return url.origin
}

/** Validates an allowed webhook destination: a host name, a wildcard domain, an IP address or a network. */
function parseDestination(key: string, text: string): string {
  const isHost = /^(\*\.)?[\w.-]+(:\d{1,5})?$/.test(text) || /^\[[\da-fA-F:.]+\](:\d{1,5})?$/.test(text)
  if (!isHost && !isNetwork(text))
    throw invalidValue(key, text, 'a host such as hooks.internal, *.internal or 127.0.0.1:3000, or a network such as 10.0.0.0/8')
  return text
}

/** Parses an IP address or a network, and returns it in CIDR notation. */
function parseNetwork(key: string, text: string): string {
  if (isIP(text) !== 0) return `${text}/${isIP(text) === 4 ? 32 : 128}`
  if (!isNetwork(text)) throw invalidValue(key, text, 'an IP address such as 10.0.0.7, or a network such as 10.0.0.0/8')
  return text
}

function isNetwork(text: string): boolean {
  const [address = '', bits = '', ...rest] = text.split('/')
  return rest.length === 0 && /^\d{1,3}$/.test(bits) && isIP(address) > 0 && Number(bits) <= (isIP(address) === 4 ? 32 : 128)
}

/** Accepts `host:port`, `[::1]:port` or a bare port. */
export function parseListenAddress(key: string, text: string): ListenAddress {
  const match = /^(?:(\[[0-9a-fA-F:.]+\]|[^:\s]+):)?(\d{1,5})$/.exec(text)
  const port = Number(match?.[2])
  if (match === null || port > 65_535) throw invalidValue(key, text, 'an address such as 127.0.0.1:9092')
  return { host: (match[1] ?? '127.0.0.1').replace(/^\[|\]$/g, ''), port }
}

/** Parses a non-empty list of listen addresses without duplicates. */
function parsePorts(key: string, text: string): readonly ListenAddress[] {
  const ports = text.split(',').map((part) => parseListenAddress(key, part.trim()))
  if (ports.length > PORTS_MAX) throw invalidValue(key, text, `at most ${PORTS_MAX} addresses`)
  const duplicate = ports.find((one, at) => ports.some((other, before) => before < at && isSamePort(one, other)))
  if (duplicate !== undefined) throw invalidValue(key, text, `distinct ports, but ${duplicate.port} appears twice`)
  return ports
}

/** Whether two listen addresses conflict. A wildcard address occupies its port on all interfaces. */
export function isSamePort(one: ListenAddress, other: ListenAddress): boolean {
  return one.port !== 0 && one.port === other.port && (one.host === other.host || isWildcard(one.host) || isWildcard(other.host))
}

function parseCores(key: string, text: string): number | 'all' | undefined {
  if (text === '') return undefined
  if (text === 'all') return text
  if (!/^[1-9]\d*$/.test(text) || Number(text) > CORES_MAX) throw invalidValue(key, text, `all, or a number from 1 to ${CORES_MAX}`)
  return Number(text)
}

function parseRoles(key: string, text: string): readonly Role[] {
  const roles = text.split(',').map((role) => role.trim())
  const isValid =
    roles.length > 0 && roles.every((role) => role === 'broker' || role === 'controller') && new Set(roles).size === roles.length
  if (!isValid) throw invalidValue(key, text, 'broker, controller or both')
  return roles as Role[]
}

/** Accepts `1@host:port,2@host:port`, with distinct node ids. */
function parseVoters(key: string, text: string): VoterAddress[] {
  const voters = listOf(text).map((part) => {
    const match = /^(\d{1,10})@(.+)$/.exec(part)
    const nodeId = Number(match?.[1])
    if (match === null || nodeId < 1 || nodeId >= 2 ** 31)
      throw invalidValue(key, part, 'a positive node id and an address, such as 1@10.0.0.1:9092')
    return { nodeId, ...parseListenAddress(key, match[2] as string) }
  })
  if (new Set(voters.map(({ nodeId }) => nodeId)).size !== voters.length) throw invalidValue(key, text, 'distinct node ids')
  return voters
}

function listOf(text: string, separator = ','): string[] {
  return text
    .split(separator)
    .map((part) => part.trim())
    .filter((part) => part !== '')
}

/** True for `0.0.0.0` and `::`, which a node can listen on but cannot advertise. */
export function isWildcard(host: string): boolean {
  return host === '0.0.0.0' || /^[0:]*:[0:]*$/.test(host)
}

/** The loopback hosts and networks. A development node that listens only on loopback allows them as webhook destinations (`push.allow`). */
export const THIS_MACHINE: readonly string[] = ['localhost', '127.0.0.0/8', '::1/128']

export function isLoopback(host: string): boolean {
  return host === 'localhost' || host === '::1' || /^127\./.test(host)
}

/** True for an HTTPS URL, or an HTTP URL on loopback. Responses from any other HTTP URL could be forged in transit. */
export function isSafeUrl({ protocol, hostname }: URL): boolean {
  return protocol === 'https:' || (protocol === 'http:' && isLoopback(hostname.replace(/^\[|\]$/g, '')))
}

/** Whether the host is a name that must be resolved, as opposed to an IP address. */
export function isHostName(host: string): boolean {
  return isIP(host) === 0
}
