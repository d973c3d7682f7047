/**
 * The expected names are the output of Java's `X500Principal.getName()`, which Kafka uses as the principal. The exceptions are non-ASCII
 * TeletexString and BMPString values, which Java 17 garbles by decoding them as UTF-8.
 */
import { X509Certificate } from 'node:crypto'
import { expect, it } from 'vitest'
import { subjectName } from '../../../broker/access/distinguished-name.ts'
import { createAuthority } from '../../../cli/security/certificate-maker.ts'
import { type Attribute, der, type Subject, withSubject } from './certificate-support.ts'

const root = createAuthority({ commonName: 'root', days: 1, nowMs: Date.now() })

function encoded(subject: Subject): Buffer {
  return new X509Certificate(withSubject(root, root, subject).cert).raw
}

/** Builds a subject that has one attribute per relative distinguished name. */
function flat(...attributes: readonly Attribute[]): Subject {
  return attributes.map((attribute) => [attribute])
}

const NAMES: readonly (readonly [string, Subject])[] = [
  ['CN=app,OU=dev,O=shop,L=Bonn,ST=NRW,C=DE', flat(['C', 'DE'], ['ST', 'NRW'], ['L', 'Bonn'], ['O', 'shop'], ['OU', 'dev'], ['CN', 'app'])],
  ['CN=app,O=shop', flat(['O', 'shop'], ['CN', 'app'])],
  ['O=shop,CN=app', flat(['CN', 'app'], ['O', 'shop'])],
  ['CN=app+O=shop', [flat(['CN', 'app'], ['O', 'shop']).flat()]],
  ['CN=app\\,O\\=shop', flat(['CN', 'app,O=shop'])],
  ['CN=app\\+O\\=shop', flat(['CN', 'app+O=shop'])],
  ['O=shop,CN=app\\\\', flat(['CN', 'app\\'], ['O', 'shop'])],
  ['CN=app,CN=Users,DC=example,DC=org', flat(['DC', 'org'], ['DC', der(0x16, Buffer.from('example'))], ['CN', 'Users'], ['CN', 'app'])],
  ['UID=17,STREET=Main St', flat(['STREET', 'Main St'], ['UID', '17'])],
  ['1.2.840.113549.1.9.1=#1603614062,CN=app', flat(['CN', 'app'], ['emailAddress', der(0x16, Buffer.from('a@b'))])],
  ['2.999.1=#0c0178,2.5.4.5=#130137', flat(['serialNumber', der(0x13, Buffer.from('7'))], ['2.999.1', 'x'])],
  ['CN=#120137', flat(['CN', der(0x12, Buffer.from('7'))])],
  ['CN=\\#120137', flat(['CN', '#120137'])],
  ['CN=\\ \\ a b\\ \\\r', flat(['CN', '  a b \r'])],
  ['CN=\\<a\\>\\;\\"b\\"\\#\\00\n', flat(['CN', '<a>;"b"#\0\n'])],
  ['CN=Zoë 日本 🌊', flat(['CN', 'Zoë 日本 🌊'])],
  ['CN=Zoë', flat(['CN', der(0x14, Buffer.from('Zoë', 'latin1'))])],
  ['CN=日本', flat(['CN', der(0x1e, Buffer.from('日本', 'utf16le').swap16())])],
  [`CN=${'x'.repeat(300)}`, flat(['CN', 'x'.repeat(300)])],
  ['', []],
]

it.each(NAMES)('formats a subject as Kafka does: %j', (name, subject) => {
  expect(subjectName(encoded(subject))).toBe(name)
})

it('writes a value that is invalid for its string type in hexadecimal', () => {
  const names = [0xfe, 0xff].map((byte) => subjectName(encoded(flat(['CN', der(0x13, Buffer.from([byte]))]))))
  expect(names).toEqual(['CN=#1301fe', 'CN=#1301ff'])
})

it('rejects a truncated certificate', () => {
  const certificate = encoded(flat(['CN', 'app']))
  for (let length = 0; length < certificate.length; length++)
    expect(() => subjectName(certificate.subarray(0, length))).toThrow('is not valid DER')
})
