/** The table of all settings of a node. Validation, `config describe` and docs/configuration.md come from it. */
import { duration, integer, type NodeSetting, size } from './setting-values.ts'

const GIB = 1024 ** 3
const DAY_MS = 86_400_000

export const NODE_SETTINGS: Readonly<Record<string, NodeSetting>> = {
  listen: {
    type: { kind: 'ports' },
    defaultText: '127.0.0.1:9092',
    text: 'Addresses and ports to listen on, usually one: each serves gRPC, Kafka clients and HTTP. Port 0 takes any free one.',
  },
  advertise: {
    type: { kind: 'addresses' },
    defaultText: '',
    text: 'Where the node is reached. The first is what other nodes dial. A client is told the n-th of every node if it came to the n-th port of `listen`, or, where there is one port, dialled the n-th address; so it finds all nodes from where it is. Empty: the addresses listened on; where that is every address of the machine (0.0.0.0), other nodes dial the one of `voters`, and clients are told the one they dialled.',
  },
  data_dir: { type: { kind: 'string' }, defaultText: './tidemark-data', text: 'Where everything is stored. One process at a time.' },
  node_id: { type: integer(0, 2 ** 31 - 1), defaultText: '1', text: 'The number of this node, unique in the cluster.' },
  rack: { type: { kind: 'string' }, defaultText: '', text: 'Where the node stands; replicas are spread over racks.' },
  roles: { type: { kind: 'roles' }, defaultText: 'broker,controller', text: 'What the node does: broker, controller or both.' },
  insecure: { type: { kind: 'boolean' }, defaultText: 'false', text: 'Allows listening beyond this machine without authentication.' },
  'tls.cert': {
    type: { kind: 'string' },
    defaultText: '',
    text: 'The file with the certificate of the node, as PEM, the chain behind it. With it the ports take TLS, and nodes dial each other so. It is read again when it changes. Empty: no TLS.',
  },
  'tls.key': {
    type: { kind: 'string' },
    defaultText: '',
    text: 'The file with the key of that certificate, as PEM, without a passphrase.',
  },
  'tls.ca': {
    type: { kind: 'string' },
    defaultText: '',
    text: 'The file with the authorities whose certificates the node believes, those of other nodes and of clients, as PEM. Empty: those that Node.js knows, and no client.',
  },
  'tls.mode': {
    type: { kind: 'choice', values: ['off', 'optional', 'required'] },
    defaultText: 'required',
    text: 'What counts once there is a certificate. required: nobody speaks without TLS. optional: who likes may, and so does this node with nodes that know nothing else. off: as without a certificate.',
  },
  'tls.client_auth': {
    type: { kind: 'choice', values: ['none', 'want', 'need'] },
    defaultText: 'none',
    text: 'Whether clients with TLS show a certificate. need: all must, and other nodes too. want: who shows one must have it from `tls.ca`.',
  },
  'auth.mode': {
    type: { kind: 'choice', values: ['off', 'optional', 'required'] },
    defaultText: 'off',
    text: 'Whether rights count. off: everybody may do everything, and users and rights can be prepared. optional: clients may log in, and nobody is refused for lack of rights; the log says who would be. required: what nobody was allowed is refused.',
  },
  'auth.admins': {
    type: { kind: 'names' },
    defaultText: 'admin',
    text: 'Users who may do everything, whatever the rules say: names, divided by `;`.',
  },
  'auth.admin_password_file': {
    type: { kind: 'string' },
    defaultText: '',
    text: 'A file with the password of the first of the `auth.admins`, the same for every node: the way in before there are users. It is read when the node starts.',
  },
  'auth.cluster_secret_file': {
    type: { kind: 'string' },
    defaultText: '',
    text: 'A file with a secret that only the nodes of this cluster have: by it they know each other. 16 characters or more, the same for every node. It also signs session tokens; on a single node without it, sessions end with a restart.',
  },
  'auth.secondary_cluster_secret_file': {
    type: { kind: 'string' },
    defaultText: '',
    text: 'A file with a second cluster secret that this node accepts but does not present. Set it only while you rotate the cluster secret.',
  },
  'auth.tls_proxies': {
    type: { kind: 'networks' },
    defaultText: '',
    text: 'IP addresses or networks of proxies that terminate TLS in front of this node, separated by commas: `10.0.0.7,10.1.0.0/16`. Passwords (Basic authentication, SASL PLAIN, the console) are accepted without TLS only from these and from this machine.',
  },
  'auth.certificate_user': {
    type: { kind: 'choice', values: ['common-name', 'subject'] },
    defaultText: 'common-name',
    text: 'Which user a client certificate stands for: the common name of its subject, or the whole subject as Kafka writes it (`CN=app,O=example`).',
  },
  'auth.oidc_issuer': {
    type: { kind: 'string' },
    defaultText: '',
    text: 'The identity provider whose tokens count (OpenID Connect), as its tokens name it: `https://login.example.com/realms/main`. Empty: none.',
  },
  'auth.oidc_audience': {
    type: { kind: 'string' },
    defaultText: '',
    text: 'The audience that OIDC tokens must have in their `aud` claim. For tokens without `aud`, such as access tokens of Amazon Cognito, it is compared with `client_id`.',
  },
  'auth.oidc_user_claim': {
    type: { kind: 'string' },
    defaultText: 'sub',
    text: 'The part of such a token that names the user.',
  },
  audit: {
    type: { kind: 'choice', values: ['auto', 'on', 'off'] },
    defaultText: 'auto',
    text: 'Whether the topic `__audit` tells who did what: who logged in, who was refused, and who changed topics, groups, users, rights, quotas and settings. auto: where `auth.mode` is not off. off: all that is in the log only.',
  },
  console: {
    type: { kind: 'choice', values: ['on', 'read-only', 'off'] },
    defaultText: 'on',
    text: 'What a browser finds at the address of the node. read-only: a console that offers no changes, whatever the rights of who looks. off: none.',
  },
  'http.cors_origins': {
    type: { kind: 'origins' },
    defaultText: '',
    text: 'Web pages of other origins that may use the node over HTTP, such as https://console.example.com, divided by commas; `*`: all. Such a name is also taken as one of the node.',
  },
  'push.allow': {
    type: { kind: 'destinations' },
    defaultText: '',
    text: 'Where push subscriptions may send, besides public addresses by https: hosts, perhaps with a port (`hooks.internal`, `*.internal`, `127.0.0.1:3000`), and networks (`10.0.0.0/8`), divided by commas.',
  },
  auto_create_topics: {
    type: { kind: 'boolean' },
    defaultText: 'false',
    text: 'Whether a topic that does not exist is created, with the defaults, when somebody begins to write to it or to read it.',
  },
  default_partitions: { type: integer(1, 10_000), defaultText: '1', text: 'Partitions of a topic whose creator does not say.' },
  default_replicas: {
    type: integer(0, 100),
    defaultText: '0',
    text: 'Replicas of a topic whose creator does not say. 0: 3 where the cluster has three nodes, else 1.',
  },
  retention_check: { type: duration(100, DAY_MS), defaultText: '30s', text: 'How often old segments are looked for.' },
  compaction_check: {
    type: duration(100, DAY_MS),
    defaultText: '15s',
    text: 'How often logs are looked for that have enough to compact.',
  },
  scrub_period: {
    type: duration(0, 365 * DAY_MS),
    defaultText: '7d',
    text: 'Within this time everything on disk is read once and its checksums are compared, so that damage is found while another replica has what is lost. 0s: never.',
  },
  shutdown_timeout: {
    type: duration(100, 3_600_000),
    defaultText: '30s',
    text: 'How long stopping may take before the process ends anyway.',
  },
  log_level: {
    type: { kind: 'choice', values: ['debug', 'info', 'warn', 'error', 'silent'] },
    defaultText: 'info',
    text: 'The least important messages that are logged.',
  },
  log_format: {
    type: { kind: 'choice', values: ['auto', 'json', 'pretty'] },
    defaultText: 'auto',
    text: 'json: one object a line. pretty: for people. auto: pretty on a terminal.',
  },
  voters: {
    type: { kind: 'voters' },
    defaultText: '',
    text: 'The controllers a new cluster begins with, the same list on each: `1@host:port,2@host:port,3@host:port`. Empty: this node alone. It begins when all of them are there. Once the node belongs to a quorum it only says where controllers may have moved to.',
  },
  join: {
    type: { kind: 'addresses' },
    defaultText: '',
    text: 'Nodes of a running cluster that this one shall become part of, instead of beginning a new one. May stay once it is: a node that has lost its disk comes back by it.',
  },
  session_timeout: {
    type: duration(100, 3_600_000),
    defaultText: '6s',
    text: 'How long a node may be silent before it is fenced: its leaderships go to others.',
  },
  heartbeat_interval: {
    type: duration(10, 600_000),
    defaultText: '1s',
    text: 'How often a node tells the active controller that it is alive. Several times within the session.',
  },
  election_timeout: {
    type: duration(50, 600_000),
    defaultText: '1s',
    text: 'How long controllers wait for their leader, up to twice as long by chance, before they elect another.',
  },
  election_heartbeat_interval: {
    type: duration(5, 60_000),
    defaultText: '100ms',
    text: 'How often the leader of the controllers is heard. Several times within the election timeout.',
  },
  replica_lag_max: {
    type: duration(100, 3_600_000),
    defaultText: '10s',
    text: 'How long a replica may be behind its leader before it does not count as in sync any more.',
  },
  'groups.session_timeout': {
    type: duration(100, 3_600_000),
    defaultText: '30s',
    text: 'How long a member of a consumer group may be silent before its partitions go to others, where it does not say.',
  },
  'groups.session_timeout_min': {
    type: duration(100, 3_600_000),
    defaultText: '1s',
    text: 'The shortest session a member may ask for. Short ones end while a process merely collects garbage.',
  },
  'groups.session_timeout_max': {
    type: duration(100, DAY_MS),
    defaultText: '30m',
    text: 'The longest session a member may ask for. For so long nobody reads what a dead member had.',
  },
  'groups.rebalance_timeout': {
    type: duration(100, DAY_MS),
    defaultText: '5m',
    text: 'How long a member may take to let go of partitions, where it does not say: the longest its handler may be busy with one record while the group changes.',
  },
  'groups.rebalance_timeout_max': {
    type: duration(100, DAY_MS),
    defaultText: '1h',
    text: 'The longest a member may ask for to let go of partitions.',
  },
  'groups.heartbeat_interval': {
    type: duration(10, 600_000),
    defaultText: '3s',
    text: 'How often members are asked to be heard; four times within their session at least.',
  },
  'groups.join_delay': {
    type: duration(0, 60_000),
    defaultText: '500ms',
    text: 'How long a new group of Kafka consumers waits for more members before they divide the work. Each that comes later interrupts the others.',
  },
  'groups.offsets_retention': {
    type: duration(1000, 3650 * DAY_MS),
    defaultText: '7d',
    text: 'How long the offsets of a group are kept that has no members any more, and of topics that no member reads any more.',
  },
  'groups.offsets_partitions': {
    type: integer(1, 1000),
    defaultText: '12',
    text: 'Partitions of `__consumer_offsets`, made when groups are used for the first time; fixed from then on. Groups are spread over their leaders.',
  },
  'queues.max': {
    type: integer(1, 10_000_000),
    defaultText: '100000',
    text: 'Queues whose state one node keeps; more are refused. A group that works on one partition is one.',
  },
  'queues.leases': {
    type: integer(1, 1_000_000),
    defaultText: '10000',
    text: 'Records of one partition that the workers of a group may have at the same time.',
  },
  'queues.unfinished': {
    type: integer(1, 10_000_000),
    defaultText: '100000',
    text: 'Jobs of one group in one partition that are tracked: leased, waiting for a retry, or waiting behind their key. At the limit, newer jobs wait. A few hundred bytes each.',
  },
  'queues.state_partitions': {
    type: integer(1, 1000),
    defaultText: '12',
    text: 'Partitions of `__queue_state`, made when queues are used for the first time; fixed from then on. Queues are spread over their leaders.',
  },
  'limits.connections': { type: integer(1, 1_000_000), defaultText: '10000', text: 'Open connections; more are refused.' },
  'limits.connections_per_address': {
    type: integer(0, 1_000_000),
    defaultText: '0',
    text: 'Open connections from one address; more are refused. 0: nine tenths of `limits.connections`, so that one address cannot keep out all others.',
  },
  'limits.new_connections_per_address': {
    type: integer(1, 1_000_000),
    defaultText: '2000',
    text: 'New connections in a second from one address; more are refused.',
  },
  // Clients rely on the smallest values of this setting and the next one: beyond them they open another connection, or another stream.
  'limits.streams_per_connection': { type: integer(128, 100_000), defaultText: '256', text: 'Calls at the same time on one connection.' },
  'limits.requests_per_stream': {
    type: integer(512, 100_000),
    defaultText: '1024',
    text: 'Requests of one stream in hand; beyond that the stream is not read.',
  },
  'limits.flow_control_window': {
    type: size(64 * 1024, GIB),
    defaultText: '8MiB',
    text: 'Bytes a sender may have on the way, per stream and per connection.',
  },
  'limits.request_bytes': {
    type: size(64 * 1024, GIB),
    defaultText: '66MiB',
    text: 'The largest request. A batch of the largest max.message.bytes has to fit.',
  },
  'limits.produce_inflight_bytes': {
    type: size(64 * 1024, 64 * GIB),
    defaultText: '128MiB',
    text: 'Bytes of unacknowledged batches on the node; more are refused with BUSY. Separate budgets of this size bound the large requests that each protocol is receiving or parsing, and delayed records in flight.',
  },
  'limits.produce_inflight_bytes_per_connection': {
    type: size(64 * 1024, 64 * GIB),
    defaultText: '64MiB',
    text: 'Bytes of batches in hand, of one connection. Beyond: BUSY.',
  },
  'limits.produce_inflight_bytes_per_partition': {
    type: size(64 * 1024, 64 * GIB),
    defaultText: '32MiB',
    text: 'Bytes of batches in hand, of one partition. Beyond: BUSY.',
  },
  'limits.fetch_bytes': {
    type: size(1024, GIB),
    defaultText: '16MiB',
    text: 'Bytes of batches in one answer, except that the first batch is always whole. Answers that consumers leave unread may take sixteen times that, and 256 KiB or a batch for each further one.',
  },
  'limits.fetch_max_wait': { type: duration(0, 3_600_000), defaultText: '5m', text: 'The longest a fetch may be parked.' },
  'limits.fetch_parked': {
    type: integer(1, 10_000_000),
    defaultText: '100000',
    text: 'Fetches parked at the same time; more are refused with BUSY.',
  },
  'limits.read_memory': {
    type: size(64 * 1024, 64 * GIB),
    defaultText: '128MiB',
    text: 'Memory for records that the node decompresses and decodes for queues, webhooks and HTTP readers, in addition to 256 KiB per active reader. At the limit, responses get smaller, and a read of a larger record waits or gets BUSY.',
  },
  'limits.tail_cache': {
    type: size(0, 64 * GIB),
    defaultText: '64MiB',
    text: 'Memory for the newest batches, which consumers at the tail read from.',
  },
  'limits.compaction_memory': {
    type: size(64 * 1024, 64 * GIB),
    defaultText: '32MiB',
    text: 'Memory for the keys of the log that is being compacted, 30 bytes each; a log with more takes several passes. Only taken while one is.',
  },
  'limits.compaction_bytes_per_second': {
    type: size(0, 64 * GIB),
    defaultText: '32MiB',
    text: 'Bytes that compaction reads and writes a second, of the node; 0: as fast as it goes.',
  },
  'limits.open_files': {
    type: integer(16, 1_000_000),
    defaultText: '4096',
    text: 'Segment files open at the same time. On Linux at most half of what the process may open (`ulimit -n`).',
  },
  'limits.scrub_bytes_per_second': {
    type: size(64 * 1024, 64 * GIB),
    defaultText: '8MiB',
    text: 'The most that is read in a second to find damage, however much there is.',
  },
  'limits.disk_min_free': {
    type: size(0, 1024 * GIB),
    defaultText: '64MiB',
    text: 'Free space below which writes are refused, so that metadata can always be written.',
  },
  'limits.handshake_timeout': {
    type: duration(100, 600_000),
    defaultText: '10s',
    text: 'How long a new connection may take to say what it speaks.',
  },
  'limits.idle_timeout': { type: duration(1000, DAY_MS), defaultText: '10m', text: 'A connection without calls for this long is closed.' },
  'limits.keepalive_interval': { type: duration(1000, DAY_MS), defaultText: '30s', text: 'How often a connection is tested with a ping.' },
  'limits.groups': {
    type: integer(1, 10_000_000),
    defaultText: '10000',
    text: 'Consumer groups that one node coordinates; more are refused.',
  },
  'limits.group_members': {
    type: integer(1, 100_000),
    defaultText: '1000',
    text: 'Members of one consumer group; more are refused with GROUP_MAX_SIZE_REACHED.',
  },
  'limits.group_offsets': {
    type: integer(1, 100_000_000),
    defaultText: '1000000',
    text: 'Committed offsets of all groups that one node coordinates, a few hundred bytes each; more are refused.',
  },
  'limits.group_metrics': {
    type: integer(0, 1_000_000),
    defaultText: '2000',
    text: 'Partitions of groups that `/metrics` of one node names; the rest are counted only.',
  },
  'limits.keepalive_timeout': { type: duration(100, 600_000), defaultText: '10s', text: 'How long after that nothing may come.' },
}
