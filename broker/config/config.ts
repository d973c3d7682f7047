/**
 * Loads, validates and freezes the settings of a node, as defined in `NODE_SETTINGS`.
 *
 * Precedence: flags, environment, configuration file, defaults.
 */
import { formatAddress } from '../../protocol/addresses.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { nearestName } from '../../protocol/topic-config.ts'
import { NODE_SETTINGS } from './node-settings.ts'
import { isLoopback, isSafeUrl, isWildcard, type ListenAddress, parseValue, type Role, type VoterAddress } from './setting-values.ts'

export type LogLevel = 'debug' | 'info' | 'warn' | 'error' | 'silent'
export type LogFormat = 'auto' | 'json' | 'pretty'

export interface Limits {
  readonly connectionsMax: number
  /** 0 means 90% of `connectionsMax`. */
  readonly connectionsPerAddressMax: number
  /** Per second. */
  readonly newConnectionsPerAddressMax: number
  readonly streamsPerConnectionMax: number
  readonly requestsPerStreamMax: number
  readonly flowControlWindowBytes: number
  readonly requestBytesMax: number
  readonly produceInflightBytesMax: number
  readonly produceInflightBytesPerConnectionMax: number
  readonly produceInflightBytesPerPartitionMax: number
  readonly fetchBytesMax: number
  readonly fetchMaxWaitMs: number
  readonly fetchParkedMax: number
  readonly readMemoryBytes: number
  readonly tailCacheBytes: number
  readonly compactionMemoryBytes: number
  readonly compactionBytesPerSecond: number
  readonly openFilesMax: number
  readonly scrubBytesPerSecondMax: number
  readonly diskMinFreeBytes: number
  readonly handshakeTimeoutMs: number
  readonly idleTimeoutMs: number
  readonly keepaliveIntervalMs: number
  readonly keepaliveTimeoutMs: number
  readonly groupsMax: number
  readonly groupMembersMax: number
  readonly groupOffsetsMax: number
  readonly groupMetricsMax: number
}

export interface GroupSettings {
  /** The default for members that request no timeout. The next two fields bound a requested timeout. */
  readonly sessionTimeoutMs: number
  readonly sessionTimeoutMinMs: number
  readonly sessionTimeoutMaxMs: number
  readonly rebalanceTimeoutMs: number
  readonly rebalanceTimeoutMaxMs: number
  readonly heartbeatIntervalMs: number
  /** How long a new group of Kafka consumers waits for more members before the first assignment. */
  readonly joinDelayMs: number
  readonly offsetsRetentionMs: number
  /** Partition count used when `__consumer_offsets` is created. */
  readonly offsetsPartitions: number
}

export interface QueueSettings {
  /** Maximum number of queues that one node coordinates. Each combination of group and partition is one queue. */
  readonly max: number
  /** Maximum number of concurrent leases per queue. */
  readonly leases: number
  /** Maximum number of unfinished jobs tracked per queue. */
  readonly unfinished: number
  /** Partition count used when `__queue_state` is created. */
  readonly statePartitions: number
}

/** TLS for the node's listeners and its connections to other nodes. `cert`, `key` and `ca` are file paths. */
export interface TlsSettings {
  readonly cert: string
  readonly key: string
  /** If empty, the CAs built into Node.js are trusted. */
  readonly ca: string
  /** If false, plaintext is accepted from clients and used for nodes that do not support TLS. */
  readonly isRequired: boolean
  readonly clientAuth: 'none' | 'want' | 'need'
}

/** The OIDC provider whose tokens are trusted. */
export interface OidcSettings {
  readonly issuer: string
  /** The audience that tokens must be issued for. */
  readonly audience: string
  /** The claim that contains the user name. */
  readonly userClaim: string
}

/** Authentication and authorization settings. The files are read at startup. */
export interface AuthSettings {
  readonly mode: 'off' | 'optional' | 'required'
  /** Superusers. */
  readonly admins: readonly string[]
  /** File with the password of the first superuser. Empty if not set. */
  readonly adminPasswordFile: string
  /** File with the secret that nodes use to authenticate each other. Empty if not set. */
  readonly clusterSecretFile: string
  /** File with a second secret that is accepted during a rotation. Empty if not set. */
  readonly secondaryClusterSecretFile: string
  /** Addresses and networks of TLS-terminating proxies. Their connections are treated as encrypted. */
  readonly tlsProxies: readonly string[]
  readonly certificateUser: 'common-name' | 'subject'
  readonly oidc: OidcSettings | undefined
}

