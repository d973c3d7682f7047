/**
 * Makes certificates for a start: an authority of one's own, and what it signs.
 *
 * Node.js reads certificates and signs, but does not write certificates. The fields that are needed are few, and are written here as DER
 * (RFC 5280), with keys of ECDSA P-256.
 */
import {
  createHash,
  createPrivateKey,
  createPublicKey,
  generateKeyPairSync,
  type KeyObject,
  randomBytes,
  sign,
  X509Certificate,
} from 'node:crypto'
import { isIP } from 'node:net'

const DAY_MS = 86_400_000

/** Clocks differ a little: a certificate begins to count earlier than it is made. */
const EARLIER_MS = 3_600_000

/** A certificate and its key, both PEM. */
export interface Issued {
  readonly cert: string
  readonly key: string
}

export interface Wanted {
  readonly commonName: string
  /** Names and addresses at which a node is dialled. Empty: for clients alone. */
  readonly hosts?: readonly string[]
  readonly days: number
  /** From when on it counts, in milliseconds since 1970. */
  readonly nowMs: number
}

/** An authority that signs itself. */
export function createAuthority(wanted: Wanted): Issued {
  const { publicKey, privateKey } = newKeys()
  const id = keyIdOf(publicKey)
  const extensions = [
    extension(BASIC_CONSTRAINTS, sequence(der(0x01, Buffer.from([0xff]))), true),
    extension(KEY_USAGE, bits(0x06, 1), true),
    extension(SUBJECT_KEY_ID, der(0x04, id)),
  ]
  return certificateOf(wanted, wanted.commonName, publicKey, extensions, privateKey, privateKey)
}

/** A certificate signed by an authority that `createAuthority` made. Throws for another one. */
export function issue(authority: Issued, wanted: Wanted): Issued {
  const { publicKey, privateKey } = newKeys()
  const issuer = new X509Certificate(authority.cert)
  const { hosts = [] } = wanted
  const extensions = [
    extension(BASIC_CONSTRAINTS, sequence(), true),
    extension(KEY_USAGE, bits(0x80, 7), true),
    // Nodes dial each other, and are clients then.
    extension(EXTENDED_KEY_USAGE, sequence(CLIENT_AUTH, ...(hosts.length > 0 ? [SERVER_AUTH] : []))),
    extension(AUTHORITY_KEY_ID, sequence(der(0x80, keyIdOf(issuer.publicKey)))),
    ...(hosts.length > 0 ? [extension(ALTERNATIVE_NAMES, sequence(...hosts.map(generalName)))] : []),
  ]
  const issuerName = /^CN=(.*)$/.exec(issuer.subject)?.[1] ?? ''
  const issued = certificateOf(wanted, issuerName, publicKey, extensions, privateKey, createPrivateKey(authority.key))
  const made = new X509Certificate(issued.cert)
  if (!made.checkIssued(issuer) || !made.verify(issuer.publicKey)) throw new Error('the authority is not one that this command has made')
  return issued
}

function certificateOf(
  { commonName, days, nowMs }: Wanted,
  issuerName: string,
  publicKey: KeyObject,
  extensions: readonly Buffer[],
  privateKey: KeyObject,
  signingKey: KeyObject,
): Issued {
  const serial = randomBytes(16)
  // Positive, and without a zero in front.
  serial[0] = ((serial[0] ?? 0) & 0x3f) | 0x40
  const content = sequence(
    der(0xa0, der(0x02, Buffer.from([2]))), // version 3
    der(0x02, serial),
    ECDSA_WITH_SHA256,
    nameOf(issuerName),
    sequence(timeOf(nowMs - EARLIER_MS), timeOf(nowMs + days * DAY_MS)),
    nameOf(commonName),
    publicKey.export({ type: 'spki', format: 'der' }),
    der(0xa3, sequence(...extensions)),
  )
  const certificate = sequence(content, ECDSA_WITH_SHA256, bits(sign('sha256', content, signingKey)))
  return { cert: pemOf(certificate), key: privateKey.export({ type: 'pkcs8', format: 'pem' }).toString() }
}

function newKeys(): { readonly publicKey: KeyObject; readonly privateKey: KeyObject } {
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  return { publicKey: createPublicKey(privateKey), privateKey }
}

function keyIdOf(publicKey: KeyObject): Buffer {
  return createHash('sha256')
    .update(publicKey.export({ type: 'spki', format: 'der' }))
    .digest()
    .subarray(0, 20)
}

function pemOf(certificate: Buffer): string {
  const lines = certificate.toString('base64').match(/.{1,64}/g) ?? []
  return `-----BEGIN CERTIFICATE-----\n${lines.join('\n')}\n-----END CERTIFICATE-----\n`
}

// DER: every value is a tag, the length of its content, and the content.

function der(tag: number, ...parts: readonly Uint8Array[]): Buffer {
  const content = Buffer.concat(parts)
  const { length } = content
  const size = length < 0x80 ? [length] : length < 0x100 ? [0x81, length] : [0x82, length >> 8, length & 0xff]
  return Buffer.concat([Buffer.from([tag, ...size]), content])
}

function sequence(...parts: readonly Uint8Array[]): Buffer {
  return der(0x30, ...parts)
}

/** A string of bits, the last `unused` of which do not count. */
function bits(content: Buffer | number, unused = 0): Buffer {
  return der(0x03, Buffer.from([unused]), typeof content === 'number' ? Buffer.from([content]) : content)
}

function identifier(hex: string): Buffer {
  return der(0x06, Buffer.from(hex, 'hex'))
}

function extension(id: Buffer, value: Buffer, isCritical = false): Buffer {
  return sequence(id, ...(isCritical ? [der(0x01, Buffer.from([0xff]))] : []), der(0x04, value))
}

function nameOf(commonName: string): Buffer {
  return sequence(der(0x31, sequence(COMMON_NAME, der(0x0c, Buffer.from(commonName)))))
}

/** Years from 2050 on are written with four digits, and have a tag of their own. */
function timeOf(ms: number): Buffer {
  const text = `${new Date(ms).toISOString().slice(0, 19).replaceAll(/\D/g, '')}Z`
  return text < '2050' ? der(0x17, Buffer.from(text.slice(2))) : der(0x18, Buffer.from(text))
}

function generalName(host: string): Buffer {
  return isIP(host) === 0 ? der(0x82, Buffer.from(host)) : der(0x87, addressBytes(host))
}

function addressBytes(address: string): Buffer {
  if (isIP(address) === 4) return Buffer.from(address.split('.').map(Number))
  // Written by the rules for URLs there are no dots in it.
  const groups = new URL(`http://[${address}]`).hostname.slice(1, -1).split('::')
  const [head = [], tail = []] = groups.map((part) => part.split(':').filter((group) => group !== ''))
  const all = [...head, ...Array.from({ length: 8 - head.length - tail.length }, () => '0'), ...tail]
  return Buffer.from(all.map((group) => group.padStart(4, '0')).join(''), 'hex')
}

const ECDSA_WITH_SHA256 = sequence(identifier('2a8648ce3d040302'))
const COMMON_NAME = identifier('550403')
const BASIC_CONSTRAINTS = identifier('551d13')
const KEY_USAGE = identifier('551d0f')
const EXTENDED_KEY_USAGE = identifier('551d25')
const ALTERNATIVE_NAMES = identifier('551d11')
const SUBJECT_KEY_ID = identifier('551d0e')
const AUTHORITY_KEY_ID = identifier('551d23')
const SERVER_AUTH = identifier('2b06010505070301')
const CLIENT_AUTH = identifier('2b06010505070302')
