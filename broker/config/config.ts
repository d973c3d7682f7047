/**
 * Loads, validates and freezes the settings of a node, as defined in `NODE_SETTINGS`.
 *
 * Precedence: flags, environment, configuration file, defaults.
 */
import { formatAddress } from '../../protocol/naming/addresses.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { nearestName } from '../../protocol/naming/nearest-name.ts'
import { durationAmbiguity } from '../../protocol/text/units.ts'
import { invalidConfig } from '../../protocol/settings/setting-types.ts'
import { parseRegistryUrl } from '../../schemas/http-transport.ts'
import { checkKmsKey, checkStorageClass, parseArchiveEndpoint, parseArchiveRegion, parseArchiveUrl } from './archive-url.ts'
import type { NodeConfig, OidcSettings, TlsSettings } from './node-config.ts'
import { NODE_SETTINGS, type Section } from './node-settings.ts'
import { isLoopback, isSafeUrl, isWildcard, parseValue } from './setting-values.ts'

export type ConfigSource = 'flag' | 'environment' | 'file' | 'default'

/** A setting with its value and source. */
export interface ConfigSourceEntry {
  readonly key: string
  /** The text that was given, without credentials. */
  readonly value: string
  readonly defaultText: string
  readonly source: ConfigSource
  readonly text: string
  readonly type: string
}

export interface ConfigSources {
  /** Unparsed values of command-line flags, keyed by setting name. */
  readonly flags?: Readonly<Record<string, string>>
  readonly environment?: Readonly<Record<string, string | undefined>>
  /** The parsed configuration file. Settings are nested objects, or have dotted names. */
  readonly file?: unknown
  /** The path of the configuration file, for error messages. */
  readonly filePath?: string
  /** Command-specific defaults that override those in `NODE_SETTINGS`. */
  readonly defaults?: Readonly<Record<string, string>>
  readonly machine?: NodeConfig['machine']
}

export interface LoadedConfig {
  readonly config: NodeConfig
  readonly entries: readonly ConfigSourceEntry[]
}

const STALL_TIMEOUT_MIN_MS = 1000

/** Returns the environment variable for a setting: `limits.fetch_bytes` → `TIDEMARK_LIMITS_FETCH_BYTES`. */
export function environmentName(key: string): string {
  return `TIDEMARK_${key.replaceAll('.', '_').toUpperCase()}`
}

/**
 * Merges the settings from all sources and validates them. Throws `INVALID_CONFIG` for an unknown, invalid or inconsistent setting, and
 * `INSECURE_LISTEN` for an unprotected non-loopback listener.
 */
export function loadNodeConfig(sources: ConfigSources): LoadedConfig {
  const flags = checkKeys(sources.flags ?? {}, 'flag')
  const file = checkKeys(flatten(sources.file ?? {}, sources.filePath ?? 'the file'), sources.filePath ?? 'file')
  const defaults = checkKeys(sources.defaults ?? {}, 'default')
  const values: Record<string, unknown> = {}
  const entries = Object.entries(NODE_SETTINGS).map(([key, setting]): ConfigSourceEntry => {
    // An empty variable counts as unset, because Compose files and shells commonly use it that way.
    const environment = sources.environment?.[environmentName(key)] || undefined
    const defaultText = defaults[key] ?? setting.defaultText
    const given = { flag: flags[key], environment, file: file[key], default: defaultText }
    const [source, text] = Object.entries(given).find(([, one]) => one !== undefined) as [ConfigSource, string]
    const ambiguity = setting.type.kind === 'duration' ? durationAmbiguity(text, key) : undefined
    if (ambiguity !== undefined) throw invalidConfig(ambiguity)
    const isUnset = text === '' && setting.defaultText === '' && setting.type.kind === 'duration'
    values[key] = isUnset ? undefined : parseValue(key, setting.type, text)
    const value = key === 'schema_registry_url' && text !== '' ? parseRegistryUrl(text).base : text
    return { key, value, defaultText, source, text: setting.text, type: setting.type.kind }
  })
  checkTls(values, entries)
  const hasSessionTimeout = entries.some(({ key, source }) => key === 'session_timeout' && source !== 'default')
  const stallTimeoutMs = stallTimeoutOf(
    hasSessionTimeout ? Number(values['session_timeout']) : undefined,
    Number(values['election_timeout']),
  )
  const config = configOf(values, { stallTimeoutMs, machine: Object.freeze(sources.machine ?? { nodeCount: 1 }) })
  const open = config.listen.find(({ host }) => !isLoopback(host))
  const isSecured = config.tls?.isRequired === true && (config.tls.clientAuth === 'need' || config.auth.mode === 'required')
  if (open !== undefined && !config.insecure && !isSecured)
    throw new TidemarkError('INSECURE_LISTEN', `listening on ${open.host} would allow unauthenticated access from the network`)
  checkCluster(config)
  checkAuth(config)
  checkReachable(config)
  checkMemory(config)
  checkArchive(config)
  return { config, entries }
}

