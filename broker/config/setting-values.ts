/** The types of settings, and how the text of a setting becomes a value. Sizes are in bytes, durations in milliseconds. */
import { isIP } from 'node:net'
import { TidemarkError } from '../../protocol/errors.ts'
import { formatDuration, formatSize, parseDuration, parseSize } from '../../protocol/units.ts'

export type Role = 'broker' | 'controller'

export interface ListenAddress {
  readonly host: string
  /** 0: any free port. */
  readonly port: number
}

/** A controller, and where it is reached. */
export interface VoterAddress extends ListenAddress {
  readonly nodeId: number
}

/** As many addresses as the cluster remembers of a node. */
const PORTS_MAX = 9

export type NodeSettingType =
  | { readonly kind: 'string' }
  | { readonly kind: 'boolean' }
  | { readonly kind: 'roles' | 'voters' | 'addresses' | 'ports' | 'names' | 'origins' | 'destinations' | 'networks' }
  | { readonly kind: 'choice'; readonly values: readonly string[] }
  | { readonly kind: 'integer' | 'duration' | 'size'; readonly min: number; readonly max: number }

export interface NodeSetting {
  readonly type: NodeSettingType
  readonly defaultText: string
  readonly text: string
}

export const duration = (min: number, max: number): NodeSettingType => ({ kind: 'duration', min, max })
export const size = (min: number, max: number): NodeSettingType => ({ kind: 'size', min, max })
export const integer = (min: number, max: number): NodeSettingType => ({ kind: 'integer', min, max })

/** Throws `INVALID_CONFIG` with the name of the setting, the text and what is allowed. */
export function parseValue(key: string, type: NodeSettingType, text: string): unknown {
  switch (type.kind) {
    case 'string':
      return text
    case 'boolean':
      if (text !== 'true' && text !== 'false') throw wrong(key, text, 'true or false')
      return text === 'true'
    case 'choice':
      if (!type.values.includes(text)) throw wrong(key, text, `one of ${type.values.join(', ')}`)
      return text
    case 'roles':
      return parseRoles(key, text)
    case 'voters':
      return parseVoters(key, text)
    case 'addresses':
      return listOf(text).map((part) => parseListenAddress(key, part))
    case 'ports':
      return parsePorts(key, text)
    case 'names':
      // The subject of a certificate has commas.
      return listOf(text, ';')
    case 'origins':
      return listOf(text).map((part) => parseOrigin(key, part))
    case 'destinations':
      return listOf(text).map((part) => parseDestination(key, part))
    case 'networks':
      return listOf(text).map((part) => parseNetwork(key, part))
    case 'integer':
      if (!/^\d+$/.test(text)) throw wrong(key, text, 'a whole number')
      return within(key, Number(text), type, String)
    case 'duration':
      return within(key, parseDuration(text, key), type, formatDuration)
    case 'size':
      return within(key, parseSize(text, key), type, formatSize)
  }
}

/** As browsers write it: without a path, and without a port that is usual. */
function parseOrigin(key: string, text: string): string {
  const url = URL.parse(text)
  if (text === '*') return text
  if (url === null || !/^https?:$/.test(url.protocol) || url.href !== `${url.origin}/`)
    throw wrong(key, text, 'an origin such as https://console.example.com, or * for all')
  return url.origin
}

/** A host, all hosts of a domain, an address or a network. */
function parseDestination(key: string, text: string): string {
  const isHost = /^(\*\.)?[\w.-]+(:\d{1,5})?$/.test(text) || /^\[[\da-fA-F:.]+\](:\d{1,5})?$/.test(text)
  if (!isHost && !isNetwork(text))
    throw wrong(key, text, 'a host such as hooks.internal, *.internal or 127.0.0.1:3000, or a network such as 10.0.0.0/8')
  return text
}

/** Returns CIDR notation, also for a single address. */
function parseNetwork(key: string, text: string): string {
  if (isIP(text) !== 0) return `${text}/${isIP(text) === 4 ? 32 : 128}`
  if (!isNetwork(text)) throw wrong(key, text, 'an IP address such as 10.0.0.7, or a network such as 10.0.0.0/8')
  return text
}

