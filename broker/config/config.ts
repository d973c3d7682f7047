/**
 * Loads the settings of a node. They stand in one table, `NODE_SETTINGS`. `config print`, `config describe` and docs/configuration.md are
 * made from it as well.
 *
 * A flag beats the environment, the environment beats the file, and the file beats the default. The result is validated once and frozen.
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
  /** 0: nine tenths of `connectionsMax`. */
  readonly connectionsPerAddressMax: number
  /** In a second. */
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
  /** For members that do not ask for a timeout. The next two are the bounds for those that do. */
  readonly sessionTimeoutMs: number
  readonly sessionTimeoutMinMs: number
  readonly sessionTimeoutMaxMs: number
  readonly rebalanceTimeoutMs: number
  readonly rebalanceTimeoutMaxMs: number
  readonly heartbeatIntervalMs: number
  /** How long a new group of Kafka consumers waits for more members before they divide the work. */
  readonly joinDelayMs: number
  readonly offsetsRetentionMs: number
  /** How many partitions `__consumer_offsets` gets when it is created. */
  readonly offsetsPartitions: number
}

export interface QueueSettings {
  /** Queues whose state one node keeps: a group at one partition is one. */
  readonly max: number
  /** Jobs of one queue that workers may have at the same time. */
  readonly leases: number
  /** Jobs of one queue that were looked at and are not done. */
  readonly unfinished: number
  /** How many partitions `__queue_state` gets when it is created. */
  readonly statePartitions: number
}

/** TLS on the ports of a node, and between nodes. The first three are files. */
export interface TlsSettings {
  readonly cert: string
  readonly key: string
  /** Empty: the authorities that Node.js knows. */
  readonly ca: string
  /** False: clients may do without, and nodes may be dialled without that know no TLS. */
  readonly isRequired: boolean
  readonly clientAuth: 'none' | 'want' | 'need'
}

/** A company's identity provider, whose tokens count. */
export interface OidcSettings {
  readonly issuer: string
  /** What its tokens have to be made for. */
  readonly audience: string
  /** The claim that names the user. */
  readonly userClaim: string
}

/** Who may do what. Files are read when the node starts. */
export interface AuthSettings {
  readonly mode: 'off' | 'optional' | 'required'
  /** Users who may do everything. */
  readonly admins: readonly string[]
  /** Of the first of the `admins`; empty: none. */
  readonly adminPasswordFile: string
  /** What nodes know each other by; empty: none. */
  readonly clusterSecretFile: string
  /** A second secret that is accepted during a rotation; empty: none. */
  readonly secondaryClusterSecretFile: string
  /** Addresses and networks whose connections count as encrypted. */
  readonly tlsProxies: readonly string[]
  readonly certificateUser: 'common-name' | 'subject'
  /** Undefined: none. */
  readonly oidc: OidcSettings | undefined
}