/** An operator who sets `session_timeout` has stated how long a pause is tolerated. Otherwise a node gets as long as the active controller. */
function stallTimeoutOf(explicitSessionTimeoutMs: number | undefined, electionTimeoutMs: number): number {
  return explicitSessionTimeoutMs ?? Math.max(STALL_TIMEOUT_MIN_MS, electionTimeoutMs)
}

/** Rejects incomplete TLS settings, which would give less protection than they suggest. */
function checkTls(values: Readonly<Record<string, unknown>>, entries: readonly ConfigSourceEntry[]): void {
  const isGiven = (key: string): boolean => entries.some((entry) => entry.key === key && entry.source !== 'default' && entry.value !== '')
  if (values['tls.mode'] === 'off') return
  const part = ['tls.key', 'tls.ca', 'tls.mode', 'tls.client_auth'].find(isGiven)
  if (!isGiven('tls.cert') && part !== undefined) throw invalidConfig(`${part} requires tls.cert, the certificate of this node`)
  if (isGiven('tls.cert') && !isGiven('tls.key')) throw invalidConfig('tls.cert requires tls.key, the file with its private key')
  if (values['tls.client_auth'] !== 'none' && !isGiven('tls.ca'))
    throw invalidConfig(`tls.client_auth=${String(values['tls.client_auth'])} requires tls.ca, the CAs to trust for client certificates`)
}

/** Rejects a memory budget so small that its unit must be missing. The nodes of `--cores` get shares of a value that has passed this check. */
function checkMemory({ limits, machine }: NodeConfig): void {
  const budgets = { 'limits.state_memory': limits.stateMemoryBytes, 'limits.compaction_memory': limits.compactionMemoryBytes }
  for (const [key, bytes] of Object.entries(budgets))
    if (bytes > 0 && bytes < 64 * 1024 && machine.nodeCount === 1)
      throw invalidConfig(`${key} is ${bytes} bytes: set at least 64KiB, or 0 to derive it from the node's memory`)
}

function checkArchive({ archive: { url, endpoint, region, kmsKey, storageClass } }: NodeConfig): void {
  if (url !== '') parseArchiveUrl(url)
  if (endpoint !== '') parseArchiveEndpoint(endpoint)
  if (region !== '') parseArchiveRegion(region)
  checkKmsKey(kmsKey)
  checkStorageClass(storageClass)
}

/** Rejects addresses that other nodes and clients could not connect to. */
function checkReachable({ listen, advertise, voters, join, nodeId }: NodeConfig): void {
  const unusable = advertise.find(({ host, port }) => isWildcard(host) || port === 0)
  if (unusable !== undefined)
    throw invalidConfig(
      `advertise contains ${formatAddress(unusable.host, unusable.port)}, which clients cannot connect to: use a specific host and port`,
    )
  if (listen.length > 1 && advertise.length > listen.length)
    throw invalidConfig(
      `advertise has ${advertise.length} addresses but listen has only ${listen.length}: each advertised address needs its own listener`,
    )
  const [first] = listen
  const hasAddress = advertise.length > 0 || voters.some((voter) => voter.nodeId === nodeId)
  const hasOthers = voters.length > 0 || join.length > 0
  if (first !== undefined && isWildcard(first.host) && hasOthers && !hasAddress)
    throw invalidConfig(`listening on ${formatAddress(first.host, first.port)} gives other nodes no address to connect to: set advertise`)
}

