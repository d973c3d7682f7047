/** What is answered otherwise than by Apache Kafka on purpose, and why. The first row that fits a difference explains it. */
import type { Difference } from './differences.ts'

export interface Explained {
  /** One API or several; undefined: any. */
  readonly api?: string | readonly string[]
  /** What is special about the request; undefined: anything. */
  readonly what?: RegExp
  /** Where in the answer; undefined: anywhere. */
  readonly field?: RegExp
  /** What the node answers there; undefined: anything. */
  readonly ours?: string
  readonly reason: string
}

export const EXPLAINED: readonly Explained[] = [
  // Of all APIs.
  { field: /errorMessage$/, reason: 'An error says what is wrong, and success says nothing.' },
  {
    what: /^a (partition|topic|group) twice$|^several groups$/,
    reason: 'What is asked twice is answered twice; of two changes the second is refused.',
  },
  {
    what: /^a topic without partitions$|^no partition$/,
    reason: 'Where nothing is asked of a topic, nothing or an empty list is the same.',
  },
  {
    api: ['FindCoordinator', 'OffsetCommit', 'OffsetFetch', 'DescribeGroups', 'DeleteGroups'],
    what: /^no group$|^a group without a name$/,
    reason: 'A group has a name.',
  },
  {
    api: ['Fetch', 'ListOffsets'],
    what: /^isolation (2|5|-1)$|^-1 bytes/,
    reason: 'A level that there is not reads everything, and a negative size means the smallest: Kafka fails with an unknown error.',
  },

  // What is not there yet.
  {
    api: 'ApiVersions',
    field: /^apiKeys|^supportedFeatures|^finalizedFeatures/,
    reason: 'Only what is finished is listed: clients switch features on when they see one.',
  },
  {
    api: ['FindCoordinator', 'Produce', 'InitProducerId'],
    what: /transaction/,
    reason: 'There are no transactions yet.',
  },
  {
    api: 'DescribeLogDirs',
    field: /topics\.__(transaction|share_group)_state$/,
    reason: 'There are no transactions and no share groups yet.',
  },
  { api: 'Fetch', what: /session/, reason: 'There are no fetch sessions: clients name all their partitions each time.' },

  // The cluster.
  { api: 'Metadata', what: /^neither name nor id$/, reason: 'The answer is about that topic alone; Kafka fails the whole request.' },
  {
    api: 'Metadata',
    what: /^a topic to be made$/,
    reason: 'The answer comes when the topic can be written; Kafka has the client ask again.',
  },

  // Records.
  { api: 'Produce', field: /recordErrors/, reason: 'The message names the record.' },
  { api: 'Produce', field: /logAppendTimeMs$/, reason: 'Of a batch that was there already only the offset is told.' },
  { api: 'Produce', what: /^one before the last five again$/, reason: 'More than the last five batches of a producer are known again.' },
  {
    api: 'Fetch',
    what: /^what Produce has written$/,
    reason: 'A latest timestamp that is too early is put right; one that is too late hides no record.',
  },
  { api: 'Fetch', field: /abortedTransactions$/, reason: 'Beside an error there are none, whether as null or as an empty list.' },
  { api: 'Produce', field: /logStartOffset$/, ours: '-1', reason: 'Beside an error nobody looks at where the log starts.' },
  { api: 'Produce', what: /^a byte too many$/, reason: 'What follows a batch is a mistake of its producer.' },
  { api: 'Produce', what: /^a first offset of its own$/, reason: 'The log gives out the offsets, whatever a batch says.' },
  {
    api: 'Produce',
    what: /^append time$|^unknown attributes$|^a negative producer$/,
    reason: 'Kafka stores what no producer has a reason to send.',
  },
  { api: 'Produce', what: /codec/, reason: 'An unknown codec and a broken compressed stream each have their own error code.' },
  {
    api: 'Fetch',
    what: /^[59] as the epoch read last$/,
    reason: 'Who has read in an epoch that the log never had is told where the log ends, and reads on if that was all.',
  },
  { api: 'OffsetForLeaderEpoch', what: /^epoch -2$/, reason: 'There never was a negative epoch.' },

  // Topics and settings.
  { api: 'CreateTopics', what: /^only checked$|^the name/, field: /topicId$/, reason: 'A topic that is only checked has no id.' },
  {
    api: ['CreateTopics', 'DescribeConfigs'],
    field: /configs\.(partitioner|durability|retention\.hold\.unfinished)$/,
    reason: 'Settings that only tidemark has.',
  },
  {
    api: ['CreateTopics', 'DescribeConfigs'],
    field: /configs\.(errors\.deadletterqueue|max\.decompressed|remote\.copy)/,
    reason: 'Settings that came with a later Kafka.',
  },
  {
    api: ['CreateTopics', 'DescribeConfigs'],
    field: /configs\.(max\.message\.bytes|segment\.bytes)\..*value$/,
    reason: 'Defaults of its own: 1 MiB, and segments of 256 MiB.',
  },
  {
    api: ['CreateTopics', 'DescribeConfigs'],
    field: /configs\.min\.insync\.replicas|synonyms/,
    reason: 'A topic without a setting goes by the default, not by a setting of its node.',
  },
  {
    api: 'DescribeConfigs',
    what: /^a few settings of a node$/,
    reason: 'Each side reports its own configuration. A node lists the effective topic defaults, which can be changed at run time.',
  },
  { api: 'AlterConfigs', what: /^an unknown node$/, reason: 'Nothing is to be changed, and nothing is.' },
  {
    api: 'IncrementalAlterConfigs',
    what: /^a node$/,
    reason: 'Topic defaults are cluster-wide, and cannot be set for one node.',
  },
  {
    api: 'IncrementalAlterConfigs',
    what: /^an unknown operation$/,
    reason: 'It has an error of its own; Kafka fails with an unknown one.',
  },
  { api: 'ElectLeaders', what: /^all$/, reason: 'Topics in which nothing was to be elected are left out.' },

  // Groups.
  { api: 'JoinGroup', what: /^another protocol$|^the member again$/, reason: 'A member that is alone may change its protocol.' },
  { api: 'JoinGroup', what: /^an instance without a name$/, reason: 'An instance without a name is none.' },
  { api: 'ListGroups', field: /^groups\.(nameless\b|$)/, reason: 'Follows from that: a group has a name, and so has an instance.' },
  { api: 'ListGroups', field: /^groups\.left$/, reason: 'A group without members and offsets is gone.' },
  {
    api: ['DescribeGroups', 'ListGroups'],
    field: /protocolType$/,
    reason: 'A group of which there are only offsets is one of consumers.',
  },
  {
    api: 'OffsetCommit',
    what: /of a group that is not$|^an unknown member of a group without members$/,
    reason: 'Who is no member is told so, whether there is such a group or not, and joins again.',
  },
  {
    api: ['JoinGroup', 'OffsetCommit'],
    what: /^a member for OffsetCommit|^generation 2 of a member$/,
    reason: 'The generations of a group that had offsets before it had members begin later.',
  },
  { api: 'OffsetDelete', what: /^an unknown partition$/, reason: 'There is nothing to delete, and so nothing to refuse.' },
]

export function explanationOf(difference: Difference): Explained | undefined {
  return EXPLAINED.find(({ api = difference.api, what, field, ours = difference.ours }) => {
    const isApi = typeof api === 'string' ? api === difference.api : api.includes(difference.api)
    return isApi && ours === difference.ours && what?.test(difference.what) !== false && field?.test(difference.field) !== false
  })
}
