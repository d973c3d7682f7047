/** Finds the certificates whose expiry would stop connections to a node: its own chain, and the CAs of its clients. */
import { X509Certificate } from 'node:crypto'

export interface Expiry {
  /** Names the certificate and its file, for messages. */
  readonly description: string
  readonly expiresMs: number
}

export interface CertificateFile {
  readonly path: string
  readonly certificates: readonly X509Certificate[]
}

export interface Expiries {
  /** The first to expire among the node certificate, its intermediates and its root CA. */
  readonly chain: Expiry
  /**
   * The expiries of the trusted CA certificates outside the node's own chain. A CA certificate is omitted if the CA file also contains a
   * renewed version of it.
   */
  readonly otherAuthorities: readonly Expiry[]
}

const PEM_CERTIFICATE = /-----BEGIN ((?:TRUSTED |X509 )?CERTIFICATE)-----[^-]*-----END \1-----/g

/** All certificates of a PEM file. Throws if one is malformed. */
export function parseCertificates(pem: Buffer | undefined): X509Certificate[] {
  return (pem?.toString('latin1').match(PEM_CERTIFICATE) ?? []).map((block) => new X509Certificate(block))
}

/**
 * Determines when the node's certificate chain and the other trusted CAs expire. The first certificate in `own` must be the node
 * certificate.
 */
export function expiriesOf(own: CertificateFile, trusted: CertificateFile): Expiries {
  const authorities = trusted.certificates.filter((one) => !trusted.certificates.some((other) => isRenewal(other, one)))
  // Ignore a root CA that is appended to the node's certificate file. Peers use the copy that they trust instead.
  const candidates = [...own.certificates.filter((one) => !one.checkIssued(one)), ...authorities]
  const chain: X509Certificate[] = []
  for (let next = own.certificates[0]; next !== undefined && !chain.includes(next); next = issuerOf(next, candidates)) chain.push(next)
  const expiryOf = (certificate: X509Certificate): Expiry => {
    const isOwn = own.certificates.includes(certificate)
    const { path } = isOwn ? own : trusted
    const kind = isOwn ? 'intermediate' : 'CA'
    const name = certificate === chain[0] ? 'certificate' : `${kind} certificate "${certificate.subject?.replaceAll('\n', ', ') ?? ''}"`
    return { description: `the ${name} in ${path}`, expiresMs: expiresMsOf(certificate) }
  }
  return {
    chain: chain.map(expiryOf).reduce((first, one) => (one.expiresMs < first.expiresMs ? one : first)),
    otherAuthorities: authorities.filter((one) => !chain.some(({ raw }) => raw.equals(one.raw))).map(expiryOf),
  }
}

function issuerOf(certificate: X509Certificate, candidates: readonly X509Certificate[]): X509Certificate | undefined {
  if (certificate.checkIssued(certificate) && certificate.verify(certificate.publicKey)) return undefined
  return candidates.find((issuer) => certificate.checkIssued(issuer) && certificate.verify(issuer.publicKey))
}

function isRenewal(later: X509Certificate, earlier: X509Certificate): boolean {
  return later.subject === earlier.subject && expiresMsOf(later) > expiresMsOf(earlier) && later.publicKey.equals(earlier.publicKey)
}

function expiresMsOf({ validTo }: X509Certificate): number {
  return Date.parse(validTo)
}