/** Rejects authentication settings that cannot be enforced or have no effect. */
function checkAuth({ auth, voters, join }: NodeConfig): void {
  if (auth.mode === 'required' && voters.length + join.length > 0 && auth.clusterSecretFile === '')
    throw invalidConfig('auth.mode=required needs auth.cluster_secret_file in a cluster, so that nodes can authenticate each other')
  if (auth.secondaryClusterSecretFile !== '' && auth.clusterSecretFile === '')
    throw invalidConfig('auth.secondary_cluster_secret_file requires auth.cluster_secret_file, the secret that this node presents')
  if (auth.adminPasswordFile !== '' && auth.admins.length === 0)
    throw invalidConfig('auth.admin_password_file requires at least one user in auth.admins')
}

/** Rejects contradictory quorum, role and timeout settings. */
function checkCluster(config: NodeConfig): void {
  const { nodeId, voters, join, roles, groups } = config
  if (voters.length > 0 && join.length > 0)
    throw invalidConfig('voters and join cannot both be set: voters bootstraps a new cluster, join enters an existing one')
  const isVoter = voters.some((voter) => voter.nodeId === nodeId)
  const isController = roles.includes('controller')
  if (isController && voters.length > 0 && !isVoter)
    throw invalidConfig(`node ${nodeId} has the controller role but is not listed in voters; use \`join\` to add it to an existing cluster`)
  if (!isController && isVoter) throw invalidConfig(`node ${nodeId} is listed in voters but does not have the controller role`)
  if (!isController && voters.length === 0 && join.length === 0)
    throw invalidConfig('a node without the controller role requires `join` or the `voters` of its cluster')
  if (isController && nodeId < 1) throw invalidConfig('node_id must be at least 1 for a controller')
  if (config.heartbeatIntervalMs * 2 > config.sessionTimeoutMs)
    throw invalidConfig('heartbeat_interval must be at most half of session_timeout')
  if (config.electionHeartbeatIntervalMs * 2 > config.electionTimeoutMs)
    throw invalidConfig('election_heartbeat_interval must be at most half of election_timeout')
  if (groups.sessionTimeoutMs < groups.sessionTimeoutMinMs || groups.sessionTimeoutMs > groups.sessionTimeoutMaxMs)
    throw invalidConfig('groups.session_timeout must be between groups.session_timeout_min and groups.session_timeout_max')
  if (groups.rebalanceTimeoutMs > groups.rebalanceTimeoutMaxMs)
    throw invalidConfig('groups.rebalance_timeout must not exceed groups.rebalance_timeout_max')
}

type MergedSection = Exclude<Section, 'auth'>

export type ConfigOverrides = Partial<Omit<NodeConfig, MergedSection>> & { readonly [Name in MergedSection]?: Partial<NodeConfig[Name]> }

/** The default configuration with overrides, for embedded nodes. */
export function defaultNodeConfig(overrides: ConfigOverrides = {}): NodeConfig {
  const { config } = loadNodeConfig({})
  return Object.freeze({
    ...config,
    stallTimeoutMs: stallTimeoutOf(overrides.sessionTimeoutMs, overrides.electionTimeoutMs ?? config.electionTimeoutMs),
    ...overrides,
    limits: Object.freeze({ ...config.limits, ...overrides.limits }),
    groups: Object.freeze({ ...config.groups, ...overrides.groups }),
    queues: Object.freeze({ ...config.queues, ...overrides.queues }),
    transactions: Object.freeze({ ...config.transactions, ...overrides.transactions }),
    archive: Object.freeze({ ...config.archive, ...overrides.archive }),
  })
}

