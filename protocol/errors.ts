/**
 * Every error tidemark reports, in one table, and the one class that carries them.
 *
 * `docs/errors.md` is made from the table and has a section for each code.
 */

/** gRPC status codes by number, so that this file needs no transport. */
const GRPC = {
  CANCELLED: 1,
  UNKNOWN: 2,
  INVALID_ARGUMENT: 3,
  DEADLINE_EXCEEDED: 4,
  NOT_FOUND: 5,
  ALREADY_EXISTS: 6,
  PERMISSION_DENIED: 7,
  RESOURCE_EXHAUSTED: 8,
  FAILED_PRECONDITION: 9,
  ABORTED: 10,
  OUT_OF_RANGE: 11,
  UNIMPLEMENTED: 12,
  INTERNAL: 13,
  UNAVAILABLE: 14,
  DATA_LOSS: 15,
  UNAUTHENTICATED: 16,
} as const

export interface ErrorEntry {
  /** Never changes. Kafka's number where Apache Kafka has the same error; tidemark's own numbers start at 1000. */
  readonly number: number
  /** The gRPC status of a call that fails with this error. */
  readonly grpc: number
  /** Whether the same request may succeed later without anyone changing it. */
  readonly retriable: boolean
  /** What happened, one clause. */
  readonly text: string
  /** What to do, one or two sentences. */
  readonly help: string
}