export interface NodeConfig {
  /** Never empty. */
  readonly listen: readonly ListenAddress[]
  /** Advertised addresses; other nodes use the first. If empty, the `listen` addresses are used. */
  readonly advertise: readonly ListenAddress[]
  readonly dataDir: string
  readonly nodeId: number
  readonly rack: string
  readonly roles: readonly Role[]
  readonly insecure: boolean
  /** Undefined if TLS is off. */
  readonly tls: TlsSettings | undefined
  readonly auth: AuthSettings
  readonly audit: 'auto' | 'on' | 'off'
  /** Origins allowed by CORS, in addition to the node's own. */
  readonly corsOrigins: readonly string[]
  /** Non-public destinations that webhooks may use. */
  readonly pushAllow: readonly string[]
  readonly logLevel: LogLevel
  readonly logFormat: LogFormat
  readonly console: 'on' | 'read-only' | 'off'
  readonly autoCreateTopics: boolean
  readonly defaultPartitions: number
  readonly defaultReplicas: number
  readonly retentionCheckMs: number
  readonly compactionCheckMs: number
  /** 0 disables scrubbing. */
  readonly scrubPeriodMs: number
  readonly shutdownTimeoutMs: number
  /** The initial quorum. If this and `join` are empty, the node is the only voter. */
  readonly voters: readonly VoterAddress[]
  readonly join: readonly ListenAddress[]
  readonly sessionTimeoutMs: number
  readonly heartbeatIntervalMs: number
  readonly electionTimeoutMs: number
  readonly electionHeartbeatIntervalMs: number
  readonly replicaLagMaxMs: number
  readonly groups: GroupSettings
  readonly queues: QueueSettings
  readonly limits: Limits
}

export type ConfigSource = 'flag' | 'environment' | 'file' | 'default'

/** A setting with its value and source. */
export interface ConfigSourceEntry {
  readonly key: string
  readonly value: string
  readonly defaultText: string
  readonly source: ConfigSource
  readonly text: string
  readonly type: string
}

export interface ConfigSources {
  /** Unparsed values, keyed by setting name. */
  readonly flags?: Readonly<Record<string, string>>
  readonly environment?: Readonly<Record<string, string | undefined>>
  /** The parsed file. Settings are nested objects, or have dotted names. */
  readonly file?: unknown
  /** Used in error messages. */
  readonly filePath?: string
  /** Command-specific defaults that override those in `NODE_SETTINGS`. */
  readonly defaults?: Readonly<Record<string, string>>
}

export interface LoadedConfig {
  readonly config: NodeConfig
  readonly entries: readonly ConfigSourceEntry[]
}

/** `limits.fetch_bytes` → `TIDEMARK_LIMITS_FETCH_BYTES`. */
export function environmentName(key: string): string {
  return `TIDEMARK_${key.replaceAll('.', '_').toUpperCase()}`
}

/**
 * Throws `INVALID_CONFIG` for an unknown, invalid or inconsistent setting, and `INSECURE_LISTEN` for an unprotected non-loopback listener.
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
    const [text, source]: [string, ConfigSource] =
      flags[key] !== undefined
        ? [flags[key], 'flag']
        : environment !== undefined
          ? [environment, 'environment']
          : file[key] !== undefined
            ? [file[key], 'file']
            : [defaultText, 'default']
    values[key] = parseValue(key, setting.type, text)
    return { key, value: text, defaultText, source, text: setting.text, type: setting.type.kind }
  })
  checkTls(values, entries)
  const config = configOf(values)
  const open = config.listen.find(({ host }) => !isLoopback(host))
  const isSecured = config.tls?.isRequired === true && (config.tls.clientAuth === 'need' || config.auth.mode === 'required')
  if (open !== undefined && !config.insecure && !isSecured)
    throw new TidemarkError('INSECURE_LISTEN', `listening on ${open.host} would allow unauthenticated access from the network`)
  checkCluster(config)
  checkAuth(config)
  checkReachable(config)
  return { config, entries }
}

/** Rejects incomplete TLS settings, which would give less protection than they suggest. */
function checkTls(values: Readonly<Record<string, unknown>>, entries: readonly ConfigSourceEntry[]): void {
  const isGiven = (key: string): boolean => entries.some((entry) => entry.key === key && entry.source !== 'default' && entry.value !== '')
  const invalid = (problem: string): TidemarkError => new TidemarkError('INVALID_CONFIG', problem)
  if (values['tls.mode'] === 'off') return
  const part = ['tls.key', 'tls.ca', 'tls.mode', 'tls.client_auth'].find(isGiven)
  if (!isGiven('tls.cert') && part !== undefined) throw invalid(`${part} requires tls.cert, the certificate of this node`)
  if (isGiven('tls.cert') && !isGiven('tls.key')) throw invalid('tls.cert requires tls.key, the file with its private key')
  if (values['tls.client_auth'] !== 'none' && !isGiven('tls.ca'))
    throw invalid(`tls.client_auth=${String(values['tls.client_auth'])} requires tls.ca, the CAs to trust for client certificates`)
}

