/** The parsed settings of a node. `node-settings.ts` defines their names, types and defaults. */
import type { ListenAddress, Role, VoterAddress } from './setting-values.ts'

export type LogLevel = 'debug' | 'info' | 'warn' | 'error' | 'silent'
export type LogFormat = 'auto' | 'json' | 'pretty'

export interface Limits {
  readonly connectionsMax: number
  /** Maximum number of open connections from one IP address. 0 means 90% of `connectionsMax`. */
  readonly connectionsPerAddressMax: number
  /** Maximum number of new connections per second from one IP address. */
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
  readonly archiveCacheBytes: number
  readonly journalBytes: number
  readonly journalPartitionsMin: number
  /** For this field and the next, 0 means that `limits/memory-limits.ts` derives the value. */
  readonly stateMemoryBytes: number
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
  readonly schemaBytesMax: number
  readonly groupMetricsMax: number
  readonly transactionsMax: number
  readonly transactionalIdExpiryMs: number
}

export interface GroupSettings {
  /** The session timeout for group members that do not request one. The next two fields bound a requested timeout. */
  readonly sessionTimeoutMs: number
  readonly sessionTimeoutMinMs: number
  readonly sessionTimeoutMaxMs: number
  readonly rebalanceTimeoutMs: number
  readonly rebalanceTimeoutMaxMs: number
  readonly heartbeatIntervalMs: number
  /** How long a new group of Kafka consumers waits for more members before the first assignment. */
  readonly joinDelayMs: number
  /** Undefined keeps unused offsets until the node is close to a limit. */
  readonly offsetsRetentionMs: number | undefined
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
  /** Maximum number of deduplication ids per group and topic. */
  readonly dedupeIds: number
  /** Partition count used when `__queue_state` is created. */
  readonly statePartitions: number
}

export interface TransactionSettings {
  readonly timeoutMaxMs: number
  /** Partition count used when `__transaction_state` is created. */
  readonly statePartitions: number
}

export interface ArchiveSettings {
  /** The object store. Empty if archiving is off. */
  readonly url: string
  /** The URL of an S3-compatible server. Empty for that of the environment or the profile, or else Amazon S3. */
  readonly endpoint: string
  /** Empty to take the region from the environment or the profile. */
  readonly region: string
  /** Whether the bucket is named in the path or in the host name. `auto` uses the path if there is an endpoint. */
  readonly addressing: 'auto' | 'path' | 'virtual'
  /** The KMS key that encrypts new objects. Empty for the bucket's default encryption. */
  readonly kmsKey: string
  /** The storage class of new objects. Empty for the store's default. */
  readonly storageClass: string
  /** The longest time that a record waits for its upload to start. */
  readonly everyMs: number
  /** How long deleted records and topics remain restorable. */
  readonly keptMs: number
}

/** TLS for the node's listeners and its connections to other nodes. `cert`, `key` and `ca` are file paths. */
export interface TlsSettings {
  readonly cert: string
  readonly key: string
  /**
   * File with the CA certificates to trust. If empty, the CAs built into Node.js are trusted for other nodes, and no client certificate is
   * trusted.
   */
  readonly ca: string
  /**
   * Whether all connections must use TLS. If false, the node accepts plaintext from clients, and uses plaintext to reach nodes that do not
   * support TLS.
   */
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
  /** The user names of the superusers, who bypass all ACLs. */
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

/** The node's place on its machine, which `serve --cores` assigns. */
export interface MachineSettings {
  readonly nodeCount: number
  /** The first node of the machine. Set only for additional nodes. */
  readonly firstNodeId?: number | undefined
}

export interface NodeConfig {
  /** The addresses to listen on. There is always at least one. */
  readonly listen: readonly ListenAddress[]
  /** Advertised addresses; other nodes use the first. If empty, the `listen` addresses are used. */
  readonly advertise: readonly ListenAddress[]
  readonly dataDir: string
  readonly nodeId: number
  readonly rack: string
  /** The CPU cores that `serve` uses. Undefined runs a single node. */
  readonly cores: number | 'all' | undefined
  readonly machine: MachineSettings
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
  /** The period in which scrubbing verifies the checksums of all data on the node. 0 disables scrubbing. */
  readonly scrubPeriodMs: number
  readonly shutdownTimeoutMs: number
  readonly disconnectTimeoutMs: number
  readonly advertiseWaitMs: number
  /** The initial quorum. If this and `join` are empty, the node is the only voter. */
  readonly voters: readonly VoterAddress[]
  readonly join: readonly ListenAddress[]
  readonly sessionTimeoutMs: number
  /** A node that responds to none of its peers for this long is demoted. Derived from the session and election timeouts. */
  readonly stallTimeoutMs: number
  readonly heartbeatIntervalMs: number
  readonly electionTimeoutMs: number
  readonly electionHeartbeatIntervalMs: number
  readonly replicaLagMaxMs: number
  readonly recoveryWaitMs: number
  /** The external registry with which records are decoded. It can contain credentials. Empty for the built-in registry. */
  readonly schemaRegistryUrl: string
  readonly groups: GroupSettings
  readonly queues: QueueSettings
  readonly transactions: TransactionSettings
  readonly archive: ArchiveSettings
  readonly limits: Limits
}