/** Every error by its code. */
export const ERRORS = {
  // Records and requests.
  OFFSET_OUT_OF_RANGE: {
    number: 1,
    grpc: GRPC.OUT_OF_RANGE,
    retriable: false,
    text: 'the offset is below the log start or above the log end',
    help: 'Ask for the earliest or latest offset and continue from there.',
  },
  UNEXPECTED_OFFSET: {
    number: 1005,
    grpc: GRPC.ABORTED,
    retriable: false,
    text: 'the partition does not end where the writer expects it to',
    help: 'Nothing was written. Somebody else has written: read what came since, and decide anew.',
  },
  CORRUPT_BATCH: {
    number: 2,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'a record batch is malformed or its checksum is wrong',
    help: 'On a write nothing was stored: the bytes changed on the way, or the client encodes batches wrongly. On a read the batch is damaged on disk or was already damaged when it was sent: reading can continue at `nextOffset` of the error.',
  },
  INVALID_RECORD: {
    number: 87,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'a record is not allowed in this topic',
    help: 'See the message; compacted topics, for one, need a key in every record.',
  },
  RECORD_TOO_LARGE: {
    number: 10,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'a record or batch is larger than the topic allows',
    help: 'Send smaller records or raise `max.message.bytes` of the topic.',
  },
  INVALID_TIMESTAMP: {
    number: 32,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'a timestamp is out of range',
    help: "Timestamps are milliseconds since 1970, within the topic's `message.timestamp.before.max.ms` and `message.timestamp.after.max.ms`.",
  },
  UNSUPPORTED_COMPRESSION: {
    number: 76,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the compression codec is unknown or its package is not installed',
    help: 'Use none, gzip, zstd, lz4 or snappy.',
  },
  OUT_OF_ORDER_SEQUENCE: {
    number: 45,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'a producer skipped or repeated a sequence number',
    help: 'An earlier batch of this producer is missing; a client that lost track must start with a new producer id.',
  },
  INVALID_PRODUCER_EPOCH: {
    number: 47,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'a newer instance of this producer exists',
    help: 'Stop this instance; the newer one took over.',
  },
  INVALID_ACKS: {
    number: 21,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the acks setting is not one of all, leader, none',
    help: 'Use acks all, leader or none.',
  },
  INVALID_REQUEST: {
    number: 42,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the request does not make sense',
    help: 'See the message for the field that is wrong.',
  },
  REQUEST_TIMED_OUT: {
    number: 7,
    grpc: GRPC.DEADLINE_EXCEEDED,
    retriable: true,
    text: 'the request was not finished in time',
    help: 'Try again, or allow more time. The node may have carried out the request all the same; an idempotent producer can safely send it again.',
  },

  // Topics.
  UNKNOWN_TOPIC: {
    number: 3,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'no such topic',
    help: 'Create it with `tidemark topic create`, or check the spelling with `tidemark topic list`.',
  },
  UNKNOWN_TOPIC_ID: {
    number: 100,
    grpc: GRPC.NOT_FOUND,
    retriable: true,
    text: 'the topic was deleted, or deleted and created again',
    help: 'Refresh the metadata; offsets of the old topic mean nothing in the new one.',
  },
  UNKNOWN_PARTITION: {
    number: 1001,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'the topic has no such partition',
    help: 'Partitions count from 0; `tidemark topic describe` shows how many there are.',
  },
  INVALID_TOPIC_NAME: {
    number: 17,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the topic name is not allowed',
    help: 'Use 1 to 249 of a-z A-Z 0-9 . _ - and not just dots.',
  },
  TOPIC_ALREADY_EXISTS: {
    number: 36,
    grpc: GRPC.ALREADY_EXISTS,
    retriable: false,
    text: 'a topic of that name exists',
    help: 'Choose another name, or use the topic as it is.',
  },
  INVALID_PARTITIONS: {
    number: 37,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the number of partitions is not allowed',
    help: 'Partitions can be added but never removed; see the limits in the message.',
  },
  INVALID_REPLICATION_FACTOR: {
    number: 38,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the number of replicas is not allowed',
    help: 'It must lie between 1 and the number of nodes.',
  },
  INVALID_REPLICA_ASSIGNMENT: {
    number: 39,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the replicas asked for are not possible',
    help: 'Name nodes of the cluster, each once.',
  },
  INVALID_CONFIG: {
    number: 40,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'a setting is unknown or its value is not allowed',
    help: '`tidemark config describe` lists every setting with its range.',
  },

  // Leaders and replicas.
  NOT_LEADER: {
    number: 6,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: true,
    text: 'this node does not lead the partition',
    help: 'Refresh the metadata and ask the leader; the client does so by itself.',
  },
  LEADER_NOT_AVAILABLE: {
    number: 5,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the partition has no leader at the moment',
    help: 'Wait for the election to finish; the client retries by itself.',
  },
  FENCED_LEADER_EPOCH: {
    number: 74,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: true,
    text: 'the leader epoch in the request is older than the current one',
    help: 'Refresh the metadata; the client does so by itself.',
  },
  UNKNOWN_LEADER_EPOCH: {
    number: 75,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: true,
    text: 'the leader epoch in the request is newer than this node knows',
    help: 'The node is catching up; the client retries by itself.',
  },
  OFFSET_NOT_AVAILABLE: {
    number: 78,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the leader is new and does not know its high watermark yet',
    help: 'Wait a moment; the client retries by itself.',
  },
  LOG_TRUNCATED: {
    number: 1002,
    grpc: GRPC.DATA_LOSS,
    retriable: false,
    text: 'records that were read are no longer in the log: its end was truncated, and other records may have taken their offsets',
    help: 'An operator has made a replica the leader that lacked records. Decide where to continue, and `seek` there.',
  },
  NOT_ENOUGH_REPLICAS: {
    number: 19,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'fewer replicas are in sync than `min.insync.replicas` asks for; nothing was written',
    help: 'Bring the missing nodes back, or lower `min.insync.replicas` knowingly.',
  },
  NOT_ENOUGH_REPLICAS_AFTER_APPEND: {
    number: 20,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the records were written, but fewer replicas are in sync than `min.insync.replicas` asks for',
    help: 'They may still be committed; an idempotent producer may send them again safely.',
  },
  INELIGIBLE_REPLICA: {
    number: 107,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: true,
    text: 'a replica cannot join the ISR: its node is fenced, shutting down or was restarted',
    help: 'Wait until the node is back.',
  },
  ELIGIBLE_LEADERS_NOT_AVAILABLE: {
    number: 83,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'no replica that may lead the partition is alive',
    help: 'Bring back a node with a replica that was in sync.',
  },
  ELECTION_NOT_NEEDED: {
    number: 84,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the partition has the leader it should have',
    help: 'Nothing to do.',
  },
  NO_REASSIGNMENT_IN_PROGRESS: {
    number: 85,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'no reassignment of the partition is under way',
    help: '`tidemark cluster reassign` shows what is under way.',
  },
  INVALID_UPDATE_VERSION: {
    number: 95,
    grpc: GRPC.ABORTED,
    retriable: true,
    text: 'the partition or topic has changed since the request was made',
    help: 'Look at the present state and decide again.',
  },

  // Nodes and controllers.
  NOT_CONTROLLER: {
    number: 41,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: true,
    text: 'this node is not the active controller',
    help: 'The client finds the active controller by itself. If there is none, bring controllers back until a majority runs.',
  },
  UNKNOWN_NODE: {
    number: 102,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'no such node in the cluster',
    help: '`tidemark cluster nodes` shows the nodes there are.',
  },
  NODE_IN_USE: {
    number: 1009,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the node is still needed',
    help: '`tidemark cluster nodes` shows what each node holds.',
  },
  DUPLICATE_NODE: {
    number: 101,
    grpc: GRPC.ALREADY_EXISTS,
    retriable: true,
    text: 'another process with this node id is alive',
    help: 'Give each node an id of its own, or wait until the session of the old process has run out.',
  },
  FENCED_NODE_EPOCH: {
    number: 77,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the node was registered again, or is not registered, under another node epoch',
    help: 'The node registers again by itself; if it does not, two processes have the same node id.',
  },
  INCONSISTENT_CLUSTER_ID: {
    number: 104,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the node belongs to another cluster',
    help: 'Check the addresses, or the data directory the node was started with.',
  },
  QUORUM_REPLACED: {
    number: 1004,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the quorum was recovered from another controller while this one was lost, and the votes of this one no longer count',
    help: 'Start the node again with `join` and the address of a node of the cluster; its replicas then catch up with their leaders.',
  },

  // Consumer groups.
  COORDINATOR_LOAD_IN_PROGRESS: {
    number: 14,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the coordinator of the group is new and still loads the state of the group',
    help: 'Wait a moment; the client retries by itself.',
  },
  COORDINATOR_NOT_AVAILABLE: {
    number: 15,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'no node coordinates the group at the moment',
    help: 'See the message; the client retries by itself.',
  },
  NOT_COORDINATOR: {
    number: 16,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: true,
    text: 'another node coordinates the group',
    help: 'Ask the node named in the answer; the client does so by itself.',
  },
  INVALID_GROUP_ID: {
    number: 24,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the group id is not allowed',
    help: 'Use 1 to 249 characters, none of them a control character.',
  },
  GROUP_ID_NOT_FOUND: {
    number: 69,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'no such group',
    help: '`tidemark group list` shows the groups there are.',
  },
  NON_EMPTY_GROUP: {
    number: 68,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the group has members',
    help: 'Stop its consumers or workers first.',
  },
  GROUP_MAX_SIZE_REACHED: {
    number: 81,
    grpc: GRPC.RESOURCE_EXHAUSTED,
    retriable: false,
    text: 'the group has as many members as the nodes allow',
    help: 'Stop some of its consumers, or raise `limits.group_members` of the nodes.',
  },
  GROUP_SUBSCRIBED_TO_TOPIC: {
    number: 86,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'members of the group read the topic',
    help: 'Stop its consumers first, or reset the offsets instead of deleting them.',
  },
  UNKNOWN_MEMBER_ID: {
    number: 25,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the group has no such member; its session ended, or it left',
    help: 'Drop the partitions and join again; the client does so by itself.',
  },
  ILLEGAL_GENERATION: {
    number: 22,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the members of the group have divided its work anew since, or the member never was part of it',
    help: 'Join again; Kafka clients do so by themselves.',
  },
  INCONSISTENT_GROUP_PROTOCOL: {
    number: 23,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the members of the group speak another protocol',
    help: 'Kafka consumers with `group.protocol=classic` need a group of their own while they are at work. Stop the others first, or use another group id.',
  },
  REBALANCE_IN_PROGRESS: {
    number: 27,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the members of the group are dividing its work anew',
    help: 'Join again; Kafka clients do so by themselves.',
  },
  FENCED_MEMBER_EPOCH: {
    number: 110,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the member epoch is not one that the member can have',
    help: 'Drop the partitions and join again; the client does so by itself.',
  },
  STALE_MEMBER_EPOCH: {
    number: 113,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the member does not own the partition, or did not own it in the member epoch of the commit',
    help: 'Send a heartbeat to learn what the member has now; the client does so by itself.',
  },
  FENCED_INSTANCE_ID: {
    number: 82,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'another process has taken the place of this static member',
    help: 'Stop one of the two, or give each an instance id of its own.',
  },
  UNRELEASED_INSTANCE_ID: {
    number: 111,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: true,
    text: 'a member with this instance id is alive, or its session has not ended yet',
    help: 'Give each process an instance id of its own; after a crash, wait until the session ends: the partitions are kept.',
  },
  INVALID_SESSION_TIMEOUT: {
    number: 26,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the session or rebalance timeout is outside what the node allows',
    help: 'Choose one within the bounds of the message, or change the `groups.*` settings of the nodes.',
  },
  UNSUPPORTED_ASSIGNOR: {
    number: 112,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the assignor is unknown',
    help: 'Use uniform or range.',
  },
  INVALID_REGULAR_EXPRESSION: {
    number: 128,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the regular expression cannot be used',
    help: 'Write it in RE2 syntax, which has no look-around and no back references.',
  },
  OFFSET_METADATA_TOO_LARGE: {
    number: 12,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the metadata of a committed offset is too long',
    help: 'Use at most 4096 bytes.',
  },

  // Limits.
  BUSY: {
    number: 1010,
    grpc: GRPC.RESOURCE_EXHAUSTED,
    retriable: true,
    text: 'the node has reached a limit on work in progress',
    help: 'Retry after the time named; the client does so with jittered backoff.',
  },
  LIMIT_EXCEEDED: {
    number: 1012,
    grpc: GRPC.RESOURCE_EXHAUSTED,
    retriable: false,
    text: 'the request is larger than a fixed limit',
    help: 'The message names the limit and the size; split the request or raise the limit.',
  },

  // Storage.
  DISK_FULL: {
    number: 1011,
    grpc: GRPC.RESOURCE_EXHAUSTED,
    retriable: true,
    text: 'the disk is full; reading and deleting go on',
    help: 'Free space or shorten retention; a running node then accepts writes again by itself.',
  },
  STORAGE_FAILED: {
    number: 56,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the disk under the partition failed and was taken out of service',
    help: "Look at the node's log and disk, replace the disk, restart the node.",
  },
  CORRUPT_LOG: {
    number: 1020,
    grpc: GRPC.DATA_LOSS,
    retriable: false,
    text: 'data that was already durable is damaged',
    help: 'Run `tidemark log verify` on the directory; restore it from a replica or a backup.',
  },
  DATA_DIR_LOCKED: {
    number: 1021,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'another process uses the data directory',
    help: 'Stop the other process or choose another data directory.',
  },
  DATA_DIR_INVALID: {
    number: 1022,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the data directory cannot be used',
    help: 'See the message; nothing was changed or deleted.',
  },
  DATA_DIR_OUTDATED: {
    number: 1003,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the data directory is an older copy of itself, such as a restored backup, and lacks what the node has acknowledged since',
    help: 'From now on it counts as a new disk. Start the node again, a controller with `join` instead of `voters`; its replicas then catch up with their leaders.',
  },

  // The process and the connection.
  ADDRESS_IN_USE: {
    number: 1030,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the address to listen on is taken',
    help: 'Stop the other program or choose another port with --listen.',
  },
  INSECURE_LISTEN: {
    number: 1036,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'listening beyond this machine without authentication',
    help: 'Listen on 127.0.0.1, give the node TLS and users (docs/security.md), or pass --insecure when the network is trusted.',
  },
  TLS_REQUIRED: {
    number: 1046,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the node speaks with nobody who does not use TLS',
    help: 'Connect with TLS: `--tls-ca` of the command line, `tls` of the library.',
  },
  UNAUTHENTICATED: {
    number: 1047,
    grpc: GRPC.UNAUTHENTICATED,
    retriable: false,
    text: 'the node does not know who this is',
    help: 'Log in with user and password or a token (`auth` of the library, `--user` of the command line), or show a certificate of the authority that the node believes.',
  },
  TOPIC_AUTHORIZATION_FAILED: {
    number: 29,
    grpc: GRPC.PERMISSION_DENIED,
    retriable: false,
    text: 'the caller has no right to do this with the topic',
    help: 'Somebody who may change rights grants it, with the command in the message.',
  },
  GROUP_AUTHORIZATION_FAILED: {
    number: 30,
    grpc: GRPC.PERMISSION_DENIED,
    retriable: false,
    text: 'the caller has no right to do this with the group',
    help: 'Somebody who may change rights grants it, with the command in the message.',
  },
  CLUSTER_AUTHORIZATION_FAILED: {
    number: 31,
    grpc: GRPC.PERMISSION_DENIED,
    retriable: false,
    text: 'the caller has no right to do this with the cluster',
    help: 'The message says what is missing.',
  },
  TRANSACTIONAL_ID_AUTHORIZATION_FAILED: {
    number: 53,
    grpc: GRPC.PERMISSION_DENIED,
    retriable: false,
    text: 'the caller has no right to use the transactional id',
    help: 'Somebody who may change rights grants it, with the command in the message.',
  },
  UNKNOWN_USER: {
    number: 91,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'there is no such user, or none with such a credential',
    help: '`tidemark user list` shows who there is.',
  },
  UNACCEPTABLE_CREDENTIAL: {
    number: 93,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the credential is not one that a cluster keeps',
    help: 'Correct what the message names.',
  },
  INVALID_RECORD_STATE: {
    number: 121,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the worker does not have the record any more',
    help: 'Its lease ran out, or it was settled before. Another worker may have it by now: do not count on what was done with it.',
  },
  UNKNOWN_SCHEDULE: {
    number: 1048,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'there is no schedule of that name',
    help: '`tidemark schedule list` shows which there are.',
  },
  SCHEDULE_ALREADY_EXISTS: {
    number: 1049,
    grpc: GRPC.ALREADY_EXISTS,
    retriable: false,
    text: 'a schedule of that name exists, and does something else',
    help: 'Choose another name, or delete the other one first: `tidemark schedule delete`.',
  },
  INVALID_SCHEDULE: {
    number: 1050,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the schedule has no time at which it could run',
    help: 'The message says what is wrong with the cron line or the time zone. `0 3 * * *` is every day at three.',
  },
  UNKNOWN_SUBSCRIPTION: {
    number: 1051,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'there is no push subscription of that name',
    help: '`tidemark push list` shows which there are.',
  },
  SUBSCRIPTION_ALREADY_EXISTS: {
    number: 1052,
    grpc: GRPC.ALREADY_EXISTS,
    retriable: false,
    text: 'a push subscription of that name exists, and does something else',
    help: 'Choose another name, or change the one that is there: `tidemark push update`.',
  },
  UNAVAILABLE: {
    number: 1031,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the node cannot be reached',
    help: 'Check the address and that the node runs; the client keeps retrying until its deadline.',
  },
  SHUTTING_DOWN: {
    number: 1032,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the node is shutting down',
    help: 'Retry on another node, or when it is back.',
  },
  UNSUPPORTED: {
    number: 1035,
    grpc: GRPC.UNIMPLEMENTED,
    retriable: false,
    text: 'this node does not know the call',
    help: 'Use the same version on both sides.',
  },
  UPGRADE_REQUIRED: {
    number: 35,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'a node of the cluster is too old for this feature',
    help: 'Upgrade the nodes that the message names, or remove those that are gone for good. Then repeat the request.',
  },

  // Raised by the client library only, never by a node.
  BUFFER_FULL: {
    number: 1040,
    grpc: GRPC.RESOURCE_EXHAUSTED,
    retriable: true,
    text: "the producer's buffer stayed full for too long",
    help: 'The broker accepts less than is sent: slow down, or wait for `ready()`.',
  },
  DELIVERY_TIMED_OUT: {
    number: 1041,
    grpc: GRPC.DEADLINE_EXCEEDED,
    retriable: false,
    text: 'a record was not acknowledged within the delivery timeout',
    help: 'Whether it was written is unknown unless `outcome` says failed.',
  },
  STALLED: {
    number: 1042,
    grpc: GRPC.DEADLINE_EXCEEDED,
    retriable: false,
    text: 'a consumer made no progress for too long',
    help: 'The message names the partition and what it waits for.',
  },
  SERIALIZATION_FAILED: {
    number: 1043,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: "a key or value does not fit the topic's schema",
    help: 'The message names the record and the rule; fix the data or the schema. A consumer skips such records with `onDecodeError`.',
  },
  OFFSET_NOT_COMMITTED: {
    number: 1045,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the group has not committed an offset of the partition',
    help: 'Say where the group begins: `start` of the consumer, `--offset` of the command line.',
  },
  USAGE: {
    number: 1044,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the call or command is used wrongly',
    help: 'See the message.',
  },
  CLOSED: {
    number: 1034,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the client, producer or consumer is closed',
    help: 'Create a new one.',
  },
  CANCELLED: { number: 1033, grpc: GRPC.CANCELLED, retriable: false, text: 'the caller gave up', help: 'Nothing to do.' },

  // A bug, or something nobody foresaw.
  INTERNAL: {
    number: 1099,
    grpc: GRPC.INTERNAL,
    retriable: false,
    text: 'an unexpected failure',
    help: "The node's log has the details; please report it.",
  },
} as const satisfies Record<string, ErrorEntry>