function isNetwork(text: string): boolean {
  const [address = '', bits = '', ...rest] = text.split('/')
  return rest.length === 0 && /^\d{1,3}$/.test(bits) && isIP(address) > 0 && Number(bits) <= (isIP(address) === 4 ? 32 : 128)
}

/** Takes `host:port`, `[::1]:port` or a port alone. */
export function parseListenAddress(key: string, text: string): ListenAddress {
  const match = /^(?:(\[[0-9a-fA-F:.]+\]|[^:\s]+):)?(\d{1,5})$/.exec(text)
  const port = Number(match?.[2])
  if (match === null || port > 65_535) throw wrong(key, text, 'an address such as 127.0.0.1:9092')
  return { host: (match[1] ?? '127.0.0.1').replace(/^\[|\]$/g, ''), port }
}

/** Ports to listen on: at least one, and none twice. */
function parsePorts(key: string, text: string): readonly ListenAddress[] {
  const ports = text.split(',').map((part) => parseListenAddress(key, part.trim()))
  if (ports.length > PORTS_MAX) throw wrong(key, text, `at most ${PORTS_MAX} addresses`)
  const twice = ports.find((one, at) => ports.some((other, before) => before < at && isSamePort(one, other)))
  if (twice !== undefined) throw wrong(key, text, `each port once, and ${twice.port} is there twice`)
  return ports
}

/** An address that means every address of the machine takes the port on all of them. */
function isSamePort(one: ListenAddress, other: ListenAddress): boolean {
  return one.port !== 0 && one.port === other.port && (one.host === other.host || isWildcard(one.host) || isWildcard(other.host))
}

function parseRoles(key: string, text: string): readonly Role[] {
  const roles = text.split(',').map((role) => role.trim())
  const isSound =
    roles.length > 0 && roles.every((role) => role === 'broker' || role === 'controller') && new Set(roles).size === roles.length
  if (!isSound) throw wrong(key, text, 'broker, controller or both')
  return roles as Role[]
}

/** Takes `1@host:port,2@host:port`, with each node at most once. */
function parseVoters(key: string, text: string): VoterAddress[] {
  const voters = listOf(text).map((part) => {
    const match = /^(\d{1,10})@(.+)$/.exec(part)
    const nodeId = Number(match?.[1])
    if (match === null || nodeId < 1 || nodeId >= 2 ** 31)
      throw wrong(key, part, 'a node id from 1 on and an address, such as 1@10.0.0.1:9092')
    return { nodeId, ...parseListenAddress(key, match[2] as string) }
  })
  if (new Set(voters.map(({ nodeId }) => nodeId)).size !== voters.length) throw wrong(key, text, 'each node once')
  return voters
}

function listOf(text: string, divider = ','): string[] {
  return text
    .split(divider)
    .map((part) => part.trim())
    .filter((part) => part !== '')
}

function within(
  key: string,
  value: number,
  range: { readonly min: number; readonly max: number },
  format: (value: number) => string,
): number {
  if (value < range.min || value > range.max)
    throw new TidemarkError('INVALID_CONFIG', `${key} is ${format(value)}, allowed is ${format(range.min)} to ${format(range.max)}`)
  return value
}

function wrong(key: string, text: string, expected: string): TidemarkError {
  return new TidemarkError('INVALID_CONFIG', `${key} is ${JSON.stringify(text)}, expected ${expected}`)
}

/** True for an address that means every address of this machine. A node can listen on it, but nobody can dial it. */
export function isWildcard(host: string): boolean {
  return host === '0.0.0.0' || /^[0:]*:[0:]*$/.test(host)
}

/** For `push.allow` of nodes that only this machine reaches. */
export const THIS_MACHINE: readonly string[] = ['localhost', '127.0.0.0/8', '::1/128']

/** True for an address that only this machine reaches. */
export function isLoopback(host: string): boolean {
  return host === 'localhost' || host === '::1' || /^127\./.test(host)
}

/** Answers that come without TLS could be anybody's, unless they do not leave the machine. */
export function isSafeUrl({ protocol, hostname }: URL): boolean {
  return protocol === 'https:' || (protocol === 'http:' && isLoopback(hostname.replace(/^\[|\]$/g, '')))
}
