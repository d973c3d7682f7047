/** The options that `mirror create` and `mirror update` share. */
import { type Command, Option } from 'commander'
import type { MirrorSource, UpdateMirrorOptions } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type ThrottleFlags, throttleOf } from '../cluster/throttle-option.ts'
import { asUsage, durationOf } from '../terminal/arguments.ts'
import { readSecretFile } from '../terminal/secret-input.ts'

export interface SettingFlags extends ThrottleFlags, Pick<UpdateMirrorOptions, 'topics' | 'excludeTopics' | 'groups' | 'acls' | 'quotas'> {
  readonly from?: string
  readonly clientConfig?: string
  readonly sourceTls?: boolean
  readonly sourceTlsCa?: string
  readonly sourceTlsCert?: string
  readonly sourceTlsKey?: string
  readonly sourceTlsServerName?: string
  readonly sourceMechanism?: string
  readonly sourceUser?: string
  readonly sourcePasswordFile?: string
  readonly schemaRegistry?: string
  readonly schemaRegistryFile?: string
  readonly retention?: string
}

export function addSettingOptions(command: Command): Command {
  return command
    .option('--from <addresses>', "the source's brokers, as host:port separated by commas")
    .option('--client-config <file>', 'a Kafka client.properties file with the addresses, TLS and SASL settings; options override it')
    .option('--source-tls', 'connect to the source with TLS')
    .option('--source-tls-ca <file>', 'CA certificates to trust for the source (PEM)')
    .option('--source-tls-cert <file>', 'client certificate for mTLS with the source (PEM)')
    .option('--source-tls-key <file>', 'private key for --source-tls-cert (PEM)')
    .option('--source-tls-server-name <name>', "the name in the brokers' certificates, if it is not their host name; '*' accepts any")
    .option('--source-mechanism <name>', 'the SASL mechanism: PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512 (the default)')
    .option('--source-user <name>', 'the SASL user at the source')
    .option('--source-password-file <file>', "file that contains that user's password")
    .option('--topics <regex>', "copy only the topics whose whole name matches, such as 'orders.*|users'")
    .option('--exclude-topics <regex>', 'omit the topics whose whole name matches')
    .option('--groups <regex>', "copy the offsets of only the matching groups; '' selects none")
    .option('--acls', 'copy ACLs')
    .option('--quotas', 'copy byte rate quotas')
    .option('--schema-registry <url>', "import this schema registry with its ids; '' ends the import")
    .addOption(new Option('--schema-registry-file <file>', 'file that contains that URL, if it has a password').conflicts('schemaRegistry'))
    .option('--throttle <rate>', 'fetch at most this many bytes per second per node, such as 10MiB; `off` removes the limit')
    .option('--retention <duration>', 'keep records for at least this long, even if the source deletes them; 0 follows the source')
}

/** Returns only the settings that were given. */
export async function settingsOf(flags: SettingFlags): Promise<UpdateMirrorOptions> {
  const { topics, excludeTopics, groups, acls, quotas, schemaRegistry, schemaRegistryFile, retention } = flags
  for (const [option, pattern] of Object.entries({ topics, 'exclude-topics': excludeTopics, groups }))
    if (pattern?.replaceAll(/\\.|\{.*?\}|\[.*?\]/g, '').includes(','))
      throw new TidemarkError('USAGE', `--${option} is a regular expression: separate names with | instead of a comma`)
  const hasSource = Object.keys(flags).some((name) => /^(from|clientConfig|source)/.test(name))
  const settings = {
    from: hasSource ? await sourceOf(flags) : undefined,
    topics,
    excludeTopics,
    groups,
    acls,
    quotas,
    schemaRegistry: schemaRegistryFile === undefined ? schemaRegistry : readSecretFile('--schema-registry-file', schemaRegistryFile),
    throttle: throttleOf(flags),
    retention: retention === undefined ? undefined : durationOf(retention, '--retention'),
  }
  return Object.fromEntries(Object.entries(settings).filter(([, value]) => value !== undefined))
}

export async function sourceOf(flags: SettingFlags): Promise<MirrorSource> {
  const { identityOf, MECHANISMS, readClientConfig, readKeyStore, trustOf } = await import('./client-config.ts')
  const file = flags.clientConfig === undefined ? {} : await readClientConfig(flags.clientConfig)
  const { from = file.brokers, sourceUser: user = file.sasl?.user, sourceMechanism = file.sasl?.mechanism, sourcePasswordFile } = flags
  if (!from)
    throw new TidemarkError(
      'USAGE',
      'the source needs an address: pass --from, or --client-config with bootstrap.servers. ' +
        'An update replaces the whole connection, so it also needs all TLS and SASL options again',
    )
  const read = async (option: string, path?: string) => (path === undefined ? [] : [await readKeyStore(`--source-tls-${option}`, path)])
  const trusted = await read('ca', flags.sourceTlsCa)
  const own = [...(await read('cert', flags.sourceTlsCert)), ...(await read('key', flags.sourceTlsKey))]
  const tls = asUsage(() => ({
    ...file.tls,
    ...trustOf(trusted),
    ...identityOf(own),
    ...(flags.sourceTlsServerName !== undefined && { serverName: flags.sourceTlsServerName }),
  }))
  const hasTls = flags.sourceTls === true || file.tls !== undefined || Object.keys(tls).length > 0
  // Kafka clients ignore a listener prefix such as SASL_SSL://.
  const source = { brokers: from.replaceAll(/\w+:\/\//g, '').match(/[^\s,]+/g) ?? [], tls: hasTls && tls }
  const password = sourcePasswordFile === undefined ? file.sasl?.password : readSecretFile('--source-password-file', sourcePasswordFile)
  if ((sourceMechanism ?? user ?? password) === undefined) return source
  if (!user || !password)
    throw new TidemarkError('USAGE', 'SASL needs --source-user and --source-password-file, or a username and password in sasl.jaas.config')
  const mechanism = MECHANISMS.find((one) => one === (sourceMechanism?.toUpperCase() ?? 'SCRAM-SHA-512'))
  if (mechanism === undefined) throw new TidemarkError('USAGE', `--source-mechanism must be one of ${MECHANISMS.join(', ')}`)
  return { ...source, sasl: { mechanism, user, password } }
}