/** Rejects addresses that other nodes and clients could not connect to. */
function checkReachable({ listen, advertise, voters, join, nodeId }: NodeConfig): void {
  const invalid = advertise.find(({ host, port }) => isWildcard(host) || port === 0)
  if (invalid !== undefined)
    throw new TidemarkError(
      'INVALID_CONFIG',
      `advertise contains ${formatAddress(invalid.host, invalid.port)}, which clients cannot connect to: use a specific host and port`,
    )
  if (listen.length > 1 && advertise.length > listen.length)
    throw new TidemarkError(
      'INVALID_CONFIG',
      `advertise has ${advertise.length} addresses but listen has only ${listen.length}: each advertised address needs its own listener`,
    )
  const [first] = listen
  const hasAddress = advertise.length > 0 || voters.some((voter) => voter.nodeId === nodeId)
  const hasOthers = voters.length > 0 || join.length > 0
  if (first !== undefined && isWildcard(first.host) && hasOthers && !hasAddress)
    throw new TidemarkError(
      'INVALID_CONFIG',
      `listening on ${formatAddress(first.host, first.port)} gives other nodes no address to connect to: set advertise`,
    )
}

/** Rejects authentication settings that cannot be enforced or have no effect. */
function checkAuth({ auth, voters, join }: NodeConfig): void {
  const invalid = (problem: string): TidemarkError => new TidemarkError('INVALID_CONFIG', problem)
  if (auth.mode === 'required' && voters.length + join.length > 0 && auth.clusterSecretFile === '')
    throw invalid('auth.mode=required needs auth.cluster_secret_file in a cluster, so that nodes can authenticate each other')
  if (auth.secondaryClusterSecretFile !== '' && auth.clusterSecretFile === '')
    throw invalid('auth.secondary_cluster_secret_file requires auth.cluster_secret_file, the secret that this node presents')
  if (auth.adminPasswordFile !== '' && auth.admins.length === 0)
    throw invalid('auth.admin_password_file requires at least one user in auth.admins')
}

/** Rejects contradictory quorum, role and timeout settings. */
function checkCluster({
  nodeId,
  voters,
  join,
  roles,
  sessionTimeoutMs,
  heartbeatIntervalMs,
  electionTimeoutMs,
  electionHeartbeatIntervalMs,
  groups,
}: NodeConfig): void {
  const invalid = (problem: string): TidemarkError => new TidemarkError('INVALID_CONFIG', problem)
  if (voters.length > 0 && join.length > 0)
    throw invalid('voters and join cannot both be set: voters bootstraps a new cluster, join enters an existing one')
  const isVoter = voters.some((voter) => voter.nodeId === nodeId)
  const isController = roles.includes('controller')
  if (isController && voters.length > 0 && !isVoter)
    throw invalid(`node ${nodeId} has the controller role but is not listed in voters; use \`join\` to add it to an existing cluster`)
  if (!isController && isVoter) throw invalid(`node ${nodeId} is listed in voters but does not have the controller role`)
  if (!isController && voters.length === 0 && join.length === 0)
    throw invalid('a node without the controller role requires `join` or the `voters` of its cluster')
  if (isController && nodeId < 1) throw invalid('node_id must be at least 1 for a controller')
  if (heartbeatIntervalMs * 2 > sessionTimeoutMs) throw invalid('heartbeat_interval must be at most half of session_timeout')
  if (electionHeartbeatIntervalMs * 2 > electionTimeoutMs)
    throw invalid('election_heartbeat_interval must be at most half of election_timeout')
  if (groups.sessionTimeoutMs < groups.sessionTimeoutMinMs || groups.sessionTimeoutMs > groups.sessionTimeoutMaxMs)
    throw invalid('groups.session_timeout must be between groups.session_timeout_min and groups.session_timeout_max')
  if (groups.rebalanceTimeoutMs > groups.rebalanceTimeoutMaxMs)
    throw invalid('groups.rebalance_timeout must not exceed groups.rebalance_timeout_max')
}

