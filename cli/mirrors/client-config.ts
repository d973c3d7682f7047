/** Converts the settings of a Kafka client to the source of a mirror. */
import type { KeyObject } from 'node:crypto'
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import type { MirrorSource } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { asUsage, quoted } from '../terminal/arguments.ts'
import { note } from '../terminal/output.ts'
import { parseJaasOptions, parseProperties } from './java-properties.ts'
import { type KeyStore, parseKeyStore, parsePem, UnsupportedEncryptionError } from './key-stores.ts'

type SourceTls = Exclude<MirrorSource['tls'], boolean | undefined>

export const MECHANISMS = ['PLAIN', 'SCRAM-SHA-256', 'SCRAM-SHA-512'] as const

const TRUST_SETTINGS = ['ssl.truststore.location', 'ssl.truststore.certificates', 'ssl.ca.location', 'ssl.ca.pem']
const IDENTITY_SETTINGS = [
  'ssl.keystore.certificate.chain',
  'ssl.keystore.key',
  'ssl.certificate.location',
  'ssl.key.location',
  'ssl.certificate.pem',
  'ssl.key.pem',
]

interface ClientConfig {
  readonly brokers?: string | undefined
  readonly tls?: SourceTls | undefined
  readonly sasl?:
    | { readonly mechanism: string | undefined; readonly user: string | undefined; readonly password: string | undefined }
    | undefined
}

/** Returns the first of the named settings that is not empty. */
type Lookup = (...names: string[]) => string | undefined

/** Accepts the names of the Java client and of librdkafka, and ignores unrelated settings. Throws `USAGE`. */
export async function readClientConfig(path: string): Promise<ClientConfig> {
  try {
    return await configOf(parseProperties(readFileSync(path)), dirname(path))
  } catch (cause) {
    throw new TidemarkError('USAGE', `--client-config ${path}: ${(cause as Error).message}`, { cause })
  }
}

async function configOf(properties: ReadonlyMap<string, string>, directory: string): Promise<ClientConfig> {
  const get: Lookup = (...names) => {
    const name = names.find((one) => properties.get(one))
    const value = name && properties.get(name)
    if (/\$\{\w+:.*\}/.test(value ?? '')) throw new Error(`${name} uses a config provider, which is not supported: write the value itself`)
    return value
  }
  const [brokers, given] = [get('bootstrap.servers', 'metadata.broker.list'), get('security.protocol')?.toUpperCase()]
  const mayOmit = brokers !== undefined && !properties.keys().some((name) => /\b(ssl|sasl)\./.test(name))
  const protocol = given ?? (mayOmit ? 'PLAINTEXT' : '')
  if (!/^(SASL_)?(PLAINTEXT|SSL)$/.test(protocol))
    throw new Error('security.protocol must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL, without quotes')
  const sasl = protocol.startsWith('SASL') ? saslOf(get) : undefined
  if (!protocol.endsWith('SSL')) return { brokers, sasl }
  const tls = await tlsOf(get, directory)
  if (!/^(none)?$/i.test(properties.get('ssl.endpoint.identification.algorithm') ?? 'https')) return { brokers, sasl, tls }
  note("warning: ssl.endpoint.identification.algorithm turns off the verification of the brokers' host names")
  return { brokers, sasl, tls: { ...tls, serverName: '*' } }
}

function saslOf(get: Lookup): ClientConfig['sasl'] {
  const [mechanism, entry] = [get('sasl.mechanism', 'sasl.mechanisms')?.toUpperCase(), get('sasl.jaas.config')]
  if (!MECHANISMS.some((one) => one === mechanism)) throw new Error(`sasl.mechanism must be one of ${MECHANISMS.join(', ')}`)
  if (entry === undefined) return { mechanism, user: get('sasl.username'), password: get('sasl.password') }
  const options = parseJaasOptions(entry)
  if (options.get('tokenauth') === 'true') throw new Error('delegation tokens are not supported')
  return { mechanism, user: options.get('username'), password: options.get('password') }
}