/** Builds the frozen `NodeConfig` from parsed values. `NODE_SETTINGS` names the target field of each setting. */
function configOf(values: Record<string, unknown>, derived: Pick<NodeConfig, 'stallTimeoutMs' | 'machine'>): NodeConfig {
  const get = <T>(key: string): T => values[key] as T
  const config: Record<string, unknown> = { tls: tlsOf(get), ...derived }
  const sections: Record<Section, Record<string, unknown>> = {
    auth: { oidc: oidcOf(get) },
    groups: {},
    queues: {},
    transactions: {},
    archive: {},
    limits: {},
  }
  for (const [key, { field }] of Object.entries(NODE_SETTINGS)) {
    if (field === undefined) continue
    const [first = '', second] = field.split('.')
    if (second === undefined) config[first] = values[key]
    else sections[first as Section][second] = values[key]
  }
  // Copy each object to restore V8's fast property layout, which an object loses when many properties are added by computed name.
  for (const [name, section] of Object.entries(sections)) config[name] = Object.freeze(Object.fromEntries(Object.entries(section)))
  return Object.freeze(Object.fromEntries(Object.entries(config))) as unknown as NodeConfig
}

function oidcOf(get: <T>(key: string) => T): OidcSettings | undefined {
  const [issuer, audience] = [get<string>('auth.oidc_issuer'), get<string>('auth.oidc_audience')]
  if (issuer === '') return undefined
  if (!URL.canParse(issuer) || !isSafeUrl(new URL(issuer)))
    throw invalidConfig(`auth.oidc_issuer is ${JSON.stringify(issuer)}, expected an https URL`)
  if (audience === '')
    throw invalidConfig('auth.oidc_issuer requires auth.oidc_audience; otherwise tokens issued for other applications would be accepted')
  return Object.freeze({ issuer, audience, userClaim: get<string>('auth.oidc_user_claim') })
}

function tlsOf(get: <T>(key: string) => T): TlsSettings | undefined {
  const [cert, mode] = [get<string>('tls.cert'), get<string>('tls.mode')]
  if (cert === '' || mode === 'off') return undefined
  return Object.freeze({
    cert,
    key: get<string>('tls.key'),
    ca: get<string>('tls.ca'),
    isRequired: mode === 'required',
    clientAuth: get<TlsSettings['clientAuth']>('tls.client_auth'),
  })
}

/**
 * Maximum length of a dotted key, above that of any setting name. It stops `flatten` from recursing forever on cyclic objects, which YAML
 * aliases can create.
 */
const PREFIX_LENGTH_MAX = 100

/** Flattens nested settings to dotted keys: `{ limits: { fetch_bytes: '1MiB' } }` → `{ 'limits.fetch_bytes': '1MiB' }`. */
function flatten(file: unknown, source: string, prefix = ''): Record<string, string> {
  if (file === null || file === undefined) return {}
  if (prefix.length > PREFIX_LENGTH_MAX) throw invalidConfig(`${source}: ${prefix.slice(0, 30)}… is not a setting`)
  if (typeof file !== 'object' || Array.isArray(file))
    throw invalidConfig(`${source}: expected a mapping of settings, such as \`listen: 127.0.0.1:9092\``)
  const flat: Record<string, string> = {}
  for (const [name, value] of Object.entries(file)) {
    const key = `${prefix}${name}`
    if (Array.isArray(value)) flat[key] = value.join(',')
    else if (typeof value === 'object' && value !== null) Object.assign(flat, flatten(value, source, `${key}.`))
    else flat[key] = String(value ?? '')
  }
  return flat
}

function checkKeys(values: Readonly<Record<string, string>>, source: string): Readonly<Record<string, string>> {
  for (const key of Object.keys(values)) {
    if (Object.hasOwn(NODE_SETTINGS, key)) continue
    const nearest = nearestName(key, Object.keys(NODE_SETTINGS))
    throw invalidConfig(`unknown setting ${JSON.stringify(key)} (${source})${nearest === undefined ? '' : `; did you mean ${nearest}?`}`)
  }
  return values
}