export type ConfigOverrides = Partial<Omit<NodeConfig, 'limits' | 'groups' | 'queues'>> & {
  readonly limits?: Partial<Limits>
  readonly groups?: Partial<GroupSettings>
  readonly queues?: Partial<QueueSettings>
}

/** The default configuration with overrides, for embedded nodes. */
export function defaultNodeConfig(overrides: ConfigOverrides = {}): NodeConfig {
  const { config } = loadNodeConfig({})
  return Object.freeze({
    ...config,
    ...overrides,
    limits: Object.freeze({ ...config.limits, ...overrides.limits }),
    groups: Object.freeze({ ...config.groups, ...overrides.groups }),
    queues: Object.freeze({ ...config.queues, ...overrides.queues }),
  })
}

function configOf(values: Record<string, unknown>): NodeConfig {
  const get = <T>(key: string): T => values[key] as T
  return Object.freeze({
    listen: get<readonly ListenAddress[]>('listen'),
    advertise: get<readonly ListenAddress[]>('advertise'),
    dataDir: get<string>('data_dir'),
    nodeId: get<number>('node_id'),
    rack: get<string>('rack'),
    roles: get<readonly Role[]>('roles'),
    insecure: get<boolean>('insecure'),
    tls: tlsOf(get),
    auth: authOf(get),
    audit: get<NodeConfig['audit']>('audit'),
    corsOrigins: get<readonly string[]>('http.cors_origins'),
    pushAllow: get<readonly string[]>('push.allow'),
    logLevel: get<LogLevel>('log_level'),
    logFormat: get<LogFormat>('log_format'),
    console: get<NodeConfig['console']>('console'),
    autoCreateTopics: get<boolean>('auto_create_topics'),
    defaultPartitions: get<number>('default_partitions'),
    defaultReplicas: get<number>('default_replicas'),
    retentionCheckMs: get<number>('retention_check'),
    compactionCheckMs: get<number>('compaction_check'),
    scrubPeriodMs: get<number>('scrub_period'),
    shutdownTimeoutMs: get<number>('shutdown_timeout'),
    voters: get<readonly VoterAddress[]>('voters'),
    join: get<readonly ListenAddress[]>('join'),
    sessionTimeoutMs: get<number>('session_timeout'),
    heartbeatIntervalMs: get<number>('heartbeat_interval'),
    electionTimeoutMs: get<number>('election_timeout'),
    electionHeartbeatIntervalMs: get<number>('election_heartbeat_interval'),
    replicaLagMaxMs: get<number>('replica_lag_max'),
    groups: Object.freeze({
      sessionTimeoutMs: get<number>('groups.session_timeout'),
      sessionTimeoutMinMs: get<number>('groups.session_timeout_min'),
      sessionTimeoutMaxMs: get<number>('groups.session_timeout_max'),
      rebalanceTimeoutMs: get<number>('groups.rebalance_timeout'),
      rebalanceTimeoutMaxMs: get<number>('groups.rebalance_timeout_max'),
      heartbeatIntervalMs: get<number>('groups.heartbeat_interval'),
      joinDelayMs: get<number>('groups.join_delay'),
      offsetsRetentionMs: get<number>('groups.offsets_retention'),
      offsetsPartitions: get<number>('groups.offsets_partitions'),
    }),
    queues: queuesOf(get),
    limits: limitsOf(get),
  })
}

