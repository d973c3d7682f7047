/** The table of all error codes, and the `TidemarkError` class. `docs/reference/errors.md` is generated from the table. */
import { brand, isError, thrownMessage } from '../runtime/identity.ts'

/** gRPC status codes, duplicated here so that this module does not depend on the gRPC library. */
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
  /** Stable numeric code. Kafka's number if Kafka has the same error; tidemark-specific numbers start at 1000. */
  readonly number: number
  /** The gRPC status of a call that fails with this error. */
  readonly grpc: number
  /** Whether retrying the unchanged request can succeed. */
  readonly retriable: boolean
  /** The default message: one clause that describes the failure. */
  readonly text: string
  /** How to resolve the error. */
  readonly help: string
}

/** All errors, by code. */
export const ERRORS = {
  // Records and requests.
  OFFSET_OUT_OF_RANGE: {
    number: 1,
    grpc: GRPC.OUT_OF_RANGE,
    retriable: false,
    text: 'the offset is below the log start offset or above the log end offset',
    help: 'Reset the position to the earliest or latest offset.',
  },
  UNEXPECTED_OFFSET: {
    number: 1005,
    grpc: GRPC.ABORTED,
    retriable: false,
    text: 'the log end offset differs from the offset that the conditional write expected',
    help: 'Nothing was written, because another producer wrote first. Read the new records, then retry with the current end offset.',
  },
  CORRUPT_BATCH: {
    number: 2,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'a record batch is malformed or has an invalid checksum',
    help: 'On produce, nothing was stored: the batch was corrupted in transit or encoded incorrectly. On fetch, the batch is corrupt on disk or was produced corrupt: continue at the `nextOffset` of the error.',
  },
  INVALID_RECORD: {
    number: 87,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the record is not valid for this topic',
    help: 'A compacted topic needs keys, and a topic with schema.required needs a registered schema of its subject.',
  },
  RECORD_TOO_LARGE: {
    number: 10,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'a record or batch exceeds the size limit of the topic',
    help: "Send smaller records or increase the topic's `max.message.bytes`.",
  },
  INVALID_TIMESTAMP: {
    number: 32,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'a timestamp is out of range',
    help: "Use Unix time in milliseconds, within the topic's `message.timestamp.before.max.ms` and `message.timestamp.after.max.ms`.",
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
    help: 'An earlier batch from this producer is missing. A client that has lost its sequence state must obtain a new producer id.',
  },
  INVALID_PRODUCER_EPOCH: {
    number: 47,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the producer was fenced by a newer instance',
    help: 'Stop this instance; the newer one has taken over.',
  },
  INVALID_ACKS: {
    number: 21,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the acks setting is invalid',
    help: 'Set acks to all, leader or none.',
  },
  INVALID_REQUEST: {
    number: 42,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the request is invalid',
    help: 'See the message for the invalid field.',
  },
  REQUEST_TIMED_OUT: {
    number: 7,
    grpc: GRPC.DEADLINE_EXCEEDED,
    retriable: true,
    text: 'the request timed out',
    help: 'Retry, or increase the timeout. The node may still have executed the request. Reads, and the sends of an idempotent producer, can be retried safely.',
  },

  // Topics.
  UNKNOWN_TOPIC: {
    number: 3,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'the topic does not exist',
    help: 'Create it with `tidemark topic create`, or check the spelling with `tidemark topic list`.',
  },
  UNKNOWN_TOPIC_ID: {
    number: 100,
    grpc: GRPC.NOT_FOUND,
    retriable: true,
    text: 'the topic was deleted, and possibly recreated',
    help: 'Refresh the metadata. Offsets from the old topic are not valid in the new one.',
  },
  UNKNOWN_PARTITION: {
    number: 1001,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'the topic has no such partition',
    help: 'Partitions are numbered from 0. `tidemark topic describe` shows the partition count.',
  },
  INVALID_TOPIC_NAME: {
    number: 17,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the topic name is invalid',
    help: 'Use 1 to 249 characters from a-z A-Z 0-9 . _ - (the names . and .. are reserved).',
  },
  TOPIC_ALREADY_EXISTS: {
    number: 36,
    grpc: GRPC.ALREADY_EXISTS,
    retriable: false,
    text: 'a topic with this name already exists',
    help: 'Choose another name, or use the existing topic.',
  },
  INVALID_PARTITIONS: {
    number: 37,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the partition count is invalid',
    help: 'Partitions can be added but not removed. See the message for the limits.',
  },
  INVALID_REPLICATION_FACTOR: {
    number: 38,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the replication factor is invalid',
    help: 'Use a value between 1 and the number of nodes.',
  },
  INVALID_REPLICA_ASSIGNMENT: {
    number: 39,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the replica assignment is invalid',
    help: 'List only nodes of this cluster, without duplicates.',
  },
  INVALID_CONFIG: {
    number: 40,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'a setting is unknown or has an invalid value',
    help: 'See the message. `tidemark config describe` lists the node and topic settings with their ranges.',
  },

  // Leaders and replicas.
  NOT_LEADER: {
    number: 6,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: true,
    text: 'this node is not the leader of the partition',
    help: 'Refresh the metadata and send the request to the leader. The client does this automatically.',
  },
  LEADER_NOT_AVAILABLE: {
    number: 5,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the partition currently has no leader',
    help: 'Wait for the leader election to finish. The client retries automatically.',
  },
  FENCED_LEADER_EPOCH: {
    number: 74,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: true,
    text: 'the leader epoch in the request is older than the current one',
    help: 'Refresh the metadata. The client does this automatically.',
  },
  UNKNOWN_LEADER_EPOCH: {
    number: 75,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: true,
    text: 'the leader epoch in the request is newer than the one on this node',
    help: 'The node is catching up with the cluster metadata. The client retries automatically.',
  },
  OFFSET_NOT_AVAILABLE: {
    number: 78,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the new leader has not established its high watermark yet',
    help: 'Retry shortly. The client does this automatically.',
  },
  LOG_TRUNCATED: {
    number: 1002,
    grpc: GRPC.DATA_LOSS,
    retriable: false,
    text: 'the log was truncated below the position of the consumer, and consumed offsets may now hold different records',
    help: 'An operator elected a replica that was missing records (unclean leader election). Choose an offset and `seek` to it.',
  },
  NOT_ENOUGH_REPLICAS: {
    number: 19,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the ISR is smaller than `min.insync.replicas`; nothing was written',
    help: 'Restart the missing nodes, or lower `min.insync.replicas` and accept reduced durability.',
  },
  NOT_ENOUGH_REPLICAS_AFTER_APPEND: {
    number: 20,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the records were appended, but the ISR is smaller than `min.insync.replicas`',
    help: 'The records may still be committed. An idempotent producer can retry safely.',
  },
  INELIGIBLE_REPLICA: {
    number: 107,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: true,
    text: 'a replica cannot join the ISR: its node is fenced, shutting down or was restarted',
    help: 'Wait until the node has rejoined the cluster.',
  },
  ELIGIBLE_LEADERS_NOT_AVAILABLE: {
    number: 83,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'no replica that is eligible to become leader is online',
    help: 'Restart a node whose replica was in the ISR.',
  },
  ELECTION_NOT_NEEDED: {
    number: 84,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the partition already has the requested leader',
    help: 'No action is needed.',
  },
  NO_REASSIGNMENT_IN_PROGRESS: {
    number: 85,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'the partition has no reassignment in progress',
    help: '`tidemark cluster reassign` lists the reassignments in progress.',
  },
  INVALID_UPDATE_VERSION: {
    number: 95,
    grpc: GRPC.ABORTED,
    retriable: true,
    text: 'the partition or topic has changed since the request was made',
    help: 'Read the current state, then retry if the change is still needed.',
  },

  // Nodes and controllers.
  NOT_CONTROLLER: {
    number: 41,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: true,
    text: 'this node is not the active controller',
    help: 'The client finds the active controller automatically. If there is none, restart controllers until a majority of the quorum is running.',
  },
  UNKNOWN_NODE: {
    number: 102,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'the node is not a member of the cluster',
    help: '`tidemark cluster nodes` lists the nodes.',
  },
  NODE_IN_USE: {
    number: 1009,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the node is still in use',
    help: '`tidemark cluster nodes` shows how many replicas each node has.',
  },
  DUPLICATE_NODE: {
    number: 101,
    grpc: GRPC.ALREADY_EXISTS,
    retriable: true,
    text: 'another running process has this node id',
    help: 'Give each node a unique id, or wait until the session of the old process expires.',
  },
  FENCED_NODE_EPOCH: {
    number: 77,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the node epoch is stale: the node has registered again or is not registered',
    help: 'The node registers again automatically. If the error persists, two processes are using the same node id.',
  },
  INCONSISTENT_CLUSTER_ID: {
    number: 104,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the node belongs to another cluster',
    help: 'Check the configured addresses and the data directory of the node. After a cluster restore or a reset, restart the clients.',
  },
  QUORUM_REPLACED: {
    number: 1004,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the quorum was recovered from another controller while this one was down, so this controller is no longer a voter',
    help: 'Restart the node with `join` set to the address of a cluster node. Its replicas then catch up with their leaders.',
  },

  // Consumer groups.
  COORDINATOR_LOAD_IN_PROGRESS: {
    number: 14,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the group coordinator is still loading the group state',
    help: 'Retry shortly. The client does this automatically.',
  },
  COORDINATOR_NOT_AVAILABLE: {
    number: 15,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the group currently has no coordinator',
    help: 'See the message. The client retries automatically.',
  },
  NOT_COORDINATOR: {
    number: 16,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: true,
    text: 'this node is not the coordinator of the group',
    help: 'Send the request to the node named in the response. The client does this automatically.',
  },
  INVALID_GROUP_ID: {
    number: 24,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the group id is invalid',
    help: 'A group id has 1 to 249 characters and no control characters. The groups of routes and webhooks are reserved.',
  },
  GROUP_ID_NOT_FOUND: {
    number: 69,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'the group does not exist',
    help: '`tidemark group list` lists the groups.',
  },
  NON_EMPTY_GROUP: {
    number: 68,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the group has active members',
    help: 'Stop its consumers or workers, or pause its route, first.',
  },
  GROUP_MAX_SIZE_REACHED: {
    number: 81,
    grpc: GRPC.RESOURCE_EXHAUSTED,
    retriable: false,
    text: 'the group has reached its maximum number of members',
    help: 'Stop some of its consumers, or increase `limits.group_members` on the nodes.',
  },
  GROUP_SUBSCRIBED_TO_TOPIC: {
    number: 86,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'members of the group are subscribed to the topic',
    help: 'Stop its consumers first, or reset the offsets instead of deleting them.',
  },
  UNKNOWN_MEMBER_ID: {
    number: 25,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the member is not in the group: its session expired or it left',
    help: 'Release the partitions and rejoin the group. The client does this automatically.',
  },
  ILLEGAL_GENERATION: {
    number: 22,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the generation is invalid: the group has rebalanced, or the member never joined it',
    help: 'Rejoin the group. Kafka clients do this automatically.',
  },
  INCONSISTENT_GROUP_PROTOCOL: {
    number: 23,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the other members of the group use a different protocol',
    help: 'Kafka consumers with `group.protocol=classic` cannot share a group with other kinds of members. Stop the other members first, or use another group id.',
  },
  REBALANCE_IN_PROGRESS: {
    number: 27,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the group is rebalancing',
    help: 'Rejoin the group. Kafka clients do this automatically.',
  },
  FENCED_MEMBER_EPOCH: {
    number: 110,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the member epoch is invalid, so the member was fenced',
    help: 'Release the partitions and rejoin the group. The client does this automatically.',
  },
  STALE_MEMBER_EPOCH: {
    number: 113,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the member does not own the partition, or did not own it in the member epoch of the commit',
    help: 'Send a heartbeat to get the current assignment. The client does this automatically.',
  },
  FENCED_INSTANCE_ID: {
    number: 82,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'this static member was fenced by another process with the same instance id',
    help: 'Stop one of the two processes, or give each a unique instance id.',
  },
  UNRELEASED_INSTANCE_ID: {
    number: 111,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: true,
    text: 'another member has this instance id and its session has not expired',
    help: 'Give each process a unique instance id. After a crash, wait for the session to expire; the assignment is preserved.',
  },
  INVALID_SESSION_TIMEOUT: {
    number: 26,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the session or rebalance timeout is outside the allowed range',
    help: 'Use a value within the range in the message, or change the `groups.*` settings of the nodes.',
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
    text: 'the regular expression is invalid',
    help: 'Use RE2 syntax, which does not support lookaround or backreferences.',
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
    help: 'Retry after the delay given in the error. The client does this automatically, with jittered backoff.',
  },
  BACKLOG_FULL: {
    number: 1080,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the backlog of the partition has reached backlog.max.records, or is filling the disk',
    help: 'Retry later, add workers or consumers, or raise `backlog.max.records`. If disk space is low, `tidemark cluster health` names the reader that retention waits for. A worker that writes to its own full topic can deadlock.',
  },
  INVALID_SCHEMA: {
    number: 1090,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the schema is invalid or exceeds a limit',
    help: 'Correct the schema. The message names the problem.',
  },
  INCOMPATIBLE_SCHEMA: {
    number: 1091,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the schema is incompatible with an earlier version',
    help: 'Change the field that the message names, or the compatibility level of the subject.',
  },
  UNKNOWN_SCHEMA: {
    number: 1092,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'the registry has no such schema, subject or version',
    help: 'Register or import the schema, or use the registry that the producer used.',
  },
  REGISTRY_UNAVAILABLE: {
    number: 1093,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the schema registry did not respond',
    help: 'Retry. For an external registry, check its URL and credentials.',
  },
  SUBJECT_AUTHORIZATION_FAILED: {
    number: 1094,
    grpc: GRPC.PERMISSION_DENIED,
    retriable: false,
    text: 'the principal is not authorized for the subject',
    help: 'Add an ACL for the subject.',
  },
  LIMIT_EXCEEDED: {
    number: 1012,
    grpc: GRPC.RESOURCE_EXHAUSTED,
    retriable: false,
    text: 'the request exceeds a limit',
    help: 'See the message for the limit and the actual size. Split the request, delete unused entries, or increase the limit.',
  },

  // Storage.
  DISK_FULL: {
    number: 1011,
    grpc: GRPC.RESOURCE_EXHAUSTED,
    retriable: true,
    text: 'the disk is full; only reads and deletions are accepted',
    help: 'Free disk space or reduce retention. A running node then accepts writes again automatically.',
  },
  STORAGE_FAILED: {
    number: 56,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the disk that stores the partition failed and was taken offline',
    help: "Check the node's log and the disk. Replace the disk, then restart the node.",
  },
  CORRUPT_LOG: {
    number: 1020,
    grpc: GRPC.DATA_LOSS,
    retriable: false,
    text: 'data that was already durable is corrupt',
    help: 'Run `tidemark log verify` on the directory, and restore it from a replica or a backup.',
  },
  DATA_DIR_LOCKED: {
    number: 1021,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the data directory is locked by another process',
    help: 'Stop the other process or choose another data directory.',
  },
  DATA_DIR_INVALID: {
    number: 1022,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the data directory cannot be used',
    help: 'See the message. Nothing was changed or deleted.',
  },
  DATA_DIR_OUTDATED: {
    number: 1003,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the data directory is an outdated copy, such as a restored backup, and is missing data that the node has acknowledged',
    help: 'The directory is now treated as a new disk. Restart the node; on a controller, use `join` instead of `voters`. Its replicas then catch up with their leaders.',
  },

  // Process, connection, security, queues, schedules and webhooks.
  ADDRESS_IN_USE: {
    number: 1030,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the listen address is already in use',
    help: 'Stop the other program or choose another port.',
  },
  INSECURE_LISTEN: {
    number: 1036,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'listening on a non-loopback address requires authentication',
    help: 'Listen on 127.0.0.1, configure TLS and authentication (docs/operations/authentication.md), or pass --insecure on a trusted network.',
  },
  TLS_REQUIRED: {
    number: 1046,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the node accepts only TLS connections',
    help: 'Connect with TLS: use `--tls-ca` in the CLI or the `tls` option in the library.',
  },
  UNAUTHENTICATED: {
    number: 1047,
    grpc: GRPC.UNAUTHENTICATED,
    retriable: false,
    text: 'authentication failed or is required',
    help: 'Authenticate with a user name and password or a token (`auth` in the library, `--user` in the CLI), or present a client certificate from a CA that the node trusts.',
  },
  TOPIC_AUTHORIZATION_FAILED: {
    number: 29,
    grpc: GRPC.PERMISSION_DENIED,
    retriable: false,
    text: 'the principal is not authorized for this operation on the topic',
    help: 'Ask an administrator to add the ACL with the command in the message, or to remove the ACL that denies access.',
  },
  GROUP_AUTHORIZATION_FAILED: {
    number: 30,
    grpc: GRPC.PERMISSION_DENIED,
    retriable: false,
    text: 'the principal is not authorized for this operation on the group',
    help: 'Ask an administrator to add the ACL with the command in the message, or to remove the ACL that denies access.',
  },
  CLUSTER_AUTHORIZATION_FAILED: {
    number: 31,
    grpc: GRPC.PERMISSION_DENIED,
    retriable: false,
    text: 'the principal is not authorized for this operation on the cluster',
    help: 'See the message for the missing permission.',
  },
  TRANSACTIONAL_ID_AUTHORIZATION_FAILED: {
    number: 53,
    grpc: GRPC.PERMISSION_DENIED,
    retriable: false,
    text: 'the principal is not authorized to use the transactional id',
    help: 'See the message for the missing permission. A Kafka producer needs `write` on its `transactional.id`.',
  },
  UNKNOWN_USER: {
    number: 91,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'the user or credential does not exist',
    help: '`tidemark user list` lists the users.',
  },
  UNACCEPTABLE_CREDENTIAL: {
    number: 93,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the credential is invalid and cannot be stored',
    help: 'Fix the problem described in the message.',
  },
  INVALID_RECORD_STATE: {
    number: 121,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the worker no longer holds the lease on the record',
    help: 'The lease expired, or the record was already acknowledged, retried or rejected. The record may have been redelivered to another worker, so do not assume that this attempt counted.',
  },
  UNKNOWN_SCHEDULE: {
    number: 1048,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'the schedule does not exist',
    help: '`tidemark schedule list` lists the schedules.',
  },
  SCHEDULE_ALREADY_EXISTS: {
    number: 1049,
    grpc: GRPC.ALREADY_EXISTS,
    retriable: false,
    text: 'a schedule with this name already exists with different settings',
    help: 'Choose another name, or delete the existing schedule with `tidemark schedule delete`.',
  },
  INVALID_SCHEDULE: {
    number: 1050,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the schedule is invalid or would never run',
    help: 'See the message for the problem with the cron expression or time zone. For example, `0 3 * * *` runs daily at 03:00.',
  },
  UNKNOWN_SUBSCRIPTION: {
    number: 1051,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'the webhook does not exist',
    help: '`tidemark webhook list` lists the webhooks.',
  },
  SUBSCRIPTION_ALREADY_EXISTS: {
    number: 1052,
    grpc: GRPC.ALREADY_EXISTS,
    retriable: false,
    text: 'a webhook with this name already exists with different settings',
    help: 'Choose another name, or change the existing webhook with `tidemark webhook update`.',
  },
  UNKNOWN_AMQP_RESOURCE: {
    number: 1110,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'the exchange, queue or binding does not exist',
    help: 'Check the name and the virtual host.',
  },
  UNKNOWN_ROUTE: {
    number: 1054,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'the route does not exist',
    help: 'Check the name with `tidemark route list`.',
  },
  ROUTE_ALREADY_EXISTS: {
    number: 1055,
    grpc: GRPC.ALREADY_EXISTS,
    retriable: false,
    text: 'a route with this name already exists with different settings',
    help: 'Choose another name, or delete the existing route.',
  },
  ROUTE_LOOP: {
    number: 1056,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the route would copy records back to a topic that they came from',
    help: 'Choose another target, or delete one of the routes that the message lists.',
  },
  QUEUE_SETTINGS_CONFLICT: {
    number: 1057,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the settings of the worker differ from those of its queue',
    help: 'Use the settings that the message shows, or another group.',
  },
  UNKNOWN_JOB: {
    number: 1058,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'the queue has no job with this id or offset',
    help: 'Check the id, or the group, the partition and the offset.',
  },
  RESULT_EXPIRED: {
    number: 1059,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'the result or the output of a job or run is no longer stored',
    help: 'Request results sooner, or raise `retention.ms` of the results topic.',
  },
  RESULT_NOT_RECORDED: {
    number: 1065,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'the job has finished, but its outcome was not recorded',
    help: 'Give the workers the `results` option; over HTTP, send `result` with each `ack`. Jobs that the queue skips have no result either.',
  },
  RESULT_TOO_LARGE: {
    number: 1060,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'a result, a progress report, a value of a run or a chunk of output exceeds the size limit',
    help: 'Store large output elsewhere, and return a reference to it.',
  },
  JOB_FAILED: {
    number: 1061,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the job or run was rejected, or has exhausted its attempts',
    help: 'See the message for the reason. A workflow run has it in its history. A job moves to the dead-letter topic in the background, unless `jobs.overdue=drop` has dropped it.',
  },
  JOB_SUPERSEDED: {
    number: 1066,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'a newer job with the same key has replaced the job',
    help: "With `ordering: 'latest'`, wait for the result of the key's newest record instead.",
  },
  JOB_CANCELLED: {
    number: 1062,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the job or run was cancelled',
    help: 'Add the job again, or start another run.',
  },
  UNKNOWN_RUN: {
    number: 1111,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'the workflow has no run with this id',
    help: "Check the id and the workflow's name. A finished run is kept for the `retention.ms` of the workflow's topic.",
  },
  RUN_FINISHED: {
    number: 1112,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the run has finished, so it takes no signal',
    help: 'Start another run, with a new id.',
  },
  UNAVAILABLE: {
    number: 1031,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the node cannot be reached',
    help: 'Check the address and that the node is running. The client retries until its deadline.',
  },
  SHUTTING_DOWN: {
    number: 1032,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the node is shutting down',
    help: 'Retry on another node, or after this node has restarted.',
  },
  UNSUPPORTED: {
    number: 1035,
    grpc: GRPC.UNIMPLEMENTED,
    retriable: false,
    text: 'the node does not support this request',
    help: 'See the message. If the node is older than the client, upgrade the node.',
  },
  UPGRADE_REQUIRED: {
    number: 35,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'a node in the cluster is too old for this feature',
    help: 'Upgrade the nodes listed in the message, or remove those that are permanently gone. Then retry.',
  },

  // Raised by the client library only, never by a node.
  BUFFER_FULL: {
    number: 1040,
    grpc: GRPC.RESOURCE_EXHAUSTED,
    retriable: true,
    text: "the producer's buffer stayed full for too long",
    help: 'The application produces faster than the cluster accepts records. Slow down, or await `ready()`.',
  },
  DELIVERY_TIMED_OUT: {
    number: 1041,
    grpc: GRPC.DEADLINE_EXCEEDED,
    retriable: false,
    text: 'a record was not acknowledged within the delivery timeout',
    help: 'The record may have been written, unless `outcome` is `failed`.',
  },
  STALLED: {
    number: 1042,
    grpc: GRPC.DEADLINE_EXCEEDED,
    retriable: false,
    text: 'a consumer made no progress for too long',
    help: 'See the message for the partition and the cause of the stall.',
  },
  SERIALIZATION_FAILED: {
    number: 1043,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: "a key or value does not match the topic's codec or schema",
    help: 'See the message for the record and the validation error, and fix the data or the schema. Consumers can skip such records with `onDecodeError`.',
  },
  TABLE_TOO_LARGE: {
    number: 1063,
    grpc: GRPC.RESOURCE_EXHAUSTED,
    retriable: false,
    text: 'a table has exceeded its memory limit',
    help: 'Raise the memory limit, or load a part of the topic with a filter.',
  },
  TOPIC_NOT_COMPACTED: {
    number: 1064,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'a table requires a compacted topic',
    help: 'Set `cleanup.policy=compact` with `tidemark topic alter`.',
  },
  OFFSET_NOT_COMMITTED: {
    number: 1045,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the group has no committed offset for the partition',
    help: 'Set a start position: `start` in the library, `--offset` in the CLI.',
  },
  USAGE: {
    number: 1044,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'invalid arguments or options',
    help: 'See the message.',
  },
  CLOSED: {
    number: 1034,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the client, producer or consumer is closed',
    help: 'Create a new one.',
  },
  CANCELLED: { number: 1033, grpc: GRPC.CANCELLED, retriable: false, text: 'the operation was cancelled', help: 'No action is needed.' },

  // Transactions.
  INVALID_TXN_STATE: {
    number: 48,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the request does not fit the state of the transaction',
    help: 'The transaction is not open, or does not include the partition or group. Abort it and start a new one.',
  },
  INVALID_PRODUCER_ID_MAPPING: {
    number: 49,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the coordinator does not know this transactional producer',
    help: 'The producer was idle for so long that its state has expired. Initialize it again.',
  },
  INVALID_TRANSACTION_TIMEOUT: {
    number: 50,
    grpc: GRPC.INVALID_ARGUMENT,
    retriable: false,
    text: 'the transaction timeout is out of range',
    help: 'Use a timeout of at most the node setting `transactions.timeout_max`.',
  },
  CONCURRENT_TRANSACTIONS: {
    number: 51,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the previous transaction of this producer is still completing',
    help: 'Clients retry automatically. If the error persists, a partition of that transaction has no leader or too few in-sync replicas.',
  },
  UNSTABLE_OFFSET_COMMIT: {
    number: 88,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'an open transaction includes an offset for this partition',
    help: 'Clients retry automatically until the transaction ends. `tidemark transaction list` shows it.',
  },
  PRODUCER_FENCED: {
    number: 90,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the transactional producer was fenced',
    help: 'Another instance has taken over the transactional id, or the transaction timed out or was aborted by an operator. Close this producer.',
  },
  TRANSACTIONAL_ID_NOT_FOUND: {
    number: 105,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'the transactional id does not exist',
    help: '`tidemark transaction list` lists the transactions.',
  },
  TRANSACTION_ABORTED: {
    number: 1053,
    grpc: GRPC.ABORTED,
    retriable: false,
    text: 'the transaction was aborted',
    help: 'None of its records, offsets or acknowledgements took effect. Fix the cause given in the message, and run the transaction again.',
  },

  // The archive.
  ARCHIVE_UNAVAILABLE: {
    number: 1067,
    grpc: GRPC.UNAVAILABLE,
    retriable: true,
    text: 'the object store is unreachable or failing',
    help: 'Check the object store and the network. Nodes keep all records that are not archived, and resume when the store returns.',
  },
  ARCHIVE_MISCONFIGURED: {
    number: 1068,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the archive is not configured, or the object store rejects its settings',
    help: 'Check `archive.url`, `archive.endpoint`, `archive.region` and the credentials on every node, and that the bucket exists.',
  },
  ARCHIVE_CORRUPT: {
    number: 1069,
    grpc: GRPC.DATA_LOSS,
    retriable: false,
    text: 'an object in the archive is missing, truncated or corrupt',
    help: 'Run `tidemark archive verify` to list the affected offsets. Restore the object from a bucket version or replica, or seek past them.',
  },
  NOT_IN_ARCHIVE: {
    number: 1070,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'the archive does not contain the cluster or topic to restore',
    help: '`tidemark archive list` shows what it has. Deleted topics and earlier states are kept for `archive.kept`.',
  },

  // Mirrors.
  UNKNOWN_MIRROR: {
    number: 1100,
    grpc: GRPC.NOT_FOUND,
    retriable: false,
    text: 'the mirror does not exist',
    help: 'Check the name against the list of mirrors.',
  },
  MIRROR_ALREADY_EXISTS: {
    number: 1101,
    grpc: GRPC.ALREADY_EXISTS,
    retriable: false,
    text: 'a mirror with this name and other settings exists',
    help: 'Update that mirror, or choose another name.',
  },
  TOPIC_MIRRORED: {
    number: 1102,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the topic is a read-only copy of a topic in another cluster',
    help: 'Make the change in the source cluster, or promote the topic.',
  },
  MIRROR_SOURCE_FAILED: {
    number: 1103,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the source of the mirror cannot be read',
    help: 'Check the addresses, certificates, credentials and permissions. Every node must reach every source broker.',
  },
  MIRROR_NOT_READY: {
    number: 1104,
    grpc: GRPC.FAILED_PRECONDITION,
    retriable: false,
    text: 'the mirror cannot be promoted or deleted yet',
    help: 'Remove the cause that the message names, and try again. If the source is lost, force the promotion.',
  },

  // Bugs and unexpected failures.
  INTERNAL: {
    number: 1099,
    grpc: GRPC.INTERNAL,
    retriable: false,
    text: 'an unexpected internal error',
    help: "See the node's log for details, and please report the bug.",
  },
} as const satisfies Record<string, ErrorEntry>

