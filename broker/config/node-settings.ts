/** The table of all node settings. It drives validation, `config describe` and docs/reference/settings.md. */

import type { NodeConfig } from './node-config.ts'
import { duration, integer, type NodeSettingType, size } from './setting-values.ts'

const GIB = 1024 ** 3
const DAY_MS = 86_400_000

/** The nested objects of `NodeConfig`. */
export type Section = 'auth' | 'groups' | 'queues' | 'transactions' | 'archive' | 'limits'

/** The path of a field in `NodeConfig`. The fields that `config.ts` builds from several settings are excluded. */
type Field = Exclude<
  keyof NodeConfig | { [S in Section]: `${S}.${keyof NodeConfig[S] & string}` }[Section],
  Section | 'tls' | 'auth.oidc' | 'stallTimeoutMs' | 'machine'
>

export interface NodeSetting {
  readonly field?: Field
  readonly type: NodeSettingType
  readonly defaultText: string
  readonly text: string
}

const ROWS = {
  listen: {
    field: 'listen',
    type: { kind: 'ports' },
    defaultText: '127.0.0.1:9092',
    text: 'Addresses to listen on, usually one. Each listener serves gRPC, the Kafka protocol, AMQP, STOMP and HTTP. Port 0 picks a free port.',
  },
  advertise: {
    field: 'advertise',
    type: { kind: 'addresses' },
    defaultText: '',
    text: 'Addresses at which clients and other nodes reach this node. Other nodes use the first. A client that connects to the n-th listener (or, with a single listener, to the n-th address) receives the n-th address of every node. If empty, the `listen` addresses are used; for a wildcard (0.0.0.0), other nodes use the address in `voters` and clients receive the address that they connected to.',
  },
  advertise_wait: {
    field: 'advertiseWaitMs',
    type: duration(0, 3_600_000),
    defaultText: '2m',
    text: 'How long a starting broker stays fenced while another broker cannot connect to its advertised host name, as after a change of its IP address. Keep it above the time for which DNS responses are cached. 0 disables the check.',
  },
  data_dir: {
    field: 'dataDir',
    type: { kind: 'string' },
    defaultText: './tidemark-data',
    text: 'Directory for all data of the node. Only one process can use it at a time.',
  },
  node_id: { field: 'nodeId', type: integer(0, 2 ** 31 - 1), defaultText: '1', text: 'Id of this node, unique in the cluster.' },
  rack: {
    field: 'rack',
    type: { kind: 'string' },
    defaultText: '',
    text: 'Machine, rack or availability zone of the node. Replicas are spread across racks. Set it on all nodes or on none.',
  },
  cores: {
    field: 'cores',
    type: { kind: 'cores' },
    defaultText: '',
    text: 'Number of CPU cores that `tidemark serve` uses, or `all`. It runs three nodes per five cores, on consecutive ports. If empty, it runs one node.',
  },
  roles: {
    field: 'roles',
    type: { kind: 'roles' },
    defaultText: 'broker,controller',
    text: 'Roles of the node: broker, controller or both.',
  },
  insecure: {
    field: 'insecure',
    type: { kind: 'boolean' },
    defaultText: 'false',
    text: 'Allows listening on non-loopback addresses without TLS or without authentication.',
  },
  'tls.cert': {
    type: { kind: 'string' },
    defaultText: '',
    text: 'PEM file with the node certificate, followed by its chain. Enables TLS on all listeners and between nodes. The file is reloaded when it changes. If empty, TLS is off.',
  },
  'tls.key': {
    type: { kind: 'string' },
    defaultText: '',
    text: 'PEM file with the private key for `tls.cert`, without a passphrase.',
  },
  'tls.ca': {
    type: { kind: 'string' },
    defaultText: '',
    text: 'PEM file with the CA certificates to trust for other nodes and for clients. If empty, the CAs built into Node.js are trusted for nodes, and no client certificate is trusted.',
  },
  'tls.mode': {
    type: { kind: 'choice', values: ['off', 'optional', 'required'] },
    defaultText: 'required',
    text: 'Applies when `tls.cert` is set. required: plaintext connections are rejected. optional: both TLS and plaintext are accepted, and this node uses plaintext for nodes without TLS. off: TLS is disabled.',
  },
  'tls.client_auth': {
    type: { kind: 'choice', values: ['none', 'want', 'need'] },
    defaultText: 'none',
    text: 'Client certificate (mTLS) policy. need: all TLS clients, including other nodes, must present a certificate. want: a certificate is optional, but must be signed by `tls.ca` if presented.',
  },
  'auth.mode': {
    field: 'auth.mode',
    type: { kind: 'choice', values: ['off', 'optional', 'required'] },
    defaultText: 'off',
    text: 'Authentication and ACL enforcement. off: all requests are allowed; users and ACLs can be created in advance. optional: clients can authenticate, and requests that the ACLs would deny are logged but allowed. required: requests are denied unless an ACL allows them.',
  },
  'auth.admins': {
    field: 'auth.admins',
    type: { kind: 'names' },
    defaultText: 'admin',
    text: 'Superusers, who bypass all ACLs. Names are separated by `;`.',
  },
  'auth.admin_password_file': {
    field: 'auth.adminPasswordFile',
    type: { kind: 'string' },
    defaultText: '',
    text: 'File with the password of the first user in `auth.admins`, used to bootstrap a cluster that has no users yet. Must be the same on all nodes. Read at startup.',
  },
  'auth.cluster_secret_file': {
    field: 'auth.clusterSecretFile',
    type: { kind: 'string' },
    defaultText: '',
    text: 'File with the shared secret that nodes use to authenticate each other. Must have at least 16 characters and be the same on all nodes. It also signs session tokens; on a single node without it, a restart ends all sessions.',
  },
  'auth.secondary_cluster_secret_file': {
    field: 'auth.secondaryClusterSecretFile',
    type: { kind: 'string' },
    defaultText: '',
    text: 'File with a second cluster secret that this node accepts but does not present. Set it only while you rotate the cluster secret.',
  },
  'auth.tls_proxies': {
    field: 'auth.tlsProxies',
    type: { kind: 'networks' },
    defaultText: '',
    text: 'IP addresses or networks of proxies that terminate TLS in front of this node, separated by commas: `10.0.0.7,10.1.0.0/16`. Passwords (Basic authentication, SASL PLAIN, the console) are accepted without TLS only from these addresses and from this machine.',
  },
  'auth.certificate_user': {
    field: 'auth.certificateUser',
    type: { kind: 'choice', values: ['common-name', 'subject'] },
    defaultText: 'common-name',
    text: 'How a client certificate maps to a user name: the common name of its subject, or the full subject in Kafka format (`CN=app,O=example`).',
  },
  'auth.oidc_issuer': {
    type: { kind: 'string' },
    defaultText: '',
    text: 'Issuer URL of the trusted OIDC provider, as in the `iss` claim of its tokens: `https://login.example.com/realms/main`. If empty, OIDC is off.',
  },
  'auth.oidc_audience': {
    type: { kind: 'string' },
    defaultText: '',
    text: 'The audience that OIDC tokens must have in their `aud` claim. For tokens without `aud`, such as access tokens of Amazon Cognito, it is compared with `client_id`.',
  },
  'auth.oidc_user_claim': {
    type: { kind: 'string' },
    defaultText: 'sub',
    text: 'The OIDC token claim that contains the user name.',
  },
  audit: {
    field: 'audit',
    type: { kind: 'choice', values: ['auto', 'on', 'off'] },
    defaultText: 'auto',
    text: 'Whether to write audit events to the topic `__audit`: authentication, denied requests, and changes to topics, groups, users, ACLs, quotas and settings. auto: on unless `auth.mode` is off. off: the events appear only in the node log.',
  },
  console: {
    field: 'console',
    type: { kind: 'choice', values: ['on', 'read-only', 'off'] },
    defaultText: 'on',
    text: "The web console, served at the node's address. read-only: the console offers no changes, regardless of the user's permissions. off: disabled.",
  },
  'http.cors_origins': {
    field: 'corsOrigins',
    type: { kind: 'origins' },
    defaultText: '',
    text: 'Origins allowed to call the HTTP API from a browser (CORS), separated by commas, such as https://console.example.com; `*` allows all. Their host names are also accepted in the `Host` header of requests.',
  },
  'push.allow': {
    field: 'pushAllow',
    type: { kind: 'destinations' },
    defaultText: '',
    text: 'Destinations that webhooks may use in addition to public HTTPS URLs, separated by commas: hosts with an optional port (`hooks.internal`, `*.internal`, `127.0.0.1:3000`) and networks (`10.0.0.0/8`).',
  },
  auto_create_topics: {
    field: 'autoCreateTopics',
    type: { kind: 'boolean' },
    defaultText: 'false',
    text: 'Whether a missing topic is created with default settings when a client starts producing to it or consuming from it. AMQP clients may then also connect to any virtual host.',
  },
  default_partitions: {
    field: 'defaultPartitions',
    type: integer(1, 10_000),
    defaultText: '1',
    text: 'Default number of partitions for new topics.',
  },
  default_replicas: {
    field: 'defaultReplicas',
    type: integer(0, 100),
    defaultText: '0',
    text: 'Default replication factor for new topics. With 0, topics get three replicas if the cluster has at least three nodes, and otherwise one until it has. The nodes that one machine runs with `cores` count as one.',
  },
  schema_registry_url: {
    field: 'schemaRegistryUrl',
    type: { kind: 'string' },
    defaultText: '',
    text: 'An external schema registry with which the node decodes, filters and validates records: `http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH]`. The credentials are never shown. Use the same value on every node. If empty, the built-in registry is used.',
  },
  'archive.url': {
    field: 'archive.url',
    type: { kind: 'string' },
    defaultText: '',
    text: 'The object store to which all topics and the metadata are copied: `s3://bucket/prefix`, or `file:///directory` for a directory that all nodes share. Use the same value on every node. If empty, archiving is off.',
  },
  'archive.endpoint': {
    field: 'archive.endpoint',
    type: { kind: 'string' },
    defaultText: '',
    text: 'The URL of an S3-compatible server. If empty, it is taken from `AWS_ENDPOINT_URL_S3`, `AWS_ENDPOINT_URL` or the AWS profile, and otherwise Amazon S3 is used.',
  },
  'archive.region': {
    field: 'archive.region',
    type: { kind: 'string' },
    defaultText: '',
    text: 'The region of the bucket. If empty, it is taken from `AWS_REGION` or the AWS profile.',
  },
  'archive.addressing': {
    field: 'archive.addressing',
    type: { kind: 'choice', values: ['auto', 'path', 'virtual'] },
    defaultText: 'auto',
    text: 'Whether S3 requests are path-style (`host/bucket`) or virtual-hosted (`bucket.host`). `auto` is virtual-hosted for Amazon S3, and path-style if an endpoint is set.',
  },
  'archive.kms_key': {
    field: 'archive.kmsKey',
    type: { kind: 'string' },
    defaultText: '',
    text: 'The id, ARN or alias of the KMS key with which S3 encrypts new objects (SSE-KMS). If empty, the default encryption of the bucket applies.',
  },
  'archive.storage_class': {
    field: 'archive.storageClass',
    type: { kind: 'string' },
    defaultText: '',
    text: 'The S3 storage class of new objects, such as `INTELLIGENT_TIERING`. `GLACIER` and `DEEP_ARCHIVE` are refused, because they need a retrieval request. If empty, the default of the store applies.',
  },
  'archive.every': {
    field: 'archive.everyMs',
    type: duration(100, DAY_MS),
    defaultText: '10m',
    text: 'The longest time that a record waits for its upload to start. A partition is uploaded sooner when 16 MiB are waiting.',
  },
  'archive.kept': {
    field: 'archive.keptMs',
    type: duration(0, 3650 * DAY_MS),
    defaultText: '7d',
    text: 'How long deleted records and deleted topics can still be restored from the archive.',
  },
  retention_check: {
    field: 'retentionCheckMs',
    type: duration(100, DAY_MS),
    defaultText: '30s',
    text: 'Interval between checks for segments to delete by retention.',
  },
  compaction_check: {
    field: 'compactionCheckMs',
    type: duration(100, DAY_MS),
    defaultText: '15s',
    text: 'Interval between checks for logs that need compaction.',
  },
  scrub_period: {
    field: 'scrubPeriodMs',
    type: duration(0, 365 * DAY_MS),
    defaultText: '7d',
    text: 'Period in which the node reads all its data and verifies the checksums, to detect corruption while another replica can still repair it. 0s disables scrubbing.',
  },
  shutdown_timeout: {
    field: 'shutdownTimeoutMs',
    type: duration(100, 3_600_000),
    defaultText: '30s',
    text: 'Maximum duration of a graceful shutdown, after which the process exits anyway. Up to half of it is used to transfer leadership, and a quarter for the last uploads to the archive. Waits are shortened to leave a quarter for flushing the logs, or up to half on an overloaded machine.',
  },
  log_level: {
    field: 'logLevel',
    type: { kind: 'choice', values: ['debug', 'info', 'warn', 'error', 'silent'] },
    defaultText: 'info',
    text: 'Minimum level of log messages.',
  },
  log_format: {
    field: 'logFormat',
    type: { kind: 'choice', values: ['auto', 'json', 'pretty'] },
    defaultText: 'auto',
    text: 'json: one JSON object per line. pretty: human-readable text. auto: pretty on a terminal, otherwise json.',
  },
  voters: {
    field: 'voters',
    type: { kind: 'voters' },
    defaultText: '',
    text: 'Initial controllers of a new cluster, identical on all nodes: `1@host:port,2@host:port,3@host:port`. The cluster forms when all of them are running. If empty, this node is the only voter. After the node has joined a quorum, the list is used only to find controllers whose addresses changed.',
  },
  join: {
    field: 'join',
    type: { kind: 'addresses' },
    defaultText: '',
    text: 'Addresses of nodes in an existing cluster to join, instead of bootstrapping a new cluster. Keep it set after joining, so that the node can rejoin after losing its disk. A single node needs it before nodes of other machines can join.',
  },
  session_timeout: {
    field: 'sessionTimeoutMs',
    type: duration(100, 3_600_000),
    defaultText: '6s',
    text: 'Time without a heartbeat after which a node is fenced and its partitions fail over. A node whose process has exited is usually fenced at once. Unless this is set, a node that stops responding is demoted after about a second.',
  },
  heartbeat_interval: {
    field: 'heartbeatIntervalMs',
    type: duration(10, 600_000),
    defaultText: '1s',
    text: 'Interval between heartbeats to the active controller. At most half of `session_timeout`.',
  },
  disconnect_timeout: {
    field: 'disconnectTimeoutMs',
    type: duration(0, 600_000),
    defaultText: '0ms',
    text: "Time after which the group sessions and job leases of a library client expire if it has closed its connection and sent no further request. 0 disables this; `tidemark dev` uses 1s. Not for production: if a proxy drops a running client's connection, two clients can process the same records at once.",
  },
  election_timeout: {
    field: 'electionTimeoutMs',
    type: duration(50, 600_000),
    defaultText: '1s',
    text: 'Time without contact from the active controller before the other controllers start an election. Randomized between this value and twice this value.',
  },
  election_heartbeat_interval: {
    field: 'electionHeartbeatIntervalMs',
    type: duration(5, 60_000),
    defaultText: '100ms',
    text: 'Interval between Raft heartbeats from the active controller. At most half of `election_timeout`.',
  },
  replica_lag_max: {
    field: 'replicaLagMaxMs',
    type: duration(100, 3_600_000),
    defaultText: '10s',
    text: 'How long a follower can lag behind the leader before it is removed from the ISR.',
  },
  recovery_wait: {
    field: 'recoveryWaitMs',
    type: duration(0, 86_400_000),
    defaultText: '30s',
    text: 'How long a partition stays offline, after all its in-sync replicas have stopped, while only one of them is back. The wait lets the controller compare its log with a second one, in case its disk is damaged. The setting of the active controller applies. After a crash, a bare majority of the controllers waits as long for another one.',
  },
  'groups.session_timeout': {
    field: 'groups.sessionTimeoutMs',
    type: duration(100, 3_600_000),
    defaultText: '30s',
    text: 'Default session timeout for consumer group members. A member that sends no heartbeat for this long loses its partitions.',
  },
  'groups.session_timeout_min': {
    field: 'groups.sessionTimeoutMinMs',
    type: duration(100, 3_600_000),
    defaultText: '1s',
    text: 'Minimum session timeout that a member can request. Very short sessions can expire during a garbage collection pause.',
  },
  'groups.session_timeout_max': {
    field: 'groups.sessionTimeoutMaxMs',
    type: duration(100, DAY_MS),
    defaultText: '30m',
    text: "Maximum session timeout that a member can request. A failed member's partitions are not consumed until its session expires.",
  },
  'groups.rebalance_timeout': {
    field: 'groups.rebalanceTimeoutMs',
    type: duration(100, DAY_MS),
    defaultText: '5m',
    text: 'Default time for a member to release revoked partitions. This limits how long its handler can spend on one record during a rebalance.',
  },
  'groups.rebalance_timeout_max': {
    field: 'groups.rebalanceTimeoutMaxMs',
    type: duration(100, DAY_MS),
    defaultText: '1h',
    text: 'Maximum rebalance timeout that a member can request.',
  },
  'groups.heartbeat_interval': {
    field: 'groups.heartbeatIntervalMs',
    type: duration(10, 600_000),
    defaultText: '3s',
    text: "Heartbeat interval assigned to members, capped at a quarter of the member's session timeout.",
  },
  'groups.join_delay': {
    field: 'groups.joinDelayMs',
    type: duration(0, 60_000),
    defaultText: '500ms',
    text: 'How long a new group of Kafka consumers waits for more members before the first assignment. Each member that joins later causes a rebalance.',
  },
  'groups.offsets_retention': {
    field: 'groups.offsetsRetentionMs',
    type: duration(1000, 3650 * DAY_MS),
    defaultText: '',
    text: 'How long committed offsets are kept for an empty group, and for topics that no member subscribes to any more. If empty, they are kept until the node has used 80% of a limit, and at least seven days.',
  },
  'groups.offsets_partitions': {
    field: 'groups.offsetsPartitions',
    type: integer(0, 1000),
    defaultText: '0',
    text: 'Number of partitions of `__consumer_offsets`, which is created when the first group is used. 0 means two per broker, and at least 12. Cannot be changed afterwards. The leaders of these partitions coordinate the groups.',
  },
  'queues.max': {
    field: 'queues.max',
    type: integer(1, 10_000_000),
    defaultText: '100000',
    text: 'Maximum number of queues that one node coordinates. Each combination of group and partition is one queue.',
  },
  'queues.leases': {
    field: 'queues.leases',
    type: integer(1, 1_000_000),
    defaultText: '120000',
    text: 'Maximum number of jobs leased at the same time, per group and partition.',
  },
  'queues.unfinished': {
    field: 'queues.unfinished',
    type: integer(1, 10_000_000),
    defaultText: '200000',
    text: 'Maximum number of unfinished jobs tracked per group and partition: leased, waiting for a retry, or blocked by dependencies or by an earlier job with the same key. At the limit, newer jobs wait. Each uses a few hundred bytes.',
  },
  'queues.dedupe_ids': {
    field: 'queues.dedupeIds',
    type: integer(2, 500_000_000),
    defaultText: '10000000',
    text: 'Maximum number of deduplication ids that are remembered per group and topic. At the limit, newer jobs wait. Each uses about 60 bytes.',
  },
  'queues.state_partitions': {
    field: 'queues.statePartitions',
    type: integer(0, 1000),
    defaultText: '0',
    text: 'Number of partitions of `__queue_state`, which is created when the first queue is used. 0 means two per broker, and at least 12. Cannot be changed afterwards. The leaders of these partitions coordinate the queues.',
  },
  'transactions.timeout_max': {
    field: 'transactions.timeoutMaxMs',
    type: duration(1000, 7 * DAY_MS),
    defaultText: '1h',
    text: 'The longest transaction timeout that a client may request. An open transaction blocks read-committed consumers of its partitions.',
  },
  'transactions.state_partitions': {
    field: 'transactions.statePartitions',
    type: integer(0, 1000),
    defaultText: '0',
    text: 'Number of partitions of `__transaction_state`, which is created when the first transaction is used. 0 means two per broker, and at least 12. Cannot be changed afterwards. The leaders of these partitions coordinate the transactions.',
  },
  'limits.connections': {
    field: 'limits.connectionsMax',
    type: integer(1, 1_000_000),
    defaultText: '10000',
    text: 'Maximum number of open connections.',
  },
  'limits.connections_per_address': {
    field: 'limits.connectionsPerAddressMax',
    type: integer(0, 1_000_000),
    defaultText: '0',
    text: 'Maximum number of open connections from one IP address. 0 means 90% of `limits.connections`, so that one address cannot lock out all others.',
  },
  'limits.new_connections_per_address': {
    field: 'limits.newConnectionsPerAddressMax',
    type: integer(1, 1_000_000),
    defaultText: '2000',
    text: 'Maximum number of new connections per second from one IP address.',
  },
  // Clients assume that every node allows at least the minimum of this setting and of the next one. A client that needs more opens another
  // connection or stream.
  'limits.streams_per_connection': {
    field: 'limits.streamsPerConnectionMax',
    type: integer(128, 100_000),
    defaultText: '256',
    text: 'Maximum number of concurrent calls on one connection.',
  },
  'limits.requests_per_stream': {
    field: 'limits.requestsPerStreamMax',
    type: integer(512, 100_000),
    defaultText: '1024',
    text: 'Maximum number of in-flight requests on one stream. At the limit, the node stops reading the stream.',
  },
  'limits.flow_control_window': {
    field: 'limits.flowControlWindowBytes',
    type: size(64 * 1024, GIB),
    defaultText: '8MiB',
    text: 'Flow control window: the bytes that a sender can have in flight, per stream and per connection.',
  },
  'limits.request_bytes': {
    field: 'limits.requestBytesMax',
    type: size(64 * 1024, GIB),
    defaultText: '66MiB',
    text: 'Maximum request size. Must fit a batch of the largest `max.message.bytes` in use.',
  },
  'limits.produce_inflight_bytes': {
    field: 'limits.produceInflightBytesMax',
    type: size(64 * 1024, 64 * GIB),
    defaultText: '128MiB',
    text: 'Maximum bytes of unacknowledged batches on the node; further requests get BUSY. The same value also sets the size of separate memory budgets: one per protocol for large requests that are being received or parsed, and one for delayed records in flight.',
  },
  'limits.produce_inflight_bytes_per_connection': {
    field: 'limits.produceInflightBytesPerConnectionMax',
    type: size(64 * 1024, 64 * GIB),
    defaultText: '64MiB',
    text: 'Maximum bytes of unacknowledged batches per connection; further requests get BUSY.',
  },
  'limits.produce_inflight_bytes_per_partition': {
    field: 'limits.produceInflightBytesPerPartitionMax',
    type: size(64 * 1024, 64 * GIB),
    defaultText: '32MiB',
    text: 'Maximum bytes of unacknowledged batches per partition; further requests get BUSY.',
  },
  'limits.fetch_bytes': {
    field: 'limits.fetchBytesMax',
    type: size(1024, GIB),
    defaultText: '16MiB',
    text: 'Maximum bytes of batches in one fetch response. The first batch is returned whole even if it is larger. All responses that consumers have not read yet share a budget of 16 times this value. When it is exhausted, each further stream can still hold 256 KiB or one batch.',
  },
  'limits.fetch_max_wait': {
    field: 'limits.fetchMaxWaitMs',
    type: duration(0, 3_600_000),
    defaultText: '5m',
    text: 'Maximum time that a fetch request can wait for records (long poll).',
  },
  'limits.fetch_parked': {
    field: 'limits.fetchParkedMax',
    type: integer(1, 10_000_000),
    defaultText: '100000',
    text: 'Maximum number of fetch requests waiting at the same time; further requests get BUSY.',
  },
  'limits.archive_cache': {
    field: 'limits.archiveCacheBytes',
    type: size(4 * 1024 * 1024, 64 * GIB),
    defaultText: '64MiB',
    text: 'Memory for records that were downloaded from the archive for readers, including downloads in progress.',
  },
  'limits.read_memory': {
    field: 'limits.readMemoryBytes',
    type: size(64 * 1024, 64 * GIB),
    defaultText: '128MiB',
    text: 'Memory for records that the node decompresses and decodes for queues, webhooks and HTTP readers, in addition to 256 KiB per active reader. At the limit, responses get smaller, and a read of a larger record waits or gets BUSY.',
  },
  'limits.tail_cache': {
    field: 'limits.tailCacheBytes',
    type: size(0, 64 * GIB),
    defaultText: '64MiB',
    text: 'Memory for caching the newest batches, which serves consumers at the end of the log. It holds one batch per 16 KiB, or 4,096 if that is more.',
  },
  'limits.journal': {
    field: 'limits.journalBytes',
    type: size(0, GIB / 8),
    defaultText: '64MiB',
    text: 'The journal lets small appends to many partitions share one write and one fsync. At this size, appends bypass it. 0 disables it.',
  },
  'limits.journal_min_partitions': {
    field: 'limits.journalPartitionsMin',
    type: integer(1, 1_000_000),
    defaultText: '4',
    text: 'The journal is used while at least this many partitions are written within 50 ms, and for frequent durable writes of up to 4 KiB.',
  },
  'limits.state_memory': {
    field: 'limits.stateMemoryBytes',
    type: size(0, 1024 * GIB),
    defaultText: '0',
    text: 'Memory budget for partitions, groups, queues, jobs, transactions, delayed records, schemas, exchanges and temporary AMQP queues. At the limit, the node refuses new state. 0 derives it from the heap limit and the memory of the container or machine.',
  },
  'limits.compaction_memory': {
    field: 'limits.compactionMemoryBytes',
    type: size(0, 64 * GIB),
    defaultText: '0',
    text: 'Memory for the key map of a log that is being compacted, at 24 bytes per key. A log with more keys is read several times. 0 means a sixteenth of the memory of the container or machine, at most 512 MiB.',
  },
  'limits.compaction_bytes_per_second': {
    field: 'limits.compactionBytesPerSecond',
    type: size(0, 64 * GIB),
    defaultText: '32MiB',
    text: 'Maximum bytes per second that compaction reads and writes on the node. 0: unlimited.',
  },
  'limits.open_files': {
    field: 'limits.openFilesMax',
    type: integer(16, 1_000_000),
    defaultText: '4096',
    text: "Maximum number of open segment files. On Linux, capped at half of the process's file descriptor limit (`ulimit -n`).",
  },
  'limits.scrub_bytes_per_second': {
    field: 'limits.scrubBytesPerSecondMax',
    type: size(64 * 1024, 64 * GIB),
    defaultText: '8MiB',
    text: 'Maximum read rate of scrubbing, even if a pass then takes longer than `scrub_period`.',
  },
  'limits.disk_min_free': {
    field: 'limits.diskMinFreeBytes',
    type: size(0, 1024 * GIB),
    defaultText: '64MiB',
    text: 'Minimum free disk space. Below it, produce requests are rejected. Consumers may use half of this reserve to finish their backlog, and the rest is for metadata and compaction.',
  },
  'limits.handshake_timeout': {
    field: 'limits.handshakeTimeoutMs',
    type: duration(100, 600_000),
    defaultText: '10s',
    text: 'Time allowed for a new connection to send the first bytes that identify its protocol.',
  },
  'limits.idle_timeout': {
    field: 'limits.idleTimeoutMs',
    type: duration(1000, DAY_MS),
    defaultText: '10m',
    text: 'Connections without calls for this long are closed.',
  },
  'limits.keepalive_interval': {
    field: 'limits.keepaliveIntervalMs',
    type: duration(1000, DAY_MS),
    defaultText: '30s',
    text: 'Interval between keepalive pings on a connection.',
  },
  'limits.groups': {
    field: 'limits.groupsMax',
    type: integer(1, 10_000_000),
    defaultText: '100000',
    text: 'Maximum number of consumer groups that one node coordinates. An empty group counts until it is deleted or evicted, or its offsets expire.',
  },
  'limits.group_members': {
    field: 'limits.groupMembersMax',
    type: integer(1, 100_000),
    defaultText: '1000',
    text: 'Maximum number of members in a consumer group; further members get GROUP_MAX_SIZE_REACHED.',
  },
  'limits.transactions': {
    field: 'limits.transactionsMax',
    type: integer(1, 10_000_000),
    defaultText: '500000',
    text: 'Maximum number of transactional producers that one node coordinates. An idle producer counts for an hour, or for up to `limits.transactional_id_expiry` if it has a `transactional.id`. Kafka producers cannot use the last 10%.',
  },
  'limits.transactional_id_expiry': {
    field: 'limits.transactionalIdExpiryMs',
    type: duration(3_600_000, 3650 * DAY_MS),
    defaultText: '7d',
    text: "How long an idle `transactional.id` and the outcome of its last transaction are kept, like Kafka's `transactional.id.expiration.ms`. An id is kept for at least its transaction timeout.",
  },
  'limits.schema_bytes': {
    field: 'limits.schemaBytesMax',
    type: size(1024, 64 * GIB),
    defaultText: '512MiB',
    text: 'Maximum memory for the contents of the schema registry, which the leader of `__schemas` holds.',
  },
  'limits.group_offsets': {
    field: 'limits.groupOffsetsMax',
    type: integer(1, 100_000_000),
    defaultText: '1000000',
    text: 'Maximum number of committed offsets across all groups that one node coordinates. Each uses a few hundred bytes.',
  },
  'limits.group_metrics': {
    field: 'limits.groupMetricsMax',
    type: integer(0, 1_000_000),
    defaultText: '2000',
    text: "Maximum number of combinations of group and partition that have their own series in a node's `/metrics`. Above the limit, partitions with lag or warnings take precedence, and the omitted ones are counted.",
  },
  'limits.keepalive_timeout': {
    field: 'limits.keepaliveTimeoutMs',
    type: duration(100, 600_000),
    defaultText: '10s',
    text: 'How long a connection can stay silent after a keepalive ping before it is closed.',
  },
} satisfies Record<string, NodeSetting>

type FieldWithoutRow = Exclude<Field, Extract<(typeof ROWS)[keyof typeof ROWS], { field: Field }>['field']>

/** The annotation fails to compile if a field of `NodeConfig` has no row. */
const COMPLETE_ROWS: typeof ROWS & Record<FieldWithoutRow, never> = ROWS

export const NODE_SETTINGS: Readonly<Record<string, NodeSetting>> = COMPLETE_ROWS
