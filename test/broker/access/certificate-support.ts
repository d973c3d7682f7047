/** Certificates that `tidemark cert create` does not issue: arbitrary subjects, intermediate CAs and restricted key usages. */
import { sign, X509Certificate } from 'node:crypto'
import { readDer } from '../../../broker/access/distinguished-name.ts'
import { createAuthority, type Issued } from '../../../cli/security/certificate-maker.ts'

/** The index of each field in the signed part (TBSCertificate) of an X.509 version 3 certificate. */
const FIELDS = { algorithm: 2, issuer: 3, subject: 5, extensions: 7 } as const

const OIDS = {
  CN: '550403',
  serialNumber: '550405',
  C: '550406',
  L: '550407',
  ST: '550408',
  STREET: '550409',
  O: '55040a',
  OU: '55040b',
  UID: '0992268993f22c640101',
  DC: '0992268993f22c640119',
  emailAddress: '2a864886f70d010901',
  '2.999.1': '883701',
} as const

const USAGES = { serverAuth: '2b06010505070301', clientAuth: '2b06010505070302', codeSigning: '2b06010505070303' } as const

/** One attribute of a distinguished name. A string value is encoded as UTF8String, and a buffer is a complete DER value. */
export type Attribute = readonly [type: keyof typeof OIDS, value: string | Buffer]

/** Relative distinguished names in certificate order, which is the reverse of RFC 2253. */
export type Subject = readonly (readonly Attribute[])[]

export function der(tag: number, ...parts: readonly Buffer[]): Buffer {
  const content = Buffer.concat(parts)
  const { length } = content
  const size = length < 0x80 ? [length] : length < 0x100 ? [0x81, length] : [0x82, length >> 8, length & 0xff]
  return Buffer.concat([Buffer.from([tag, ...size]), content])
}

export function withSubject(issued: Issued, issuer: Issued, subject: Subject): Issued {
  const attribute = ([type, value]: Attribute): Buffer =>
    der(0x30, der(0x06, Buffer.from(OIDS[type], 'hex')), typeof value === 'string' ? der(0x0c, Buffer.from(value)) : value)
  return reissue(issued, issuer, FIELDS.subject, der(0x30, ...subject.map((rdn) => der(0x31, ...rdn.map(attribute)))))
}

/** Replaces one extended key usage with `codeSigning`. */
export function withoutUsage(issued: Issued, issuer: Issued, usage: 'serverAuth' | 'clientAuth'): Issued {
  const extensions = fieldOf(issued, FIELDS.extensions).toString('hex').replace(USAGES[usage], USAGES.codeSigning)
  return reissue(issued, issuer, FIELDS.extensions, Buffer.from(extensions, 'hex'))
}

export function intermediateOf(issuer: Issued, commonName: string, days: number): Issued {
  const selfSigned = createAuthority({ commonName, days, nowMs: Date.now() })
  return reissue(selfSigned, issuer, FIELDS.issuer, fieldOf(issuer, FIELDS.subject))
}

/** Reissues a root CA certificate with the same name and key, valid for `days` from now. */
export function renewedRoot(root: Issued, days: number): Issued {
  const validity = FIELDS.subject - 1
  return reissue(root, root, validity, fieldOf(createAuthority({ commonName: 'validity', days, nowMs: Date.now() }), validity))
}

function fieldsOf({ cert }: Issued): Buffer[] {
  const inside = (bytes: Buffer): Buffer => readDer(bytes)[0]?.content as Buffer
  return readDer(inside(inside(new X509Certificate(cert).raw))).map(({ encoded }) => encoded)
}

function fieldOf(issued: Issued, position: number): Buffer {
  return fieldsOf(issued)[position] as Buffer
}

function reissue(issued: Issued, issuer: Issued, position: number, field: Buffer): Issued {
  const signed = der(0x30, ...fieldsOf(issued).with(position, field))
  const signature = der(0x03, Buffer.from([0]), sign('sha256', signed, issuer.key))
  return { key: issued.key, cert: new X509Certificate(der(0x30, signed, fieldOf(issued, FIELDS.algorithm), signature)).toString() }
}