/** The code of an error. docs/reference/errors.md describes each. */
export type ErrorCode = keyof typeof ERRORS

/** The current leader of a partition, as reported in an error. */
export interface LeaderHint {
  readonly nodeId: number
  readonly leaderEpoch: number
  readonly host: string
  readonly port: number
}

/** The outcome of a failed write or change. `failed`: it did not take effect. `indeterminate`: it may have taken effect. */
export type Outcome = 'failed' | 'indeterminate'

/** The location of the record that caused an error. For a batch, the location of its first record. */
export interface RecordPlace {
  readonly topic: string
  readonly partition: number
  readonly offset: bigint
  /** The offset after the record or batch, at which reading can continue. */
  readonly nextOffset: bigint
}

export interface TidemarkErrorOptions {
  readonly cause?: unknown
  /** Overrides the value in `ERRORS`. Needed for error codes that only newer nodes define. */
  readonly retriable?: boolean | undefined
  readonly retryAfterMs?: number | undefined
  readonly leader?: LeaderHint | undefined
  readonly outcome?: Outcome | undefined
  readonly record?: RecordPlace | undefined
}

/** The class of all tidemark errors. Match on `code`, which is stable. Messages are for humans and may change. */
export class TidemarkError extends Error {
  override readonly name = 'TidemarkError'
  /** Identifies the kind of error. */
  readonly code: ErrorCode
  /** Whether retrying the unchanged request can succeed. */
  readonly retriable: boolean
  /** The minimum backoff before a retry, in milliseconds, if the node specified one. */
  readonly retryAfterMs: number | undefined
  /** The new leader, if the node that rejected the request reported it. */
  readonly leader: LeaderHint | undefined
  /** Whether a failed write or change may still have taken effect. */
  readonly outcome: Outcome | undefined
  /** With `partition` and `offset`, the location of an unreadable record or batch. Undefined for other errors. */
  declare readonly topic?: string
  declare readonly partition?: number
  declare readonly offset?: bigint
  /** The offset after the unreadable record or batch, at which reading can continue. */
  declare readonly nextOffset?: bigint