export interface NodeConfig {
  /** At least one. */
  readonly listen: readonly ListenAddress[]
  /** Where the node is reached. The first address is for other nodes. Empty: the addresses that the node listens on. */
  readonly advertise: readonly ListenAddress[]
  readonly dataDir: string
  readonly nodeId: number
  readonly rack: string
  readonly roles: readonly Role[]
  readonly insecure: boolean
  /** Undefined: the node speaks no TLS. */
  readonly tls: TlsSettings | undefined
  readonly auth: AuthSettings
  readonly audit: 'auto' | 'on' | 'off'
  /** Web pages that may use the node, besides its own. */
  readonly corsOrigins: readonly string[]
  /** Where push subscriptions may send, besides public addresses. */
  readonly pushAllow: readonly string[]
  readonly logLevel: LogLevel
  readonly logFormat: LogFormat
  /** How much of the console there is. */
  readonly console: 'on' | 'read-only' | 'off'
  readonly autoCreateTopics: boolean
  readonly defaultPartitions: number
  readonly defaultReplicas: number
  readonly retentionCheckMs: number
  readonly compactionCheckMs: number
  /** 0: the node does not scrub. */
  readonly scrubPeriodMs: number
  readonly shutdownTimeoutMs: number
  /** Empty: the node is the only voter. */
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

/** A setting with its value and where it comes from. */
export interface ConfigSourceEntry {
  readonly key: string
  readonly value: string
  readonly defaultText: string
  readonly source: ConfigSource
  readonly text: string
  readonly type: string
}

export interface ConfigSources {
  /** The text of each setting, by its name. */
  readonly flags?: Readonly<Record<string, string>>
  readonly environment?: Readonly<Record<string, string | undefined>>
  /** The parsed file. Settings are nested objects, or have dotted names. */
  readonly file?: unknown
  /** The name of the file for messages. */
  readonly filePath?: string
  /** Replaces defaults of the table, for commands that have others. */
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

/** Throws `INVALID_CONFIG` with the name of the setting, its source, its value and what is allowed. Throws `INSECURE_LISTEN`. */
export function loadNodeConfig(sources: ConfigSources): LoadedConfig {
  const flags = checkKeys(sources.flags ?? {}, 'flag')
  const file = checkKeys(flatten(sources.file ?? {}, sources.filePath ?? 'the file'), sources.filePath ?? 'file')
  const defaults = checkKeys(sources.defaults ?? {}, 'default')
  const values: Record<string, unknown> = {}
  const entries = Object.entries(NODE_SETTINGS).map(([key, setting]): ConfigSourceEntry => {
    // Compose files and shells set a variable to nothing when they mean that it is not set.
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
  const isGuarded = config.tls?.isRequired === true && (config.tls.clientAuth === 'need' || config.auth.mode === 'required')
  if (open !== undefined && !config.insecure && !isGuarded)
    throw new TidemarkError('INSECURE_LISTEN', `listening on ${open.host} lets anyone in who can reach it`)
  checkCluster(config)
  checkAuth(config)
  checkReachable(config)
  return { config, entries }
}

/** Refuses settings of TLS that say less than they seem to. */
function checkTls(values: Readonly<Record<string, unknown>>, entries: readonly ConfigSourceEntry[]): void {
  const isGiven = (key: string): boolean => entries.some((entry) => entry.key === key && entry.source !== 'default' && entry.value !== '')
  const wrong = (problem: string): TidemarkError => new TidemarkError('INVALID_CONFIG', problem)
  if (values['tls.mode'] === 'off') return
  const part = ['tls.key', 'tls.ca', 'tls.mode', 'tls.client_auth'].find(isGiven)
  if (!isGiven('tls.cert') && part !== undefined) throw wrong(`${part} is set and tls.cert is not: the node has no certificate to show`)
  if (isGiven('tls.cert') && !isGiven('tls.key')) throw wrong('tls.cert is set and tls.key is not: set it to the file with the key')
  if (values['tls.client_auth'] !== 'none' && !isGiven('tls.ca'))
    throw wrong(`tls.client_auth is ${String(values['tls.client_auth'])}, and tls.ca does not say whose certificates count`)
}

/** Refuses addresses that other nodes and clients could not dial. */
function checkReachable({ listen, advertise, voters, join, nodeId }: NodeConfig): void {
  const wrong = advertise.find(({ host, port }) => isWildcard(host) || port === 0)
  if (wrong !== undefined)
    throw new TidemarkError('INVALID_CONFIG', `advertise has ${formatAddress(wrong.host, wrong.port)}, which nobody can dial`)
  if (listen.length > 1 && advertise.length > listen.length)
    throw new TidemarkError(
      'INVALID_CONFIG',
      `advertise has ${advertise.length} addresses and listen has ${listen.length}: who comes to the n-th port is told the n-th address`,
    )
  const [first] = listen
  const isTold = advertise.length > 0 || voters.some((voter) => voter.nodeId === nodeId)
  const hasOthers = voters.length > 0 || join.length > 0
  if (first !== undefined && isWildcard(first.host) && hasOthers && !isTold)
    throw new TidemarkError(
      'INVALID_CONFIG',
      `listening on ${formatAddress(first.host, first.port)} does not say where other nodes reach this one: set advertise`,
    )
}

/** Refuses rights that nobody could keep, or use. */
function checkAuth({ auth, voters, join }: NodeConfig): void {
  const wrong = (problem: string): TidemarkError => new TidemarkError('INVALID_CONFIG', problem)
  if (auth.mode === 'required' && voters.length + join.length > 0 && auth.clusterSecretFile === '')
    throw wrong(
      'auth.mode is required, and auth.cluster_secret_file is not set: the nodes of a cluster could not tell each other from clients',
    )
  if (auth.secondaryClusterSecretFile !== '' && auth.clusterSecretFile === '')
    throw wrong('auth.secondary_cluster_secret_file requires auth.cluster_secret_file, the secret that this node presents')
  if (auth.adminPasswordFile !== '' && auth.admins.length === 0)
    throw wrong('auth.admin_password_file is set, and auth.admins names nobody whose password it is')
}

/** Refuses settings that contradict each other. */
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
  const wrong = (problem: string): TidemarkError => new TidemarkError('INVALID_CONFIG', problem)
  if (voters.length > 0 && join.length > 0) throw wrong('voters begins a new cluster, join enters a running one: set one of them')
  const isVoter = voters.some((voter) => voter.nodeId === nodeId)
  const isController = roles.includes('controller')
  if (isController && voters.length > 0 && !isVoter)
    throw wrong(`node ${nodeId} has the role controller and is not among the voters; give it \`join\` to let it in later`)
  if (!isController && isVoter) throw wrong(`node ${nodeId} is among the voters and has not the role controller`)
  if (!isController && voters.length === 0 && join.length === 0)
    throw wrong('a node without the role controller needs `join`, or the `voters` of its cluster')
  if (isController && nodeId < 1) throw wrong('a controller has a node_id of 1 or more')
  if (heartbeatIntervalMs * 2 > sessionTimeoutMs) throw wrong('heartbeat_interval fits at least twice into session_timeout')
  if (electionHeartbeatIntervalMs * 2 > electionTimeoutMs)
    throw wrong('election_heartbeat_interval fits at least twice into election_timeout')
  if (groups.sessionTimeoutMs < groups.sessionTimeoutMinMs || groups.sessionTimeoutMs > groups.sessionTimeoutMaxMs)
    throw wrong('groups.session_timeout lies between groups.session_timeout_min and groups.session_timeout_max')
  if (groups.rebalanceTimeoutMs > groups.rebalanceTimeoutMaxMs)
    throw wrong('groups.rebalance_timeout is not larger than groups.rebalance_timeout_max')
}

/** Some of the settings. */
export type ConfigOverrides = Partial<Omit<NodeConfig, 'limits' | 'groups' | 'queues'>> & {
  readonly limits?: Partial<Limits>
  readonly groups?: Partial<GroupSettings>
  readonly queues?: Partial<QueueSettings>
}

/** The defaults with some settings replaced, for nodes inside another process. */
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
  const wrong = (problem: string): TidemarkError => new TidemarkError('INVALID_CONFIG', problem)
  if (!URL.canParse(issuer) || !isSafeUrl(new URL(issuer)))
    throw wrong(`auth.oidc_issuer is ${JSON.stringify(issuer)}, expected an address with https`)
  if (audience === '')
    throw wrong('auth.oidc_issuer is set, and auth.oidc_audience is not: tokens that were made for other programs would count')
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

/** Longer than the name of any setting. A deeper object contains itself, as one with an alias of YAML can. */
const PREFIX_LENGTH_MAX = 100

/** `{ limits: { fetch_bytes: '1MiB' } }` → `{ 'limits.fetch_bytes': '1MiB' }`. */
function flatten(file: unknown, where: string, prefix = ''): Record<string, string> {
  if (file === null || file === undefined) return {}
  if (prefix.length > PREFIX_LENGTH_MAX) throw new TidemarkError('INVALID_CONFIG', `${where}: ${prefix.slice(0, 30)}… is no setting`)
  if (typeof file !== 'object' || Array.isArray(file))
    throw new TidemarkError('INVALID_CONFIG', `${where}: settings have names, such as \`listen: 127.0.0.1:9092\``)
  const flat: Record<string, string> = {}
  for (const [name, value] of Object.entries(file)) {
    const key = `${prefix}${name}`
    if (Array.isArray(value)) flat[key] = value.join(',')
    else if (typeof value === 'object' && value !== null) Object.assign(flat, flatten(value, where, `${key}.`))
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
