/** Converts the settings of a Kafka client to the source of a mirror. */
import type { KeyObject } from 'node:crypto'
import { existsSync, readFileSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import type { MirrorSource } from '../../client/index.ts'
import { asUsage, quoted } from '../terminal/arguments.ts'
import { note } from '../terminal/output.ts'
import { parseJaasOptions, parseProperties } from './java-properties.ts'
import { type KeyStore, parseKeyStore, UnsupportedEncryptionError } from './key-stores.ts'

type SourceTls = Exclude<MirrorSource['tls'], boolean | undefined>

export const MECHANISMS = ['PLAIN', 'SCRAM-SHA-256', 'SCRAM-SHA-512'] as const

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
export function readClientConfig(path: string): ClientConfig {
  return asUsage(() => configOf(parseProperties(readFileSync(path)), dirname(path)), `--client-config ${path}: `)
}

function configOf(properties: ReadonlyMap<string, string>, directory: string): ClientConfig {
  const get: Lookup = (...names) => {
    const name = names.find((one) => properties.get(one))
    const value = name && properties.get(name)
    if (/\$\{\w+:.*\}/.test(value ?? '')) throw new Error(`${name} uses a config provider, which is not supported: write the value itself`)
    return value
  }
  const [brokers, given] = [get('bootstrap.servers'), get('security.protocol')?.toUpperCase()]
  const mayOmit = brokers !== undefined && !properties.keys().some((name) => /\b(ssl|sasl)\./.test(name))
  const protocol = given ?? (mayOmit ? 'PLAINTEXT' : '')
  if (!/^(SASL_)?(PLAINTEXT|SSL)$/.test(protocol))
    throw new Error('security.protocol must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL, without quotes')
  const hasTls = protocol.endsWith('SSL')
  if (hasTls && /^(none)?$/.test(properties.get('ssl.endpoint.identification.algorithm') ?? 'https'))
    note("warning: a mirror always verifies host names; if the brokers' certificates have another name, pass --source-tls-server-name")
  return { brokers, tls: hasTls ? tlsOf(get, directory) : undefined, sasl: protocol.startsWith('SASL') ? saslOf(get) : undefined }
}

function saslOf(get: Lookup): ClientConfig['sasl'] {
  const [mechanism, entry] = [get('sasl.mechanism', 'sasl.mechanisms')?.toUpperCase(), get('sasl.jaas.config')]
  if (!MECHANISMS.some((one) => one === mechanism)) throw new Error(`sasl.mechanism must be one of ${MECHANISMS.join(', ')}`)
  if (entry === undefined) return { mechanism, user: get('sasl.username'), password: get('sasl.password') }
  const options = parseJaasOptions(entry)
  if (options.get('tokenauth') === 'true') throw new Error('delegation tokens are not supported')
  return { mechanism, user: options.get('username'), password: options.get('password') }
}

function tlsOf(get: Lookup, directory: string): SourceTls {
  const storesOf = (password: string | undefined, ...names: string[]): KeyStore[] =>
    names.flatMap((name) => {
      const value = get(name)
      if (value === undefined) return []
      // Java resolves a path from the working directory. A copied file usually has its stores beside it.
      if (name.endsWith('.location')) return readKeyStore(name, existsSync(value) ? value : resolve(directory, value), password)
      return asUsage(() => parseKeyStore(Buffer.from(value), ''), `${name} is not valid PEM: `)
    })
  const password = get('ssl.keystore.password')
  const trusted = storesOf(get('ssl.truststore.password'), 'ssl.truststore.location', 'ssl.truststore.certificates', 'ssl.ca.location')
  const own = [
    ...storesOf(password, 'ssl.keystore.location', 'ssl.keystore.certificate.chain', 'ssl.keystore.key'),
    ...storesOf(password, 'ssl.certificate.location', 'ssl.key.location'),
  ]
  return { ...trustOf(trusted), ...identityOf(own, get('ssl.key.password') ?? password) }
}

/** `label` names the setting or option in errors. */
export function readKeyStore(label: string, path: string, password = ''): KeyStore {
  const bytes = asUsage(() => readFileSync(path), `${label} cannot be read: `)
  try {
    return parseKeyStore(bytes, password)
  } catch (cause) {
    const command = `keytool -importkeystore -srckeystore ${quoted(path)} -destkeystore converted.jks -deststoretype JKS`
    const problem =
      cause instanceof UnsupportedEncryptionError
        ? `has an unsupported encryption; convert it with \`${command}\``
        : `cannot be opened: its password is ${password === '' ? 'missing' : 'wrong'}, or it is not a PEM, JKS or PKCS12 file`
    throw new Error(`${label}: ${path} ${problem}`, { cause })
  }
}

/** An empty trust store is refused, because the nodes would trust their system CAs instead. */
export function trustOf(stores: readonly KeyStore[]): SourceTls {
  if (stores.some(({ certificates }) => certificates.length === 0)) throw new Error('the trust store has no certificate')
  return stores.length === 0 ? {} : { ca: stores.flatMap(({ certificates }) => certificates).join('') }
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
    throw new Error('the private key is invalid, or its password (ssl.key.password) is wrong', { cause })
  }
  const chain = certificates.filter((one) => one.checkPrivateKey(key)).slice(0, 1)
  if (chain.length === 0) throw new Error('no client certificate matches the private key')
  for (const last of chain) {
    const issuer = certificates.find((one) => last.checkIssued(one) && !chain.some(({ raw }) => raw.equals(one.raw)))
    if (issuer !== undefined) chain.push(issuer)
  }
  return { cert: chain.join(''), key: key.export({ format: 'pem', type: 'pkcs8' }) }
}