/** The code of an error. docs/errors.md describes each. */
export type ErrorCode = keyof typeof ERRORS

/** Where the leader of a partition is, as an error can tell it. */
export interface LeaderHint {
  readonly nodeId: number
  readonly leaderEpoch: number
  readonly host: string
  readonly port: number
}

/** What became of a write or a change whose request failed. `failed`: certainly nothing was done. `indeterminate`: nobody knows. */
export type Outcome = 'failed' | 'indeterminate'

/** The record that an error is about. Of a batch it is the first record. */
export interface RecordPlace {
  readonly topic: string
  readonly partition: number
  readonly offset: bigint
  /** Where reading can continue, after the record or batch. */
  readonly nextOffset: bigint
}

export interface TidemarkErrorOptions {
  readonly cause?: unknown
  /** Overrides the table, for errors a newer node sends that this table does not know. */
  readonly retriable?: boolean | undefined
  readonly retryAfterMs?: number | undefined
  readonly leader?: LeaderHint | undefined
  readonly outcome?: Outcome | undefined
  readonly record?: RecordPlace | undefined
}

/** Every error of tidemark. Match on `code`, which never changes its meaning. Messages are for people, and may change. */
export class TidemarkError extends Error {
  override readonly name = 'TidemarkError'
  /** Says what went wrong. */
  readonly code: ErrorCode
  /** True when the same request may succeed later without anyone changing it. */
  readonly retriable: boolean
  /** How many milliseconds the node asks to wait before a retry. */
  readonly retryAfterMs: number | undefined
  /** The new leader, if the node that refused a request knows it. */
  readonly leader: LeaderHint | undefined
  /** Says whether a failed write or change may have been made all the same. */
  readonly outcome: Outcome | undefined
  /** The place of the record or batch that cannot be read. Undefined for other errors. */
  declare readonly topic?: string
  declare readonly partition?: number
  declare readonly offset?: bigint
  /** Where reading can continue, after the record or batch. */
  declare readonly nextOffset?: bigint

