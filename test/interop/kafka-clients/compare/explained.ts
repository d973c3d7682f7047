/** Intentional differences from Apache Kafka's responses, with their reasons. The first matching row explains a difference. */
import type { Difference } from './differences.ts'

export interface Explained {
  /** The APIs that this explanation applies to. Undefined matches all. */
  readonly api?: string | readonly string[]
  /** Matches the description of the request. Undefined matches all. */
  readonly what?: RegExp
  /** Matches the path of the field in the response. Undefined matches all. */
  readonly field?: RegExp
  /** Matches tidemark's value for the field. Undefined matches all. */
  readonly ours?: string
  readonly reason: string
}

export const EXPLAINED: readonly Explained[] = [
  // All APIs.
  { field: /errorMessage$/, reason: 'Errors have a descriptive message, and successful responses have none.' },
  {
    what: /^a (partition|topic|group) twice$|^several groups$/,
    reason: 'A duplicate entry gets its own response. A second change to the same resource is rejected.',
  },
  {
    what: /^a topic without partitions$|^no partition$/,
    reason: 'For a topic without requested partitions, omitting the topic and returning an empty list are equivalent.',
  },
  {
    api: ['FindCoordinator', 'OffsetCommit', 'OffsetFetch', 'DescribeGroups', 'DeleteGroups'],
    what: /^no group$|^a group without a name$/,
    reason: 'A group id must not be empty.',
  },
  {
    api: ['Fetch', 'ListOffsets'],
    what: /^isolation (2|5|-1)$|^-1 bytes/,
    reason: 'An unknown isolation level reads everything, and a negative size means the minimum. Kafka fails with an unknown error.',
  },

  // Unsupported features.
  {
    api: 'ApiVersions',
    field: /^apiKeys|^supportedFeatures|^finalizedFeatures/,
    reason: 'Only fully implemented APIs and features are listed, because clients use whatever is advertised.',
  },
  {
    api: 'DescribeTransactions',
    field: /topics\.__consumer_offsets$/,
    reason: 'A group takes part in a transaction itself, not through its partition of the offsets topic.',
  },

  // Cluster metadata.
  { api: 'Metadata', what: /^neither name nor id$/, reason: 'Only that topic gets an error. Kafka fails the whole request.' },
  {
    api: 'Metadata',
    what: /^a topic to be made$/,
    reason: 'The response is sent when the topic is writable. Kafka makes the client retry.',
  },

  // Records.
  { api: 'Produce', field: /recordErrors/, reason: 'The error message identifies the record.' },
  { api: 'Produce', field: /logAppendTimeMs$/, reason: 'The response to a duplicate batch has only its offset, without the append time.' },
  {
    api: 'Produce',
    what: /^one before the last five again$/,
    reason: 'Duplicates are detected beyond the last five batches of a producer.',
  },
  {
    api: 'Fetch',
    what: /^what Produce has written$/,
    reason: 'A max timestamp that is too early is corrected. One that is too late is kept, because it hides no record.',
  },
  { api: 'Fetch', field: /abortedTransactions$/, reason: 'With an error, null and an empty list are equivalent.' },
  { api: 'Produce', field: /logStartOffset$/, ours: '-1', reason: 'Clients ignore the log start offset in an error response.' },
  { api: 'Produce', what: /^a byte too many$/, reason: 'Trailing bytes after a batch are rejected as a producer error.' },
  {
    api: 'Produce',
    what: /^a first offset of its own$/,
    reason: 'The log assigns offsets, and ignores the base offset of a produced batch.',
  },
  {
    api: 'Produce',
    what: /^append time$|^unknown attributes$|^a negative producer$/,
    reason: 'These batches are rejected. Kafka stores them, but no producer has a reason to send them.',
  },
  { api: 'Produce', what: /codec/, reason: 'An unknown codec and a broken compressed stream each have their own error code.' },
  {
    api: 'Fetch',
    what: /^[59] as the epoch read last$/,
    reason:
      'A consumer whose last fetched epoch is unknown to the log gets the log end offset, and continues if it has not read beyond it.',
  },
  { api: 'OffsetForLeaderEpoch', what: /^epoch -2$/, reason: 'Negative epochs do not exist.' },

  // Topics and settings.
  { api: 'CreateTopics', what: /^only checked$|^the name/, field: /topicId$/, reason: 'A topic that is only validated has no id.' },
  {
    api: ['CreateTopics', 'DescribeConfigs'],
    field: /configs\.(partitioner|durability|retention\.hold\.unfinished|schema\.required|(backlog|jobs|sqs)\..+)$/,
    reason: 'Settings that only tidemark has.',
  },
  {
    api: ['CreateTopics', 'DescribeConfigs'],
    field: /configs\.remote\.storage\.enable\.value$/,
    reason: 'The archive is also the backup, so it includes every topic by default.',
  },
  {
    api: ['CreateTopics', 'DescribeConfigs'],
    field: /configs\.(errors\.deadletterqueue|max\.decompressed|remote\.copy)/,
    reason: 'Settings that were added in a later Kafka version.',
  },
  {
    api: ['CreateTopics', 'DescribeConfigs'],
    field: /configs\.(max\.message\.bytes|segment\.bytes)\..*value$/,
    reason: 'The defaults differ: 1 MiB per batch, and 256 MiB per segment.',
  },
  {
    api: ['CreateTopics', 'DescribeConfigs'],
    field: /configs\.min\.insync\.replicas|synonyms/,
    reason: 'A topic without its own value inherits the default, not a per-node setting.',
  },
  {
    api: 'DescribeConfigs',
    what: /^a few settings of a node$/,
    reason: 'Each side reports its own configuration. A node lists the effective topic defaults, which can be changed at run time.',
  },
  { api: 'AlterConfigs', what: /^an unknown node$/, reason: 'The request contains no changes, so it succeeds.' },
  {
    api: 'IncrementalAlterConfigs',
    what: /^a node$/,
    reason: 'Topic defaults are cluster-wide, and cannot be set for one node.',
  },
  {
    api: 'IncrementalAlterConfigs',
    what: /^an unknown operation$/,
    reason: 'It has a specific error code. Kafka fails with an unknown error.',
  },
  { api: 'ElectLeaders', what: /^all$/, reason: 'Topics that needed no election are omitted.' },

  // Groups.
  { api: 'JoinGroup', what: /^another protocol$|^the member again$/, reason: 'The only member of a group may change its protocol.' },
  { api: 'JoinGroup', what: /^an instance without a name$/, reason: 'An empty instance id is treated as absent.' },
  { api: 'ListGroups', field: /^groups\.(nameless\b|$)/, reason: 'A consequence of the handling of empty group ids and instance ids.' },
  { api: 'ListGroups', field: /^groups\.left$/, reason: 'A group without members and offsets is deleted.' },
  {
    api: ['DescribeGroups', 'ListGroups'],
    field: /protocolType$/,
    reason: 'A group that has only offsets is reported as a consumer group.',
  },
  {
    api: 'OffsetCommit',
    what: /of a group that is not$|^an unknown member of a group without members$/,
    reason: 'An unknown member gets the same error whether or not the group exists, and then rejoins.',
  },
  {
    api: ['JoinGroup', 'OffsetCommit'],
    what: /^a member for OffsetCommit|^generation 2 of a member$/,
    reason: 'A group that had offsets before it had members starts at a higher generation.',
  },
  { api: 'OffsetDelete', what: /^an unknown partition$/, reason: 'There is no offset to delete, so the request succeeds.' },
]

export function explanationOf(difference: Difference): Explained | undefined {
  return EXPLAINED.find(({ api = difference.api, what, field, ours = difference.ours }) => {
    const isApi = typeof api === 'string' ? api === difference.api : api.includes(difference.api)
    return isApi && ours === difference.ours && what?.test(difference.what) !== false && field?.test(difference.field) !== false
  })
}
