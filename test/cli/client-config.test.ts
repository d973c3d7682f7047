/** Kafka client configurations. `keytool` and OpenSSL made the stores in `key-stores/` from one test certificate, with the password `changeit`. */
import { createPrivateKey } from 'node:crypto'
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { inspect } from 'node:util'
import { afterAll, expect, it } from 'vitest'
import { sourceOf } from '../../cli/mirrors/mirror-options.ts'

const directory = mkdtempSync(join(tmpdir(), 'tidemark-client-config-'))
cpSync(join(import.meta.dirname, 'key-stores'), directory, { recursive: true })
afterAll(() => rmSync(directory, { recursive: true }))

const [cert = '', key = ''] = ['cert.pem', 'key.pem'].map((name) => readFileSync(join(directory, name), 'utf8'))
const TLS = 'security.protocol=SSL\nssl.truststore.password=changeit\nssl.keystore.password=changeit\n'
const SASL = 'security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n'

function read(text: string, encoding: BufferEncoding = 'utf8') {
  const clientConfig = join(directory, 'client.properties')
  writeFileSync(clientConfig, `bootstrap.servers : SSL://a:1, b:2\n${text}`, encoding)
  return sourceOf({ clientConfig })
}

it.each(['utf8', 'latin1'] as const)('reads comments, continuation lines and both levels of escapes in %s', async (encoding) => {
  const text = String.raw`! a comment is not continued \
    sasl.jaas.config a.PlainLoginModule required /* username="old" */ \
      username = me \
      password="é\u00e9 \\" \\\\ //#;\=";`
  const sasl = { mechanism: 'PLAIN', user: 'me', password: 'éé " \\ //#;=' }
  expect(await read((SASL + text).replaceAll('\n', '\r\n'), encoding)).toEqual({ brokers: ['a:1', 'b:2'], tls: false, sasl })
})

it.each(['jks', 'p12'])('reads a trust store and a key store of the type %s', async (type) => {
  const { tls } = await read(`${TLS}ssl.truststore.location=trust.${type}\nssl.keystore.location=key.${type}`)
  expect(tls).toEqual({ ca: cert, cert, key })
})

it.each(['aes128.p12', 'many.p12'])('reads the trust store %s', async (name) => {
  expect((await read(`${TLS}ssl.truststore.location=${name}`)).tls).toEqual({ ca: cert })
})

it.each(['trust.jks', 'trust.p12', 'cert.pem'])('presents no certificate from the key store %s, which has no key', async (name) => {
  expect((await read(`${TLS}ssl.truststore.location=${name}\nssl.keystore.location=${name}`)).tls).toEqual({ ca: cert })
})

it.each([
  ['', { serverName: '*' }],
  ['none', { serverName: '*' }],
  ['https', {}],
])('follows ssl.endpoint.identification.algorithm=%s', async (value, tls) => {
  expect((await read(`${TLS}ssl.endpoint.identification.algorithm=${value}`)).tls).toEqual(tls)
})

it('reads each certificate of a folder once, and leaves `probe` to the system CAs', async () => {
  mkdirSync(join(directory, 'cas/java'), { recursive: true })
  writeFileSync(join(directory, 'cas/README'), 'no certificate')
  for (const [name, target] of Object.entries({ 'ca.pem': '../cert.pem', '1a2b3c4d.0': 'ca.pem', dangling: 'absent' }))
    symlinkSync(target, join(directory, 'cas', name))
  expect((await read(`${TLS}ssl.ca.location=cas`)).tls).toEqual({ ca: cert })
  expect((await read(`${TLS}ssl.ca.location=probe`)).tls).toEqual({})
})

it("reads librdkafka's inline PEM, and its passwords without escapes", async () => {
  const password = 'a\\n\\\\b\\user\\'
  const encrypted = createPrivateKey(key).export({ format: 'pem', type: 'pkcs8', cipher: 'aes-256-cbc', passphrase: password })
  const settings = { 'ca.pem': cert, 'certificate.pem': cert, 'key.pem': String(encrypted), 'key.password': password }
  const lines = Object.entries(settings).map(([name, value]) => `ssl.${name}=${value.replaceAll('\n', '\\n')}\n`)
  const source = await read(`${SASL}sasl.password=${password}\nsasl.username=CORP\\tom\n${lines.join('')}security.protocol=sasl_ssl`)
  expect(source).toMatchObject({ tls: { ca: cert, cert, key }, sasl: { user: 'CORP\\tom', password } })
})

it('reads inline PEM with an encrypted key', async () => {
  const encrypted = createPrivateKey(key).export({ format: 'pem', type: 'pkcs8', cipher: 'aes-256-cbc', passphrase: 'other' })
  const settings = { 'truststore.certificates': cert, 'keystore.certificate.chain': cert, 'keystore.key': String(encrypted) }
  const lines = Object.entries(settings).map(([name, pem]) => `ssl.${name}=${pem.trim().replaceAll('\n', ' \\\n  ')}\n`)
  expect((await read(`${TLS}${lines.join('')}ssl.key.password=other`)).tls).toEqual({ ca: cert, cert, key })
})

it.each([
  [`${TLS}ssl.truststore.location=legacy.p12`, 'keytool -importkeystore -srckeystore'],
  [`${TLS}ssl.truststore.location=trust.p12\nssl.truststore.password=hunter2`, 'its password is wrong'],
  [`${TLS}ssl.truststore.location=key.pem`, 'has no certificate'],
  [`${TLS}ssl.certificate.location=cert.pem`, 'exactly one private key'],
  [`${TLS}ssl.keystore.password=\\uhunter2`, 'four hexadecimal digits'],
  [`${TLS}ssl.keystore.location=key.jks\nssl.key.password=hunter2`, 'ssl.key.password'],
  [`${SASL}sasl.jaas.config=M required username="a" password="hunter2"x";`, 'must have the form'],
  [`${SASL}sasl.jaas.config=M required username="a"\npassword="hunter2";`, 'SASL needs'],
  [`${SASL}sasl.password=\${file:hunter2}`, 'config provider'],
  [`${SASL}sasl.mechanism=GSSAPI`, 'sasl.mechanism must be'],
  ['sasl.password=hunter2', 'security.protocol must be'],
])('refuses invalid file %# without showing a secret', async (text, message) => {
  const error = await read(text).catch((caught: unknown) => caught)
  expect(error).toMatchObject({ code: 'USAGE', message: expect.stringContaining(message) })
  expect(inspect(error)).not.toContain('hunt')
})