  /** `detail` replaces the table's text; it should be one clause that names the values involved. */
  constructor(code: ErrorCode, detail?: string, options: TidemarkErrorOptions = {}) {
    super(detail ?? ERRORS[code].text, options.cause === undefined ? undefined : { cause: options.cause })
    this.code = code
    this.retriable = options.retriable ?? ERRORS[code].retriable
    this.retryAfterMs = options.retryAfterMs
    this.leader = options.leader
    this.outcome = options.outcome
    Object.assign(this, options.record)
  }

  /** The fields and the message. Offsets are numbers, because JSON has no bigint. */
  toJSON(): object {
    const { message, offset, nextOffset } = this
    return Object.assign({}, this, { message }, offset !== undefined && { offset: Number(offset), nextOffset: Number(nextOffset) })
  }

  /** What to do about the error, in a sentence or two. */
  get help(): string {
    return ERRORS[this.code].help
  }

  /** True for every `TidemarkError`, also for one from another copy of this package. */
  static is(error: unknown): error is TidemarkError {
    return error instanceof Error && error.name === 'TidemarkError' && 'code' in error && isErrorCode(error.code)
  }

  /**
   * Turns any caught value into a `TidemarkError`. A value that is none becomes the cause of an error with the code `fallback`, by default
   * `INTERNAL`.
   */
  static from(error: unknown, fallback: ErrorCode = 'INTERNAL'): TidemarkError {
    if (TidemarkError.is(error)) return error
    if (error instanceof Error && error.name === 'AbortError') return new TidemarkError('CANCELLED', undefined, { cause: error })
    const message = error instanceof Error ? error.message : String(error)
    return new TidemarkError(fallback, message, { cause: error })
  }
}

/** The same error with another outcome. */
export function withOutcome(error: TidemarkError, outcome: Outcome): TidemarkError {
  if (error.outcome === outcome) return error
  const { code, message, cause, retriable, retryAfterMs, leader } = error
  return new TidemarkError(code, message, { cause, retriable, retryAfterMs, leader, outcome })
}

export function isErrorCode(code: unknown): code is ErrorCode {
  return typeof code === 'string' && Object.hasOwn(ERRORS, code)
}