async function tlsOf(get: Lookup, directory: string): Promise<SourceTls> {
  const storeOf = async (name: string, password?: string): Promise<KeyStore[]> => {
    const value = get(name)
    // With `probe`, librdkafka looks for the system's CAs.
    if (value === undefined || (name === 'ssl.ca.location' && value === 'probe')) return []
    // Java resolves a path from the working directory. A copied file usually has its stores beside it.
    if (name.endsWith('.location')) return [await readKeyStore(name, existsSync(value) ? value : resolve(directory, value), password)]
    return [asUsage(() => parsePem(value), `${name} is not valid PEM: `)]
  }
  const storesOf = async (names: string[], password?: string) => (await Promise.all(names.map((name) => storeOf(name, password)))).flat()
  const password = get('ssl.keystore.password')
  const trusted = await storesOf(TRUST_SETTINGS, get('ssl.truststore.password'))
  const own = [...(await storeOf('ssl.keystore.location', password)), ...(await storesOf(IDENTITY_SETTINGS, password))]
  // Java presents no certificate if its key store has no key, as when one file is given for both stores.
  const isAnonymous = own.every(({ keys }) => keys.length === 0) && IDENTITY_SETTINGS.every((name) => get(name) === undefined)
  return { ...trustOf(trusted), ...identityOf(isAnonymous ? [] : own, get('ssl.key.password') ?? password) }
}

/** Returns the text of all files. Those without PEM blocks do no harm. */
function readFolder(path: string): string {
  const files = readdirSync(path).map((name) => join(path, name))
  return files.flatMap((file) => (statSync(file, { throwIfNoEntry: false })?.isFile() ? readFileSync(file, 'latin1') : [])).join('\n')
}

/** Reads a file, or a folder of PEM files. `label` names the setting or option in errors. Throws `USAGE`. */
export async function readKeyStore(label: string, path: string, password = ''): Promise<KeyStore> {
  const content = asUsage(
    () => (statSync(path).isDirectory() ? parsePem(readFolder(path)) : readFileSync(path)),
    `${label} cannot be read: `,
  )
  if (!Buffer.isBuffer(content)) return content
  try {
    return await parseKeyStore(content, password)
  } catch (cause) {
    const command = `keytool -importkeystore -srckeystore ${quoted(path)} -destkeystore converted.jks -deststoretype JKS`
    const problem =
      cause instanceof UnsupportedEncryptionError
        ? `has an unsupported encryption; convert it with \`${command}\``
        : `cannot be opened: its password is ${password === '' ? 'missing' : 'wrong'}, or it is not a PEM, JKS or PKCS12 file`
    throw new TidemarkError('USAGE', `${label}: ${path} ${problem}`, { cause })
  }
}

/** An empty trust store is refused, because the nodes would trust their system CAs instead. */
export function trustOf(stores: readonly KeyStore[]): SourceTls {
  if (stores.some(({ certificates }) => certificates.length === 0)) throw new Error('the trust store has no certificate')
  // A folder of CAs has each certificate under several names.
  return stores.length === 0 ? {} : { ca: [...new Set(stores.flatMap(({ certificates }) => certificates.map(String)))].join('') }
}

/** Returns the decrypted private key and its certificate chain, leaf first. */
export function identityOf(stores: readonly KeyStore[], passphrase = ''): SourceTls {
  if (stores.length === 0) return {}
  const [[decrypt, ...others], certificates] = [stores.flatMap((one) => one.keys), stores.flatMap((one) => one.certificates)]
  if (decrypt === undefined || others.length > 0) throw new Error('the client certificate needs exactly one private key')
  let key: KeyObject
  try {
    key = decrypt(passphrase)
  } catch (cause) {
    throw new Error('the private key is invalid, its password (ssl.key.password) is wrong, or it is a JKS key other than RSA or EC', {
      cause,
    })
  }
  const chain = certificates.filter((one) => one.checkPrivateKey(key)).slice(0, 1)
  if (chain.length === 0) throw new Error('no client certificate matches the private key')
  for (const last of chain) {
    const issuer = certificates.find((one) => last.checkIssued(one) && !chain.some(({ raw }) => raw.equals(one.raw)))
    if (issuer !== undefined) chain.push(issuer)
  }
  return { cert: chain.join(''), key: key.export({ format: 'pem', type: 'pkcs8' }) }
}