function limitsOf(get: <T>(key: string) => T): Limits {
  return Object.freeze({
    connectionsMax: get<number>('limits.connections'),
    connectionsPerAddressMax: get<number>('limits.connections_per_address'),
    newConnectionsPerAddressMax: get<number>('limits.new_connections_per_address'),
    streamsPerConnectionMax: get<number>('limits.streams_per_connection'),
    requestsPerStreamMax: get<number>('limits.requests_per_stream'),
    flowControlWindowBytes: get<number>('limits.flow_control_window'),
    requestBytesMax: get<number>('limits.request_bytes'),
    produceInflightBytesMax: get<number>('limits.produce_inflight_bytes'),
    produceInflightBytesPerConnectionMax: get<number>('limits.produce_inflight_bytes_per_connection'),
    produceInflightBytesPerPartitionMax: get<number>('limits.produce_inflight_bytes_per_partition'),
    fetchBytesMax: get<number>('limits.fetch_bytes'),
    fetchMaxWaitMs: get<number>('limits.fetch_max_wait'),
    fetchParkedMax: get<number>('limits.fetch_parked'),
    readMemoryBytes: get<number>('limits.read_memory'),
    tailCacheBytes: get<number>('limits.tail_cache'),
    compactionMemoryBytes: get<number>('limits.compaction_memory'),
    compactionBytesPerSecond: get<number>('limits.compaction_bytes_per_second'),
    openFilesMax: get<number>('limits.open_files'),
    scrubBytesPerSecondMax: get<number>('limits.scrub_bytes_per_second'),
    diskMinFreeBytes: get<number>('limits.disk_min_free'),
    handshakeTimeoutMs: get<number>('limits.handshake_timeout'),
    idleTimeoutMs: get<number>('limits.idle_timeout'),
    keepaliveIntervalMs: get<number>('limits.keepalive_interval'),
    keepaliveTimeoutMs: get<number>('limits.keepalive_timeout'),
    groupsMax: get<number>('limits.groups'),
    groupMembersMax: get<number>('limits.group_members'),
    groupOffsetsMax: get<number>('limits.group_offsets'),
    groupMetricsMax: get<number>('limits.group_metrics'),
  })
}

function queuesOf(get: <T>(key: string) => T): QueueSettings {
  return Object.freeze({
    max: get<number>('queues.max'),
    leases: get<number>('queues.leases'),
    unfinished: get<number>('queues.unfinished'),
    statePartitions: get<number>('queues.state_partitions'),
  })
}

function authOf(get: <T>(key: string) => T): AuthSettings {
  return Object.freeze({
    mode: get<AuthSettings['mode']>('auth.mode'),
    admins: get<readonly string[]>('auth.admins'),
    adminPasswordFile: get<string>('auth.admin_password_file'),
    clusterSecretFile: get<string>('auth.cluster_secret_file'),
    secondaryClusterSecretFile: get<string>('auth.secondary_cluster_secret_file'),
    tlsProxies: get<readonly string[]>('auth.tls_proxies'),
    certificateUser: get<AuthSettings['certificateUser']>('auth.certificate_user'),
    oidc: oidcOf(get),
  })
}

function oidcOf(get: <T>(key: string) => T): OidcSettings | undefined {
  const [issuer, audience] = [get<string>('auth.oidc_issuer'), get<string>('auth.oidc_audience')]
  if (issuer === '') return undefined
  const invalid = (problem: string): TidemarkError => new TidemarkError('INVALID_CONFIG', problem)
  if (!URL.canParse(issuer) || !isSafeUrl(new URL(issuer)))
    throw invalid(`auth.oidc_issuer is ${JSON.stringify(issuer)}, expected an https URL`)
  if (audience === '')
    throw invalid('auth.oidc_issuer requires auth.oidc_audience; otherwise tokens issued for other applications would be accepted')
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

/** Longer than any setting name. Stops the recursion on cyclic objects, which YAML aliases can create. */
const PREFIX_LENGTH_MAX = 100

/** `{ limits: { fetch_bytes: '1MiB' } }` → `{ 'limits.fetch_bytes': '1MiB' }`. */
function flatten(file: unknown, source: string, prefix = ''): Record<string, string> {
  if (file === null || file === undefined) return {}
  if (prefix.length > PREFIX_LENGTH_MAX) throw new TidemarkError('INVALID_CONFIG', `${source}: ${prefix.slice(0, 30)}… is not a setting`)
  if (typeof file !== 'object' || Array.isArray(file))
    throw new TidemarkError('INVALID_CONFIG', `${source}: expected a mapping of settings, such as \`listen: 127.0.0.1:9092\``)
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
    throw new TidemarkError(
      'INVALID_CONFIG',
      `unknown setting ${JSON.stringify(key)} (${source})${nearest === undefined ? '' : `; did you mean ${nearest}?`}`,
    )
  }
  return values
}
