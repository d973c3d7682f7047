/**
 * Creates a private CA and issues certificates from it (X.509 v3, ECDSA P-256).
 *
 * Node.js generates the keys and signs, but cannot encode a certificate, so `@peculiar/asn1-x509` does that. Import this file lazily to
 * keep those packages out of start-up. The higher-level `@peculiar/x509` would add a dozen more packages and a global Reflect polyfill.
 */
import { createHash, createPrivateKey, generateKeyPairSync, type KeyObject, randomBytes, sign, X509Certificate } from 'node:crypto'
import { isIP } from 'node:net'
import { AsnConvert, OctetString } from '@peculiar/asn1-schema'
import * as x509 from '@peculiar/asn1-x509'
// `asn1js` is a peer dependency of the `@peculiar` packages. It is imported here, and therefore listed in package.json, because not every
// package manager installs peer dependencies.
import 'asn1js'

const DAY_MS = 86_400_000

/** Certificates are backdated by this much to tolerate clock skew. */
const BACKDATE_MS = 3_600_000

const COMMON_NAME_OID = '2.5.4.3'
const ECDSA_WITH_SHA256 = new x509.AlgorithmIdentifier({ algorithm: '1.2.840.10045.4.3.2' })

/** A certificate and its private key, both in PEM format. */
export interface Issued {
  readonly cert: string
  readonly key: string
}

export interface CertificateOptions {
  readonly commonName: string
  /** Host names and IP addresses of the nodes. Without any, the certificate is valid for client authentication only. */
  readonly hosts?: readonly string[]
  readonly days: number
  /** Time of issue, in milliseconds since the Unix epoch. */
  readonly nowMs: number
}

interface Signer {
  readonly commonName: string
  readonly privateKey: KeyObject
}

/** Creates a self-signed CA. */
export function createAuthority(options: CertificateOptions): Issued {
  const keys = generateKeys()
  return signCertificate(options, keys, { commonName: options.commonName, privateKey: keys.privateKey }, [
    extension(x509.id_ce_basicConstraints, new x509.BasicConstraints({ cA: true }), true),
    extension(x509.id_ce_keyUsage, new x509.KeyUsage(x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign), true),
    extension(x509.id_ce_subjectKeyIdentifier, new x509.SubjectKeyIdentifier(keyIdOf(keys.publicKey))),
  ])
}

/** Issues a certificate from a CA that `createAuthority` created. Throws for any other CA. */
export function issue(authority: Issued, options: CertificateOptions): Issued {
  const issuer = new X509Certificate(authority.cert)
  const { hosts = [] } = options
  const isServer = hosts.length > 0
  const signer = { commonName: /^CN=(.*)$/.exec(issuer.subject)?.[1] ?? '', privateKey: createPrivateKey(authority.key) }
  const keyIdentifier = new x509.KeyIdentifier(keyIdOf(issuer.publicKey))
  const issued = signCertificate(options, generateKeys(), signer, [
    extension(x509.id_ce_basicConstraints, new x509.BasicConstraints(), true),
    extension(x509.id_ce_keyUsage, new x509.KeyUsage(x509.KeyUsageFlags.digitalSignature), true),
    // Node certificates need `clientAuth` too, because nodes connect to each other.
    extension(x509.id_ce_extKeyUsage, new x509.ExtendedKeyUsage([x509.id_kp_clientAuth, ...(isServer ? [x509.id_kp_serverAuth] : [])])),
    extension(x509.id_ce_authorityKeyIdentifier, new x509.AuthorityKeyIdentifier({ keyIdentifier })),
    ...(isServer ? [extension(x509.id_ce_subjectAltName, new x509.SubjectAlternativeName(hosts.map(generalName)))] : []),
  ])
  const certificate = new X509Certificate(issued.cert)
  if (!certificate.checkIssued(issuer) || !certificate.verify(issuer.publicKey))
    throw new Error('the CA was not created by `tidemark cert create`, or its key does not match its certificate')
  return issued
}

function signCertificate(
  { commonName, days, nowMs }: CertificateOptions,
  { publicKey, privateKey }: ReturnType<typeof generateKeys>,
  signer: Signer,
  extensions: x509.Extension[],
): Issued {
  const serial = new Uint8Array(randomBytes(16))
  // The serial number must be positive, and DER forbids a leading zero byte.
  serial[0] = ((serial[0] ?? 0) & 0x3f) | 0x40
  const tbsCertificate = new x509.TBSCertificate({
    version: x509.Version.v3,
    serialNumber: serial.buffer,
    signature: ECDSA_WITH_SHA256,
    issuer: nameOf(signer.commonName),
    validity: new x509.Validity({ notBefore: new Date(nowMs - BACKDATE_MS), notAfter: new Date(nowMs + days * DAY_MS) }),
    subject: nameOf(commonName),
    subjectPublicKeyInfo: AsnConvert.parse(publicKey.export({ type: 'spki', format: 'der' }), x509.SubjectPublicKeyInfo),
    extensions: new x509.Extensions(extensions),
  })
  const signatureValue = new Uint8Array(sign('sha256', encode(tbsCertificate), signer.privateKey)).buffer
  const certificate = new x509.Certificate({ tbsCertificate, signatureAlgorithm: ECDSA_WITH_SHA256, signatureValue })
  return { cert: new X509Certificate(encode(certificate)).toString(), key: privateKey.export({ type: 'pkcs8', format: 'pem' }).toString() }
}

function generateKeys(): { readonly publicKey: KeyObject; readonly privateKey: KeyObject } {
  return generateKeyPairSync('ec', { namedCurve: 'P-256' })
}

function keyIdOf(publicKey: KeyObject): Buffer {
  return createHash('sha256')
    .update(publicKey.export({ type: 'spki', format: 'der' }))
    .digest()
    .subarray(0, 20)
}

function encode(value: object): Buffer {
  return Buffer.from(AsnConvert.serialize(value))
}

function extension(extnID: string, value: object, critical = false): x509.Extension {
  return new x509.Extension({ extnID, critical, extnValue: new OctetString(encode(value)) })
}

function nameOf(commonName: string): x509.Name {
  const attribute = new x509.AttributeTypeAndValue({ type: COMMON_NAME_OID, value: new x509.AttributeValue({ utf8String: commonName }) })
  return new x509.Name([new x509.RelativeDistinguishedName([attribute])])
}

function generalName(host: string): x509.GeneralName {
  if (isIP(host) === 0) return new x509.GeneralName({ dNSName: host })
  // The library misreads an IPv6 address with a dotted part, such as `::ffff:10.0.0.1`. The URL parser rewrites it in hexadecimal.
  return new x509.GeneralName({ iPAddress: isIP(host) === 4 ? host : new URL(`http://[${host}]`).hostname.slice(1, -1) })
}