  /** `detail` replaces the default message. It should be one clause that includes the relevant values. */
  constructor(code: ErrorCode, detail?: string, options: TidemarkErrorOptions = {}) {
    super(detail ?? ERRORS[code].text, options.cause === undefined ? undefined : { cause: options.cause })
    this.code = code
    this.retriable = options.retriable ?? ERRORS[code].retriable
    this.retryAfterMs = options.retryAfterMs
    this.leader = options.leader
    this.outcome = options.outcome
    Object.assign(this, options.record)
  }

  /** Serializes the fields and the message. Offsets become numbers, because JSON has no bigint. */
  toJSON(): object {
    const { message, offset, nextOffset } = this
    return Object.assign({}, this, { message }, offset !== undefined && { offset: Number(offset), nextOffset: Number(nextOffset) })
  }

  /** How to resolve the error. */
  get help(): string {
    return ERRORS[this.code].help
  }

  /** Type guard that, unlike `instanceof`, also recognizes errors from any other copy of the library. */
  static is(error: unknown): error is TidemarkError {
    return isError(error) && error.name === 'TidemarkError' && 'code' in error && isErrorCode(error.code)
  }

  /** Converts a caught value to a `TidemarkError`. Other values become the cause of a new error with the code `fallback`. */
  static from(error: unknown, fallback: ErrorCode = 'INTERNAL'): TidemarkError {
    if (TidemarkError.is(error)) return error
    if (isError(error) && error.name === 'AbortError') return new TidemarkError('CANCELLED', undefined, { cause: error })
    const message = thrownMessage(error)
    return new TidemarkError(fallback, message, { cause: error })
  }
}
brand(TidemarkError, 'TidemarkError')

/** Returns a copy of `error` with the given outcome. */
export function withOutcome(error: TidemarkError, outcome: Outcome): TidemarkError {
  if (error.outcome === outcome) return error
  const { code, message, cause, retriable, retryAfterMs, leader } = error
  return new TidemarkError(code, message, { cause, retriable, retryAfterMs, leader, outcome })
}

/** Returns `error` without its leader hint. */
export function withoutHint(error: TidemarkError): TidemarkError {
  if (error.leader === undefined) return error
  const { code, message, cause, retriable, retryAfterMs, outcome } = error
  return new TidemarkError(code, message, { cause, retriable, retryAfterMs, outcome })
}

/** The leader of the requested partition, if the error names it. The hints of other errors name a coordinator or the controller. */
export function partitionLeaderOf(error: TidemarkError | undefined): LeaderHint | undefined {
  return error?.code === 'NOT_LEADER' ? error.leader : undefined
}

export function isErrorCode(code: unknown): code is ErrorCode {
  return typeof code === 'string' && Object.hasOwn(ERRORS, code)
}
